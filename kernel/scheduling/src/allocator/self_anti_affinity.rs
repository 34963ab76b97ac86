//! Applies `without` preferences that name their own workload to tasks that are placed together.
//!
//! A pool's scores reflect only live tasks. Here, an attribute value is also occupied by an offer
//! of this round, and by a volume of the workload, because its slot's next task runs there.
//! Tasks with volumes rarely move, so once every value is occupied they are still balanced by the
//! number of their template's replicas.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use kelson_model::id::AgentId;
use kelson_model::placement::Rule;
use kelson_model::volume::VolumeState;
use kelson_scheduler_api::Placement;
use kelson_state::State;
use kelson_state::placement::{attribute, tasks_by_agent};
use kelson_state::record::Agent;

use super::search::SearchContext;

/// The agents that may still have an unoccupied value.
pub(super) struct SelfAntiAffinity {
    preferences: Vec<Preference>,
    /// A rank only falls, so it is updated when its agent reaches the top.
    candidates: BinaryHeap<(Rank, u32, AgentId)>,
    /// The template's replicas by agent, if they have volumes.
    replicas: Option<BTreeMap<AgentId, u32>>,
}

struct Preference {
    /// Its bit in an agent's score.
    bit: u32,
    attribute: String,
    /// The occupied values, with the number of replicas that are balanced.
    occupied: BTreeMap<String, u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    score: u32,
    has_unoccupied_value: bool,
    /// The replicas on the agent, and those that share one of its values.
    neighbours: Reverse<(u32, u32)>,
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
                occupied: BTreeMap::new(),
            })
        }));
        if preferences.is_empty() {
            return None;
        }
        let mut this = Self {
            preferences,
            candidates: BinaryHeap::new(),
            replicas: (!context.template.volumes.is_empty()).then(BTreeMap::new),
        };
        if this.replicas.is_some() {
            for (agent, count) in tasks_by_agent(state, context.demand, context.template) {
                this.occupy(state, agent, count);
            }
        }
        let volumes = state.volumes_of(state.workloads.get(&workload)?);
        let volumes =
            volumes.filter(|it| it.state != VolumeState::Missing && it.orphaned.is_none());
        let offered = context
            .offered
            .into_iter()
            .flatten()
            .map(|it| (*it.0, *it.1));
        for (agent, count) in volumes.map(|it| (it.agent, 0)).chain(offered) {
            this.occupy(state, agent, count);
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

    /// Takes the best agent that fits, unless the preferences no longer distinguish agents.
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
                self.occupy(state, agent, 1);
                let is_balanced = self.replicas.is_some() && rank.neighbours.0.0 == 0;
                return (rank.has_unoccupied_value || is_balanced).then_some(agent);
            }
        }
    }

    pub(super) fn occupy(&mut self, state: &State, agent: AgentId, mut count: u32) {
        match &mut self.replicas {
            Some(replicas) => *replicas.entry(agent).or_default() += count,
            None => count = 0,
        }
        let agent = state.agents.get(&agent);
        for it in &mut self.preferences {
            if let Some(value) = agent.and_then(|agent| attribute(agent, &it.attribute)) {
                *it.occupied.entry(value.to_owned()).or_default() += count;
            }
        }
    }

    fn rank(&self, agent: &Agent, mut score: u32) -> Rank {
        let (mut has_unoccupied_value, mut sharing) = (false, 0);
        for it in &self.preferences {
            match attribute(agent, &it.attribute).map(|value| it.occupied.get(value)) {
                Some(Some(count)) => {
                    score &= !it.bit;
                    sharing += count;
                }
                Some(None) => has_unoccupied_value |= score & it.bit != 0,
                None => {}
            }
        }
        let own = self.replicas.as_ref().and_then(|it| it.get(&agent.id));
        Rank {
            score,
            has_unoccupied_value,
            neighbours: Reverse((own.copied().unwrap_or(0), sharing)),
        }
    }
}
