//! Encodes and decodes the keys of demand rows.

use crate::map::Map;
use crate::rows::Offer;
use crate::turn::Demand;

const GENERATION_BITS: u32 = 10;
/// The offset of the template's index in a key, above workload and generation.
const TEMPLATE_SHIFT: u32 = 46;
/// The first key of demand that is pinned to one agent.
const PINNED: u64 = 1 << 52;

/// Gives a row the same key for as long as it exists.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    /// A key has no bits for an agent, so pinned rows are numbered.
    pinned: Map<(u64, u64, u32), u64>,
    count: u64,
    /// How many low bits of a key hold a tag, which separates rows for the same tasks.
    tag_bits: u32,
}

impl Keys {
    pub(crate) fn with_tags(tag_bits: u32) -> Self {
        Self {
            tag_bits,
            ..Self::default()
        }
    }

    /// The key of a row. A row with a count of 0 releases it.
    pub(crate) fn of(&mut self, row: &Demand, tag: u32) -> u64 {
        let tag_bits = self.tag_bits;
        let tagged = |number: u64| number << tag_bits | u64::from(tag);
        let Some(agent) = row.agent else {
            return tagged(plain(row));
        };
        let name = (tagged(plain(row)), row.generation, agent);
        if row.count == 0 {
            return self.pinned.remove(name).unwrap_or(PINNED);
        }
        self.pinned.get(name).copied().unwrap_or_else(|| {
            self.count += 1;
            let key = PINNED | tagged(self.count);
            self.pinned.insert(name, key);
            key
        })
    }
}

fn plain(row: &Demand) -> u64 {
    let generation = row.generation & ((1 << GENERATION_BITS) - 1);
    u64::from(row.template) << TEMPLATE_SHIFT | row.workload << GENERATION_BITS | generation
}

impl Offer {
    /// The [`Demand::agent`] of the demand that it answers.
    #[inline]
    pub fn demanded_agent(&self) -> Option<u32> {
        (self.key & PINNED != 0).then_some(self.agent)
    }
}
