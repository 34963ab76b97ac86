//! Finds the nodes that pending tasks need.
//!
//! *Flow:* the schedulers first use the existing nodes. For each pool, the allocator then finds the
//! fewest new nodes that take as many tasks as any number would. These join the fork, and the
//! schedulers launch what they want there. That repeats while they launch anything.
//!
//! *Limits:* launched tasks do not become healthy, so a task that waits for another one counts only
//! once it is pending. Schedulers without pending tasks do not run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::agent::AgentDescription;
use kelson_model::id::AgentId;
use kelson_model::placement::NODE_ATTRIBUTE;
use kelson_model::preview::Step;
use kelson_scheduler_api::{
    Demand, ForkTurns, SchedulerHost, SeatId, TurnError, TurnOutcome, TurnRequest,
};
use kelson_state::command::{Command, RegisterAgent};
use kelson_state::placement::{
    AgentCapacity, Matchers, demanded_template, has_topology_constraints, may_launch,
};
use kelson_state::{Reply, State};

use super::pools::Pools;
use crate::allocator::{CapacityIndex, Precedence, allocate_offers};
use crate::fairness::InFlightUsage;
use crate::preview::Fork;
use crate::round::RoundMemory;

/// Maximum number of nodes by which one pool grows. The rest follow once those have joined.
const MAX_NEW_NODES: usize = 1000;
/// How often nodes are added to one pool.
const MAX_PASSES: usize = 8;
/// Maximum number of scheduling rounds in all.
const MAX_ROUNDS: usize = 1000;

/// The demand that any agent may meet, by seat.
type Pending = BTreeMap<SeatId, Arc<Vec<Demand>>>;

/// The new nodes of a pool that got tasks, and the number of those tasks.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Growth {
    pub(super) nodes: u64,
    pub(super) tasks: u64,
}

/// Adds the needed nodes to the fork, and returns the growth of each pool.
pub(super) fn grow(fork: &mut Fork, host: &dyn SchedulerHost, pools: &Pools<'_>) -> Vec<Growth> {
    let mut growth = vec![Growth::default(); pools.all.len()];
    let waiting = pending(&fork.state);
    let mut shapes = pools.all.iter().flat_map(|it| &it.shapes);
    if waiting.is_empty() || shapes.all(|it| Candidates::of(fork, it, &waiting).tasks == 0) {
        return growth;
    }
    let turns = SelectedSeats {
        turns: host.fork(),
        seats: waiting.into_keys().collect(),
    };
    let (mut memory, last_real) = (RoundMemory::unpaced(), fork.state.last_task);
    fork.rounds_left = MAX_ROUNDS;
    // Returns whether any task was launched.
    let mut schedule = |fork: &mut Fork| {
        let (before, mut step) = (fork.state.last_task, Step::default());
        fork.run_rounds(
            &turns,
            &mut memory,
            &mut step,
            &mut BTreeMap::new(),
            last_real,
        );
        fork.state.last_task > before
    };
    schedule(fork);
    let mut order = Vec::from_iter(pools.all.iter().enumerate());
    order.sort_by_cached_key(|(_, pool)| pool.preference());
    let mut added: Vec<(usize, AgentId)> = Vec::new();
    for (index, pool) in order {
        let mut allowance = MAX_NEW_NODES;
        for _ in 0..MAX_PASSES {
            let shapes = fewest_nodes(fork, &pool.shapes, allowance).unwrap_or_default();
            allowance = allowance.saturating_sub(shapes.len());
            let nodes = shapes.iter().filter_map(|it| add_node(fork, it));
            added.extend(nodes.map(|node| (index, node)));
            if shapes.is_empty() || !schedule(fork) {
                break;
            }
        }
    }
    for (index, node) in added {
        let tasks = pools.tasks_on(&fork.state, node).len() as u64;
        if let Some(growth) = growth.get_mut(index) {
            growth.nodes += u64::from(tasks > 0);
            growth.tasks += tasks;
        }
    }
    growth
}

fn pending(state: &State) -> Pending {
    let seats = state.seats.values().filter_map(|seat| {
        let rows = seat
            .demand
            .iter()
            .filter(|it| it.count > 0 && it.agent.is_none());
        let rows = Vec::from_iter(rows.cloned());
        (!rows.is_empty()).then(|| (seat.id.clone(), Arc::new(rows)))
    });
    seats.collect()
}

/// The pending tasks that an empty node of one shape could run.
#[derive(Debug, Clone, Copy, Default)]
struct Candidates {
    tasks: u64,
    /// The nodes that they need if no two demands share one.
    nodes: u64,
}

