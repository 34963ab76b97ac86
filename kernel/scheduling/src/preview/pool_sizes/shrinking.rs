//! Finds the nodes that the cluster can do without, all at once.
//!
//! *Flow:* a node is a candidate if its tasks use at most half of it and a drain would move them
//! all. Ephemeral candidates come first, and then the emptiest. Each task goes to the first node
//! that takes it, in the opposite order, and a node that gets a task stays.
//!
//! *Limits:* a task with a `with` or `without` constraint keeps its node. After [`MAX_VISITS`], the
//! remaining nodes with tasks count as needed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::quantity::Bytes;
use kelson_model::resources::Resources;
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::Demand;
use kelson_state::State;
use kelson_state::placement::{
    AgentCapacity, Matchers, TopologyConstraints, has_topology_constraints, scalar_size,
};
use kelson_state::record::Agent;

use super::pools::Pools;
use crate::healing::instances::{Instance, by_workload};

/// Maximum number of times that a node is considered for a task.
const MAX_VISITS: usize = 2_000_000;

/// A workload and one of its templates.
type TemplateKey = (WorkloadId, u32);

/// The unneeded agents up to `last_real`. `spare` is how many each pool may lose.
pub(super) fn unneeded(
    state: &State,
    last_real: AgentId,
    pools: &Pools<'_>,
    mut spare: Vec<u64>,
) -> BTreeSet<AgentId> {
    let mut pools_of: BTreeMap<AgentId, Vec<usize>> = BTreeMap::new();
    for (index, pool) in pools.all.iter().enumerate() {
        for member in &pool.members {
            pools_of.entry(member.id).or_default().push(index);
        }
    }
    let may_go = |spare: &[u64], id: AgentId| {
        let own = pools_of.get(&id);
        own.is_some_and(|own| {
            own.iter()
                .all(|it| spare.get(*it).is_some_and(|left| *left > 0))
        })
    };
    let open = state.agents.values().filter(|it| {
        it.id <= last_real && it.is_schedulable() && it.claim.is_none() && it.pressure().is_none()
    });
    let mut nodes = Vec::from_iter(open.map(|agent| {
        let load = may_go(&spare, agent.id).then(|| load(state, pools, agent));
        (agent, load.flatten())
    }));
    nodes.sort_by_key(|(agent, load)| {
        (load.map(|it| (agent.is_ephemeral(), Reverse(it))), agent.id)
    });
    let free = nodes
        .iter()
        .map(|(agent, _)| AgentCapacity::new(Arc::clone(agent)));
    let mut packing = Packing {
        state,
        free: free.collect(),
        emptied: BTreeSet::new(),
        receivers: BTreeSet::new(),
        moves: BTreeMap::new(),
        first_fitting: BTreeMap::new(),
        visits: 0,
    };
    for (agent, _) in nodes.iter().rev().take_while(|(_, load)| load.is_some()) {
        if may_go(&spare, agent.id) && packing.empty(agent.id, pools) {
            for index in pools_of.get(&agent.id).into_iter().flatten() {
                if let Some(left) = spare.get_mut(*index) {
                    *left -= 1;
                }
            }
        }
    }
    packing.emptied
}

/// The size and number of a candidate's tasks; `None` if the agent is no candidate.
fn load(state: &State, pools: &Pools<'_>, agent: &Agent) -> Option<(u64, usize)> {
    if !agent.reservations.is_empty() || pools.has_data(state, agent.id) {
        return None;
    }
    let tasks = pools.tasks_on(state, agent.id);
    let used = tasks
        .iter()
        .fold(Resources::default(), |sum, it| sum.plus(it.resources()));
    let is_light = agent.description.resources.fits(&used.times(2));
    is_light.then(|| (scalar_size(&used), tasks.len()))
}

/// The moves of one template's tasks.
struct Moves {
    demand: Demand,
    template: TaskTemplate,
    leaving: Vec<AgentId>,
    arriving: BTreeMap<AgentId, u32>,
}

impl Moves {
    /// `None` if such tasks stay. A kind without `update`, such as a Job, would lose its work.
    fn of(state: &State, instance: &Instance<'_>) -> Option<Self> {
        let object = state.object_of(instance.main.workload())?;
        object.spec.pointer("/update/maxUnavailable")?;
        let (demand, template) = instance.replacement(state)?;
        let mut constraints = template.placement.constraints.iter();
        let has_affinity = constraints.any(|it| it.with.is_some() || it.without.is_some());
        (!has_affinity && !template.has_local_data()).then(|| Self {
            demand,
            template,
            leaving: Vec::new(),
            arriving: BTreeMap::new(),
        })
    }
}

