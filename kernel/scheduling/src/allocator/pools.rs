//! Caches, for one round, the sorted agents that meet a template's per-agent constraints. Demands
//! with equal rules share a pool.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::AgentId;
use kelson_model::object::Namespace;
use kelson_model::placement::{Constraint, NODE_ATTRIBUTE, Rule, Rules};
use kelson_state::State;
use kelson_state::placement::{AgentCapacity, AgentRank, Matchers};

use super::capacity_index::CapacityIndex;

/// The number of pools above which the oldest unused one is evicted. It is rebuilt if needed.
const MAX_POOLS: usize = 64;

/// The pools of one round.
#[derive(Default)]
pub(super) struct Pools {
    /// In order of creation.
    pools: BTreeMap<Arc<u64>, Pool>,
    last: u64,
    /// The number of agents visited to build pools.
    visits: usize,
}

/// The agents that meet some constraints, by how many preferences they meet.
struct Pool {
    rules: Rules,
    /// The namespace of the workloads that the rules reference, if any.
    namespace: Option<Namespace>,
    order: BTreeSet<AgentRank>,
    /// The non-zero preference scores.
    scores: BTreeMap<AgentId, u32>,
}

/// A handle for all schedulable agents or a subset. A pool is not evicted while a handle exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PoolId {
    All,
    Some(Arc<u64>),
}

impl Pools {
    /// The pool for these rules.
    pub(super) fn get_or_create(
        &mut self,
        state: &State,
        capacities: &CapacityIndex,
        namespace: &Namespace,
        rules: &Rules,
    ) -> PoolId {
        if rules.constraints.is_empty() && rules.preferences.is_empty() {
            return PoolId::All;
        }
        let all = || rules.constraints.iter().chain(&rules.preferences);
        let names_workloads =
            all().any(|one| matches!(one.rule(), Some(Rule::With(_) | Rule::Without(_))));
        let namespace = names_workloads.then(|| namespace.clone());
        let mut known = self.pools.iter();
        let is_same = |pool: &Pool| pool.namespace == namespace && pool.rules == *rules;
        if let Some((id, _)) = known.find(|(_, pool)| is_same(pool)) {
            return PoolId::Some(Arc::clone(id));
        }
        let matchers = Matchers::new(state, namespace.as_ref(), rules);
        // Thousands of demands may each be pinned to one node, and must not scan all agents.
        let is_node = |one: &&Constraint| {
            one.attribute == NODE_ATTRIBUTE && matches!(one.rule(), Some(Rule::Is(_)))
        };
        let node = rules.constraints.iter().find(is_node);
        let node = node.and_then(|one| one.is.as_deref());
        let there = node.into_iter().flat_map(|name| capacities.on_node(name));
        let all = node.is_none().then(|| capacities.all());
        let eligible = there.chain(all.into_iter().flatten()).filter(|capacity| {
            self.visits += 1;
            #[cfg(test)]
            kelson_state::steps::count();
            matchers.matches(&capacity.agent)
        });
        let mut pool = Pool {
            rules: rules.clone(),
            namespace,
            order: BTreeSet::new(),
            scores: BTreeMap::new(),
        };
        for capacity in eligible {
            let (_, amount, agent) = capacity.rank();
            let score = matchers.score(&capacity.agent);
            pool.order.insert((score, amount, agent));
            if score > 0 {
                pool.scores.insert(agent.0, score);
            }
        }
        if self.pools.len() >= MAX_POOLS {
            let oldest = self.pools.keys().find(|id| Arc::strong_count(id) == 1);
            if let Some(unused) = oldest.cloned() {
                self.pools.remove(&unused);
            }
        }
        self.last += 1;
        let id = Arc::new(self.last);
        self.pools.insert(Arc::clone(&id), pool);
        PoolId::Some(id)
    }

    /// Returns the number of agents visited, and resets it.
    pub(super) fn take_visits(&mut self) -> usize {
        std::mem::take(&mut self.visits)
    }

    /// The agents of a pool, the best last.
    pub(super) fn order<'a>(
        &'a self,
        capacities: &'a CapacityIndex,
        id: &PoolId,
    ) -> Option<&'a BTreeSet<AgentRank>> {
        match id {
            PoolId::All => Some(capacities.order()),
            PoolId::Some(id) => self.pools.get(id).map(|pool| &pool.order),
        }
    }

    /// Whether an agent is in a pool.
    pub(super) fn has(&self, id: &PoolId, capacity: &AgentCapacity) -> bool {
        self.score(id, capacity).is_some()
    }

    /// An agent's preference score, if it is in the pool.
    pub(super) fn score(&self, id: &PoolId, capacity: &AgentCapacity) -> Option<u32> {
        let PoolId::Some(id) = id else {
            return Some(0);
        };
        let (_, amount, agent) = capacity.rank();
        let pool = self.pools.get(id)?;
        let score = pool.scores.get(&agent.0).copied().unwrap_or(0);
        let is_in_it = pool.order.contains(&(score, amount, agent));
        is_in_it.then_some(score)
    }

    /// Updates an agent's rank in all pools after its capacity changed.
    pub(super) fn update_rank(&mut self, before: AgentRank, after: AgentRank) {
        let (_, had, agent) = before;
        for pool in self.pools.values_mut() {
            let score = pool.scores.get(&agent.0).copied().unwrap_or(0);
            if pool.order.remove(&(score, had, agent)) {
                pool.order.insert((score, after.1, agent));
            }
        }
    }
}
