//! The keys by which the treaty knows rows of demand. They are made and read here alone.

use crate::map::Map;
use crate::rows::Offer;
use crate::turn::Demand;

const GENERATION_BITS: u32 = 10;
/// Where the place of a template stands in a key: above workload and generation.
const TEMPLATE_SHIFT: u32 = 46;
/// From here on keys are of demand that one agent alone will do for.
const PINNED: u64 = 1 << 52;

/// Gives a row the same key for as long as it is wanted.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    /// A key has no room for an agent, so rows that name one are counted.
    pinned: Map<(u64, u64, u32), u64>,
    count: u64,
}

impl Keys {
    /// The key of a row; one for no task gives it up.
    pub(crate) fn of(&mut self, row: &Demand) -> u64 {
        let Some(agent) = row.agent else {
            return plain(row);
        };
        let name = (plain(row), row.generation, agent);
        if row.count == 0 {
            return self.pinned.remove(name).unwrap_or(PINNED);
        }
        self.pinned.get(name).copied().unwrap_or_else(|| {
            self.count += 1;
            self.pinned.insert(name, PINNED | self.count);
            PINNED | self.count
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
