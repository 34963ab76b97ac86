//! Pools: the agents that suit what a template asks of one agent alone, kept in order while a round
//! is cut. Demands that ask for the same share one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::AgentId;
use kelson_model::object::Namespace;
use kelson_model::placement::{Constraint, MACHINE, Rule, Rules};
use kelson_state::State;
use kelson_state::placement::{Matchers, Place, Room};

use super::capacity_index::Rooms;

/// Pools that are kept at once, beside those that somebody uses; of more, the oldest is made again
/// when it is asked for.
const MOST: usize = 64;

/// The pools of one round.
#[derive(Default)]
pub(super) struct Pools {
    /// By when they were made.
    pools: BTreeMap<Arc<u64>, Pool>,
    last: u64,
    /// How many agents were looked at to make some.
    looks: usize,
}

/// The agents that meet some constraints, by how many preferences they meet.
struct Pool {
    rules: Rules,
    /// Where workloads are sought that the rules name; absent: they name none.
    namespace: Option<Namespace>,
    order: BTreeSet<Place>,
    /// How many preferences an agent meets, where it meets some.
    scores: BTreeMap<AgentId, u32>,
}

/// Which pool: the agents that take tasks, or some of them. It is kept while somebody has its id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PoolId {
    All,
    Some(Arc<u64>),
}

impl Pools {
    /// The pool for these rules.
    pub(super) fn of(
        &mut self,
        state: &State,
        rooms: &Rooms,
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
        let matchers = Matchers::of(state, namespace.as_ref(), rules);
        // Thousands may be for one machine each: these cost no look at all others.
        let is_machine =
            |one: &&Constraint| one.attribute == MACHINE && matches!(one.rule(), Some(Rule::Is(_)));
        let machine = rules.constraints.iter().find(is_machine);
        let machine = machine.and_then(|one| one.is.as_deref());
        let there = machine.into_iter().flat_map(|name| rooms.on_machine(name));
        let all = machine.is_none().then(|| rooms.all());
        let suiting = there.chain(all.into_iter().flatten()).filter(|room| {
            self.looks += 1;
            #[cfg(test)]
            kelson_state::steps::count();
            matchers.suits(&room.agent)
        });
        let mut pool = Pool {
            rules: rules.clone(),
            namespace,
            order: BTreeSet::new(),
            scores: BTreeMap::new(),
        };
        for room in suiting {
            let (_, amount, agent) = room.place();
            let score = matchers.score(&room.agent);
            pool.order.insert((score, amount, agent));
            if score > 0 {
                pool.scores.insert(agent.0, score);
            }
        }
        if self.pools.len() >= MOST {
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

    /// How many agents were looked at since this was asked last.
    pub(super) fn take_looks(&mut self) -> usize {
        std::mem::take(&mut self.looks)
    }

    /// The agents of a pool, the best last.
    pub(super) fn order<'a>(
        &'a self,
        rooms: &'a Rooms,
        id: &PoolId,
    ) -> Option<&'a BTreeSet<Place>> {
        match id {
            PoolId::All => Some(rooms.order()),
            PoolId::Some(id) => self.pools.get(id).map(|pool| &pool.order),
        }
    }

    /// Whether an agent is in a pool.
    pub(super) fn has(&self, id: &PoolId, room: &Room) -> bool {
        self.score(id, room).is_some()
    }

    /// How many preferences an agent meets, where it is in a pool.
    pub(super) fn score(&self, id: &PoolId, room: &Room) -> Option<u32> {
        let PoolId::Some(id) = id else {
            return Some(0);
        };
        let (_, amount, agent) = room.place();
        let pool = self.pools.get(id)?;
        let score = pool.scores.get(&agent.0).copied().unwrap_or(0);
        let is_in_it = pool.order.contains(&(score, amount, agent));
        is_in_it.then_some(score)
    }

    /// Follows an agent that has less left than before.
    pub(super) fn note(&mut self, before: Place, after: Place) {
        let (_, had, agent) = before;
        for pool in self.pools.values_mut() {
            let score = pool.scores.get(&agent.0).copied().unwrap_or(0);
            if pool.order.remove(&(score, had, agent)) {
                pool.order.insert((score, after.1, agent));
            }
        }
    }
}