impl Candidates {
    fn of(fork: &Fork, shape: &AgentDescription, pending: &Pending) -> Self {
        let (mut trial, mut found) = (fork.clone(), Self::default());
        let node = add_node(&mut trial, shape);
        let state = &trial.state;
        let Some(agent) = node.and_then(|it| state.agents.get(&it)) else {
            return found;
        };
        let capacity = AgentCapacity::new(Arc::clone(agent));
        let per_node = |seat: &SeatId, demand: &Demand| {
            let (template, namespace) = (demanded_template(state, demand)?, &seat.namespace);
            let (rules, first) = (&template.placement, u64::from(demand.min_count().max(1)));
            let count = capacity.count_fitting(&template, demand.count, namespace);
            let is_possible = count > 0
                && Matchers::new(state, Some(namespace), rules).matches(agent)
                && state
                    .exceeded_quota(namespace, &template.resources.times(first))
                    .is_none()
                && may_launch(state, seat, demand);
            let may_repel = has_topology_constraints(&template)
                || rules.constraints.iter().any(|it| it.without.is_some());
            is_possible.then_some(if may_repel { 1 } else { count })
        };
        for (seat, rows) in pending {
            for demand in rows.iter() {
                if let Some(count) = per_node(seat, demand) {
                    found.tasks += u64::from(demand.count);
                    found.nodes += u64::from(demand.count.div_ceil(count));
                }
            }
        }
        found
    }
}

/// The fewest new nodes, at most `max`, on which the allocator places as many pending tasks as on
/// any number. They alternate between the shapes that are of use.
fn fewest_nodes<'a>(
    fork: &Fork,
    shapes: &'a [AgentDescription],
    max: usize,
) -> Option<Vec<&'a AgentDescription>> {
    let pending = pending(&fork.state);
    let all = shapes
        .iter()
        .map(|it| (it, Candidates::of(fork, it, &pending)));
    let (shapes, candidates): (Vec<_>, Vec<_>) = all.filter(|(_, it)| it.tasks > 0).unzip();
    let enough = candidates.iter().map(|it| it.nodes).max()? * shapes.len() as u64;
    let max = usize::try_from(enough).map_or(max, |it| it.min(max));
    let rows = pending.values().flat_map(|rows| rows.iter());
    let wanted: u64 = rows.map(|it| u64::from(it.count)).sum();
    let sequence = || shapes.iter().copied().cycle();

    let (mut trial, mut nodes, mut best) = (fork.clone(), Vec::new(), 0);
    while nodes.len() < max && best < wanted {
        let more = nodes.len().clamp(1, max - nodes.len());
        for shape in sequence().skip(nodes.len()).take(more) {
            nodes.push(add_node(&mut trial, shape)?);
        }
        best = placeable(&trial.state, &pending, &nodes);
    }
    let (mut low, mut high) = (0, nodes.len());
    while low < high {
        let middle = low.midpoint(high);
        match placeable(&trial.state, &pending, nodes.get(..middle)?) >= best {
            true => high = middle,
            false => low = middle + 1,
        }
    }
    Some(sequence().take(high).collect())
}

/// How many pending tasks the allocator places on these agents alone.
fn placeable(state: &State, pending: &Pending, nodes: &[AgentId]) -> u64 {
    let agents = nodes
        .iter()
        .filter_map(|id| Some((*id, Arc::clone(state.agents.get(id)?))));
    let agents: OrdMap<_, _> = agents.collect();
    let mut capacities = CapacityIndex::default();
    capacities.sync(&agents);
    // Offers that only give a scheduler a choice would count as tasks.
    let without_choices = pending.iter().map(|(seat, rows)| {
        let rows = rows.iter().map(|it| Demand {
            choices: 0,
            ..it.clone()
        });
        (seat.clone(), Arc::new(Vec::from_iter(rows)))
    });
    let offers = allocate_offers(
        state,
        &mut capacities,
        &mut Precedence::default(),
        &without_choices.collect(),
        &InFlightUsage::default(),
        None,
        |_| None,
    );
    let offers = offers.values().flatten();
    offers.map(|(offer, _)| u64::from(offer.count)).sum()
}

/// Attaches an agent of a shape, under a name of its own.
fn add_node(fork: &mut Fork, shape: &AgentDescription) -> Option<AgentId> {
    let (mut description, number) = (shape.clone(), fork.state.last_agent.0 + 1);
    description.name = similar_name(&description.name, number);
    if let Some(machine) = description.attributes.get_mut(NODE_ATTRIBUTE) {
        *machine = similar_name(machine, number);
    }
    let reply = fork.apply(Command::RegisterAgent(RegisterAgent {
        agent: None,
        token: format!("predicted node {number}"),
        incarnation: 1,
        description,
        cluster: String::new(),
    }));
    let Reply::Attached { agent, .. } = reply else {
        return None;
    };
    Some(agent)
}

/// A new name that patterns such as `gpu-*` and `*.example.org` still match: the number follows the
/// last digit.
fn similar_name(name: &str, number: u64) -> String {
    let end = name.rfind(|it: char| it.is_ascii_digit());
    let parts = end.and_then(|at| name.split_at_checked(at + 1));
    let (head, tail) = parts.unwrap_or((name, ""));
    format!("{head}{number:06}{tail}")
}

/// Runs the schedulers of some seats. The others do nothing.
struct SelectedSeats<'a> {
    turns: Box<dyn ForkTurns + 'a>,
    seats: BTreeSet<SeatId>,
}

impl ForkTurns for SelectedSeats<'_> {
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        match self.seats.contains(&request.seat) {
            true => self.turns.turn(request),
            false => Ok(TurnOutcome::default()),
        }
    }
}
