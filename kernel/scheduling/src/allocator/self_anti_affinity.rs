//! Applies `without` preferences that name their own workload to tasks that are placed together.
//!
//! A pool's scores reflect only live tasks. Here, an attribute value is also occupied by an offer
//! of this round, and by a volume of the workload, because its slot's next task runs there.

use std::collections::{BTreeSet, BinaryHeap};

use kelson_model::id::AgentId;
use kelson_model::placement::Rule;
use kelson_model::volume::VolumeState;
use kelson_scheduler_api::Placement;
use kelson_state::State;
use kelson_state::placement::attribute;
use kelson_state::record::Agent;

use super::search::SearchContext;

/// The agents that may still have an unoccupied value.
pub(super) struct SelfAntiAffinity {
    preferences: Vec<Preference>,
    /// A rank only falls, so it is updated when its agent reaches the top.
    candidates: BinaryHeap<(Rank, u32, AgentId)>,
}

struct Preference {
    /// Its bit in an agent's score.
    bit: u32,
    attribute: String,
    occupied: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    score: u32,
    has_unoccupied_value: bool,
}

impl SelfAntiAffinity {
    /// `None` if the template has no such preference.
    pub(super) fn new(context: &SearchContext<'_>) -> Option<Self> {
        let (state, workload) = (context.state, context.demand.workload);
        let written = (0..u32::BITS).zip(context.template.placement.preferences.iter().rev());
        let preferences = Vec::from_iter(written.filter_map(|(position, it)| {
            let key = state.workloads.get(&workload)?;
            let own = format!("{}/{}", key.kind, key.name);
            (it.rule() == Some(Rule::Without(&own))).then(|| Preference {
                bit: 1 << position,
                attribute: it.attribute.clone(),
                occupied: BTreeSet::new(),
            })
        }));
        if preferences.is_empty() {
            return None;
        }
        let mut this = Self {
            preferences,
            candidates: BinaryHeap::new(),
        };
        let volumes = state.volumes_of(state.workloads.get(&workload)?);
        let volumes =
            volumes.filter(|it| it.state != VolumeState::Missing && it.orphaned.is_none());
        let offered = context.offered.into_iter().flatten().map(|it| *it.0);
        for agent in volumes.map(|it| it.agent).chain(offered) {
            this.occupy(state, agent);
        }
        for (place, capacity) in (0..).zip(context.eligible()) {
            let order = match context.demand.placement {
                Placement::Spread => u32::MAX - place,
                Placement::Pack => place,
            };
            let score = context.pools.score(context.pool, capacity).unwrap_or(0);
            let rank = this.rank(&capacity.agent, score);
            this.candidates.push((rank, order, capacity.agent.id));
        }
        Some(this)
    }

    /// Takes the best agent that fits, unless it has no unoccupied value.
    pub(super) fn take(
        &mut self,
        state: &State,
        mut fits: impl FnMut(AgentId) -> bool,
    ) -> Option<AgentId> {
        loop {
            let (known, order, agent) = self.candidates.pop()?;
            let rank = self.rank(state.agents.get(&agent)?, known.score);
            if rank < known {
                self.candidates.push((rank, order, agent));
            } else if fits(agent) {
                self.occupy(state, agent);
                return rank.has_unoccupied_value.then_some(agent);
            }
        }
    }

    pub(super) fn occupy(&mut self, state: &State, agent: AgentId) {
        let agent = state.agents.get(&agent);
        for it in &mut self.preferences {
            let value = agent.and_then(|agent| attribute(agent, &it.attribute));
            it.occupied.extend(value.map(str::to_owned));
        }
    }

    fn rank(&self, agent: &Agent, mut score: u32) -> Rank {
        let mut has_unoccupied_value = false;
        for it in &self.preferences {
            match attribute(agent, &it.attribute) {
                Some(value) if it.occupied.contains(value) => score &= !it.bit,
                Some(_) => has_unoccupied_value |= score & it.bit != 0,
                None => {}
            }
        }
        Rank {
            score,
            has_unoccupied_value,
        }
    }
}
