//! Declined: the room that a seat was shown and has left. It is not shown again before an agent has
//! new room, the demand changes, or the seat is woken.

use std::collections::BTreeMap;

use kelson_model::id::AgentId;
use kelson_scheduler_api::{Offer, SeatId};
use kelson_state::State;
use kelson_state::record::Agent;

use super::memory::RoundMemory;
use crate::allocator::Declines;

/// Offers that are remembered one by one. Whoever leaves more wants none of the room that there is.
const MOST: usize = 20_000;

/// What one seat has left.
#[derive(Debug, Clone, Default)]
pub(super) struct Declined {
    demand_version: u64,
    /// For each demand and agent, the version of the agent's room when it was declined.
    rooms: BTreeMap<(u64, AgentId), u64>,
    /// Up to which version all room counts as declined.
    floor: Option<u64>,
}

impl Declined {
    /// Forgets what was left for another demand than this one.
    pub(super) fn begin(&mut self, demand_version: u64) {
        if self.demand_version != demand_version {
            *self = Self {
                demand_version,
                ..Self::default()
            };
        }
    }

    /// Notes an offer that was left, with the version of its agent's room.
    pub(super) fn add(&mut self, offer: &Offer, room: u64) {
        self.rooms.insert((offer.key, offer.agent), room);
    }

    /// Keeps its size, where `room` is the newest version of any agent's.
    pub(super) fn bound(&mut self, room: u64) {
        if self.rooms.len() > MOST {
            self.rooms.clear();
            self.floor = Some(room);
        }
    }

    /// Whether it says something of this version of the demand.
    pub(super) fn holds_for(&self, demand_version: u64) -> bool {
        let is_empty = self.rooms.is_empty() && self.floor.is_none();
        self.demand_version == demand_version && !is_empty
    }

    /// Whether any room was left for a row of the demand.
    pub(super) fn has_any(&self, key: u64) -> bool {
        let of_row = (key, AgentId(0))..=(key, AgentId(u64::MAX));
        self.floor.is_some() || self.rooms.range(of_row).next().is_some()
    }
}

impl Declines for Declined {
    fn has(&self, key: u64, agent: &Agent) -> bool {
        let room = agent.room_version;
        self.floor.is_some_and(|floor| room <= floor)
            || self.rooms.get(&(key, agent.id)) == Some(&room)
    }
}

impl RoundMemory {
    /// Whether a seat was offered the room that an agent has now for a demand, and has left it.
    pub(crate) fn has_left(&self, state: &State, seat: &SeatId, key: u64, agent: &Agent) -> bool {
        let declined = self.declined_of(state, seat);
        declined.is_some_and(|declined| declined.has(key, agent))
    }
}