/// The free capacity, less that of the tasks of the emptied agents.
struct Packing<'a> {
    state: &'a State,
    /// The agent that is most certain to stay comes first.
    free: Vec<AgentCapacity>,
    emptied: BTreeSet<AgentId>,
    receivers: BTreeSet<AgentId>,
    moves: BTreeMap<TemplateKey, Option<Moves>>,
    /// By CPU and memory, the index before which no agent has that much free.
    first_fitting: BTreeMap<(u64, u64), usize>,
    visits: usize,
}

/// A move that can be undone.
struct Placed {
    key: TemplateKey,
    index: usize,
    before: AgentCapacity,
}

impl Packing<'_> {
    /// Moves all tasks of an agent, or none. Returns whether it is empty.
    fn empty(&mut self, agent: AgentId, pools: &Pools<'_>) -> bool {
        if self.receivers.contains(&agent) {
            return false;
        }
        let tasks = by_workload(pools.tasks_on(self.state, agent).into_iter());
        let instances = tasks.into_values().flatten();
        let mut instances = Vec::from_iter(instances.filter(|it| !it.is_obsolete()));
        instances.sort_by_key(|it| Reverse(scalar_size(it.main.resources())));
        self.emptied.insert(agent);
        let placed = Vec::from_iter(instances.iter().map_while(|it| self.place(it)));
        if placed.len() == instances.len() {
            self.receivers
                .extend(placed.iter().map(|it| it.before.agent.id));
            return true;
        }
        self.emptied.remove(&agent);
        placed.into_iter().rev().for_each(|it| self.undo(it));
        false
    }

    fn place(&mut self, instance: &Instance<'_>) -> Option<Placed> {
        let (state, main) = (self.state, instance.main);
        let (key, namespace) = ((main.workload(), main.template()), &main.object().namespace);
        if self.visits >= MAX_VISITS {
            return None;
        }
        let moves = self.moves.entry(key);
        let moves = moves
            .or_insert_with(|| Moves::of(state, instance))
            .as_mut()?;
        let (template, wanted) = (&moves.template, &moves.template.resources);
        let size = Resources::new(wanted.cpus, wanted.memory, Bytes(0));
        let first = self
            .first_fitting
            .entry((size.cpus.0, size.memory.0))
            .or_default();
        while self
            .free
            .get(*first)
            .is_some_and(|it| !it.has_resources(&size, namespace))
        {
            *first += 1;
            self.visits += 1;
        }
        let matchers = Matchers::new(state, Some(namespace), &template.placement);
        let is_eligible = |it: &AgentCapacity| {
            !self.emptied.contains(&it.agent.id) && matchers.matches(&it.agent)
        };
        moves.leaving.push(main.agent());
        let domains = TopologyConstraints::after_moves(
            state,
            &moves.demand,
            template,
            Some(&moves.arriving),
            &moves.leaving,
            self.free.iter().filter(|it| is_eligible(it)),
        );
        let found = self.free.iter().skip(*first).position(|it| {
            is_eligible(it)
                && it.count_fitting(template, 1, namespace) > 0
                && domains.allow(&it.agent)
        });
        self.visits += match found {
            Some(skipped) if !has_topology_constraints(template) => skipped + 1,
            Some(_) | None => self.free.len(),
        };
        let Some(index) = found.map(|it| it + *first) else {
            moves.leaving.pop();
            return None;
        };
        let capacity = self.free.get_mut(index)?;
        let before = capacity.clone();
        capacity.take(template, 1, namespace);
        *moves.arriving.entry(before.agent.id).or_default() += 1;
        Some(Placed { key, index, before })
    }

    fn undo(&mut self, Placed { key, index, before }: Placed) {
        if let Some(Some(moves)) = self.moves.get_mut(&key) {
            moves.leaving.pop();
            if let Some(count @ 2..) = moves.arriving.remove(&before.agent.id) {
                moves.arriving.insert(before.agent.id, count - 1);
            }
        }
        if let Some(capacity) = self.free.get_mut(index) {
            *capacity = before;
        }
        for first in self.first_fitting.values_mut() {
            *first = index.min(*first);
        }
    }
}
