//! Remembers declined offers. One is not repeated until the agent's capacity or the demand changes,
//! or the seat wakes.

use std::collections::BTreeMap;

use kelson_model::id::AgentId;
use kelson_scheduler_api::{Offer, SeatId};
use kelson_state::State;
use kelson_state::record::Agent;

use super::memory::RoundMemory;
use crate::allocator::Declines;

/// Maximum number of individually remembered offers. Beyond it, all current capacity counts as
/// declined.
const MAX_REMEMBERED: usize = 20_000;

/// The declined offers of one seat.
#[derive(Debug, Clone, Default)]
pub(super) struct Declined {
    demand_version: u64,
    /// The agent's capacity version when it was declined, by demand and agent.
    versions: BTreeMap<(u64, AgentId), u64>,
    /// All capacity up to this version counts as declined.
    floor: Option<u64>,
}

impl Declined {
    /// Forgets the declines of any other demand version.
    pub(super) fn begin(&mut self, demand_version: u64) {
        if self.demand_version != demand_version {
            *self = Self {
                demand_version,
                ..Self::default()
            };
        }
    }

    /// Records a declined offer with its agent's capacity version.
    pub(super) fn add(&mut self, offer: &Offer, version: u64) {
        self.versions.insert((offer.key, offer.agent), version);
    }

    /// Enforces the size limit. `version` is the newest capacity version of any agent.
    pub(super) fn bound(&mut self, version: u64) {
        if self.versions.len() > MAX_REMEMBERED {
            self.versions.clear();
            self.floor = Some(version);
        }
    }

    /// Whether it has declines for this demand version.
    pub(super) fn applies_to(&self, demand_version: u64) -> bool {
        let is_empty = self.versions.is_empty() && self.floor.is_none();
        self.demand_version == demand_version && !is_empty
    }

    /// Whether any offer was declined for a demand row.
    pub(super) fn has_any(&self, key: u64) -> bool {
        let of_row = (key, AgentId(0))..=(key, AgentId(u64::MAX));
        self.floor.is_some() || self.versions.range(of_row).next().is_some()
    }
}

impl Declines for Declined {
    fn has(&self, key: u64, agent: &Agent) -> bool {
        let version = agent.capacity_version;
        self.floor.is_some_and(|floor| version <= floor)
            || self.versions.get(&(key, agent.id)) == Some(&version)
    }
}

impl RoundMemory {
    /// Whether a seat has declined an agent's current capacity for a demand.
    pub(crate) fn has_declined_agent(
        &self,
        state: &State,
        seat: &SeatId,
        key: u64,
        agent: &Agent,
    ) -> bool {
        let declined = self.declined_of(state, seat);
        declined.is_some_and(|declined| declined.has(key, agent))
    }
}
