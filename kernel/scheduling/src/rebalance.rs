//! Plans which tasks to move for rebalancing, and where.
//!
//! *Flow:* tasks that violate their constraints come first. Then, depending on the options, come
//! tasks on agents that are much fuller than others and tasks in zones that have more than
//! their share (`zones.rs`), or all tasks of agents that can be emptied. The allocator finds each
//! destination as if the task's scheduler requested one now.
//!
//! *Guarantees:*
//! - A move is proposed only to a better destination.
//! - No task with a volume moves, nor one on its namespace's reservation unless it violates a
//!   constraint there.
//! - A workload moves no more tasks at a time than its `update` settings allow, and none if it has
//!   no such settings or is not fully healthy.
//! - No agent both loses and gains tasks.
//! - A spreading move leaves both agents less full than its source was, so repeated plans converge.
//! - The result depends only on the state.
//!
//! *Limits:* it visits each object and agent once, and all agents again for each object with
//! topology constraints and for each of up to [`MAX_SEARCHES`] tasks. Pending demand may take a
//! destination first.
//!
//! `affinity.rs` rejects moves that would break a `with` or `without` constraint.

mod affinity;
mod zones;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::moves::Move;
use kelson_model::placement::{Constraint, Strategy};
use kelson_model::resources::Resources;
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::{Demand, Offer, Placement, SeatId};
use kelson_state::object::{Generation, Object};
use kelson_state::placement::{Matchers, TopologyConstraints, resolve_count_or_percent};
use kelson_state::record::Agent;
use kelson_state::{State, TaskRef, desired_count};

use self::affinity::Affinities;
use crate::allocator::{CapacityIndex, Precedence, allocate_offers};
use crate::fairness::InFlightUsage;

/// Maximum number of tasks for which a destination is sought.
const MAX_SEARCHES: usize = 200;
/// The number of failed searches on one agent before moving on to the next.
const MAX_MISSES: usize = 5;
/// The minimum difference in utilization between source and destination, in millionths.
const MIN_IMBALANCE: u64 = 250_000;

/// The options of a rebalancing plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RebalanceOptions {
    /// Maximum number of tasks to move.
    pub max_moves: usize,
    /// Whether to empty agents with packed tasks instead of relieving full ones.
    pub consolidates: bool,
}

impl Default for RebalanceOptions {
    fn default() -> Self {
        Self {
            max_moves: 20,
            consolidates: false,
        }
    }
}

/// Proposes moves, constraint violations first.
pub fn plan_moves(state: &State, options: RebalanceOptions) -> Vec<Move> {
    let mut plan = Plan {
        state,
        capacities: CapacityIndex::default(),
        max_moves: options.max_moves,
        tries: MAX_SEARCHES,
        move_budgets: BTreeMap::new(),
        affinities: Affinities::new(state),
        steps: Vec::new(),
    };
    plan.capacities.sync(&state.agents);
    plan.fix_violations();
    if options.consolidates {
        plan.consolidate();
    } else {
        plan.relieve_agents();
        plan.spread_over_zones();
    }
    plan.steps.into_iter().map(Step::view).collect()
}

/// A plan under construction.
struct Plan<'a> {
    state: &'a State,
    /// The free capacity after these moves, not counting what they vacate.
    capacities: CapacityIndex,
    max_moves: usize,
    /// The number of searches left.
    tries: usize,
    /// How many more tasks of workloads may move.
    move_budgets: BTreeMap<WorkloadId, u64>,
    affinities: Affinities<'a>,
    steps: Vec<Step<'a>>,
}

/// One task that moves.
struct Step<'a> {
    task: TaskRef<'a>,
    to: AgentId,
    reason: &'static str,
    message: String,
}

impl Step<'_> {
    fn view(self) -> Move {
        Move {
            task: self.task.id().to_string(),
            name: self.task.name(),
            workload: self.task.object().clone(),
            from: self.task.agent().to_string(),
            to: self.to.to_string(),
            reason: self.reason.to_owned(),
            message: self.message,
        }
    }
}

/// A destination from the allocator, whose capacity is already deducted.
struct Destination {
    agent: AgentId,
    seat: SeatId,
    offers: Vec<(Offer, Arc<TaskTemplate>)>,
}

impl<'a> Plan<'a> {
    /// Moves tasks that violate their constraints.
    fn fix_violations(&mut self) {
        let state = self.state;
        for object in state.objects.values() {
            if self.is_exhausted() {
                return;
            }
            let (Some(workload), Some(generation)) = (object.workload, target_generation(object))
            else {
                continue;
            };
            for (place, template) in (0..).zip(&generation.templates) {
                if template.placement.constraints.is_empty() {
                    continue;
                }
                let demand = demand_for(workload, generation.number, place, template);
                for (task, message) in self.misplaced(object, &demand, template) {
                    // If one has no destination, the others have none either.
                    if self.may_move(task)
                        && !self.propose(task, "Constraints", |_| false, |_, _| Some(message))
                    {
                        break;
                    }
                }
            }
        }
    }

    /// The tasks of a template that violate a constraint, newest first, each with a message.
    fn misplaced(
        &self,
        object: &Object,
        demand: &Demand,
        template: &TaskTemplate,
    ) -> Vec<(TaskRef<'a>, String)> {
        let state = self.state;
        let matchers = Matchers::new(state, Some(&object.key.namespace), &template.placement);
        let about_all: Vec<String> = topology_constraints(template)
            .map(ToString::to_string)
            .collect();
        let mut eligible: Vec<&Arc<Agent>> = Vec::new();
        if !about_all.is_empty() {
            let agents = state.agents.values();
            eligible.extend(agents.filter(|agent| matchers.matches(agent)));
        }
        let eligible = eligible.iter();
        let eligible = eligible.filter_map(|agent| self.capacities.get_including_claimed(agent.id));
        let domains = TopologyConstraints::for_demand(state, demand, template, eligible);
        // A task does not conflict with itself.
        let own = format!("{}/{}", object.key.kind, object.key.name);
        let what_fails = |agent: &Agent| {
            let mut alone = matchers.constraints().iter();
            let alone = alone.find(|one| {
                let is_own = one.constraint.without.as_ref() == Some(&own);
                !is_own && !one.matches(agent)
            });
            let together = || about_all.join(", ");
            let is_beyond = domains.are_exceeded_at(agent);
            alone
                .map(|one| one.constraint.to_string())
                .or_else(|| is_beyond.then(together))
        };
        let tasks = state.live_tasks_of(demand.workload);
        let tasks = tasks.filter(|task| task.template() == demand.template);
        let misplaced = tasks.filter_map(|task| {
            let agent = state.agents.get(&task.agent())?;
            let constraint = what_fails(agent)?;
            let message = format!("`{constraint}` does not hold on {}", agent.id);
            Some((task, message))
        });
        let mut misplaced: Vec<(TaskRef<'a>, String)> = misplaced.collect();
        misplaced.sort_by_key(|(task, _)| Reverse(task.id()));
        misplaced
    }

    /// Moves `spread` tasks, largest first, off agents that are much fuller than others.
    fn relieve_agents(&mut self) {
        let state = self.state;
        let agents = self.by_utilization();
        let lowest = agents.last().map_or(0, |(full, _)| *full);
        for (full, agent) in agents {
            if full <= lowest + MIN_IMBALANCE || self.is_exhausted() {
                return;
            }
            let mut tasks = tasks_on(state, agent);
            tasks.retain(|task| {
                has_strategy(state, *task, Strategy::Spread) && !has_reserved(agent, *task)
            });
            tasks.sort_by_key(|task| {
                let size = utilization(task.resources(), agent);
                (Reverse(size), Reverse(task.id()))
            });
            let mut misses = 0;
            for task in tasks {
                let is_done = utilization(&self.used(agent), agent) <= lowest + MIN_IMBALANCE;
                if misses == MAX_MISSES || is_done {
                    break;
                }
                if !self.may_move(task) {
                    continue;
                }
                let zones = self.zone_counts(task);
                let is_out = |to| zones.is_worse(to);
                if !self.propose(task, "Fuller", is_out, |plan, to| {
                    plan.why_spread(task, agent, to)
                }) {
                    misses += 1;
                }
            }
        }
    }

    /// Why another agent is better for a `spread` task; `None` if it is not.
    fn why_spread(&self, task: TaskRef<'_>, from: &Agent, to: &Agent) -> Option<String> {
        let (_, template) = template_of(self.state, task)?;
        let namespace = Some(&task.object().namespace);
        let matchers = Matchers::new(self.state, namespace, &template.placement);
        let (had, has) = (self.used(from), self.used(to));
        let (full, empty) = (utilization(&had, from), utilization(&has, to));
        let after = utilization(&has.plus(task.resources()), to);
        let workload = task.workload();
        let is_better = full >= after.saturating_add(MIN_IMBALANCE)
            && self.count_at(workload, to.id) < self.count_at(workload, from.id)
            && matchers.score(to) >= matchers.score(from);
        let percent = |part: u64| part / 10_000;
        is_better.then(|| {
            let (full, empty) = (percent(full), percent(empty));
            format!("{} is {full}% full, and {} {empty}%", from.id, to.id)
        })
    }

    /// Moves all tasks of agents with only `pack` tasks to other agents in use, emptiest first.
    fn consolidate(&mut self) {
        let state = self.state;
        let is_idle = |agent: AgentId| state.live_on(agent) == 0;
        for (_, agent) in self.by_utilization().into_iter().rev() {
            if self.is_exhausted() {
                return;
            }
            let (tasks, tries) = (tasks_on(state, agent), self.tries);
            let may_go = |task: &TaskRef<'a>| {
                has_strategy(state, *task, Strategy::Pack)
                    && !has_reserved(agent, *task)
                    && self.may_move(*task)
            };
            if tasks.len() > tries || !tasks.iter().all(may_go) {
                continue;
            }
            let found = tasks.iter().map_while(|task| self.find(*task, is_idle));
            let found: Vec<Destination> = found.collect();
            if found.len() < tasks.len() {
                let agents = found.into_iter().map(|place| place.agent);
                self.capacities.invalidate(agents.collect());
                continue;
            }
            for (task, place) in tasks.into_iter().zip(found) {
                // The others follow once these have moved.
                if self.may_move(task) {
                    let message = format!("all tasks on {} fit on other agents", agent.id);
                    self.take(task, place, "Emptied", message);
                }
            }
        }
    }

    /// The schedulable agents, fullest first.
    fn by_utilization(&self) -> Vec<(u64, &'a Agent)> {
        let agents = self.state.agents.values().map(|agent| &**agent);
        let open = agents.filter(|agent| self.capacities.get(agent.id).is_some());
        let open = open.map(|agent| (utilization(&agent.used, agent), agent));
        let mut agents: Vec<(u64, &'a Agent)> = open.collect();
        agents.sort_by_key(|(full, agent)| (Reverse(*full), agent.id));
        agents
    }

    /// Whether no more moves are proposed.
    fn is_exhausted(&self) -> bool {
        self.tries == 0 || self.steps.len() >= self.max_moves
    }

    /// Whether a task may move at all now.
    fn may_move(&mut self, task: TaskRef<'a>) -> bool {
        let (state, agent) = (self.state, task.agent());
        if self.is_exhausted() || self.capacities.get(agent).is_none() {
            return false;
        }
        let budget = self.move_budgets.entry(task.workload());
        let budget = budget.or_insert_with(|| move_budget(state, task.workload()).unwrap_or(0));
        *budget > 0
            && self.steps.iter().all(|step| step.to != agent)
            && self.affinities.allows_leaving(task, &self.steps)
    }

    /// Proposes a move if the allocator has a destination that `is_out` does not reject, and `why`
    /// finds it better. Returns whether it did.
    fn propose(
        &mut self,
        task: TaskRef<'a>,
        reason: &'static str,
        is_out: impl Fn(AgentId) -> bool,
        why: impl FnOnce(&Self, &Agent) -> Option<String>,
    ) -> bool {
        let Some(place) = self.find(task, is_out) else {
            return false;
        };
        let to = self.state.agents.get(&place.agent);
        let Some(message) = to.and_then(|to| why(self, to)) else {
            self.capacities.invalidate(BTreeSet::from([place.agent]));
            return false;
        };
        self.take(task, place, reason, message);
        true
    }

    /// Finds the destination that the task's scheduler would be offered now, excluding source
    /// agents and those that `is_out` rejects. `None` if it would break another workload's
    /// `without`.
    fn find(&mut self, task: TaskRef<'a>, is_out: impl Fn(AgentId) -> bool) -> Option<Destination> {
        self.tries = self.tries.checked_sub(1)?;
        let (generation, template) = template_of(self.state, task)?;
        let demand = demand_for(task.workload(), generation, task.template(), template);
        let seats = BTreeMap::from([(task.seat().clone(), Arc::new(vec![demand]))]);
        self.capacities.sync(&self.state.agents);
        let steps = &self.steps;
        let is_left = |agent: AgentId| {
            agent == task.agent() || steps.iter().any(|step| step.task.agent() == agent)
        };
        let agents = &self.state.agents;
        let has_claim = |agent| agents.get(&agent).is_some_and(|it| it.claim.is_some());
        let is_ineligible = |agent| is_left(agent) || is_out(agent) || has_claim(agent);
        let ended = state_after_stop(self.state, task, template);
        let offers = allocate_offers(
            ended.as_ref().unwrap_or(self.state),
            &mut self.capacities,
            &mut Precedence::default(),
            &seats,
            &InFlightUsage::default(),
            None,
            |_| Some(&is_ineligible),
        );
        let (seat, offers) = offers.into_iter().next()?;
        let agent = offers.first()?.0.agent;
        if !self
            .affinities
            .allows_arriving(task, self.state.agents.get(&agent)?)
        {
            self.capacities.invalidate(BTreeSet::from([agent]));
            return None;
        }
        Some(Destination {
            agent,
            seat,
            offers,
        })
    }

    fn take(
        &mut self,
        task: TaskRef<'a>,
        place: Destination,
        reason: &'static str,
        message: String,
    ) {
        self.capacities.hold_offers(&place.seat, &place.offers);
        if let Some(budget) = self.move_budgets.get_mut(&task.workload()) {
            *budget = budget.saturating_sub(1);
        }
        self.steps.push(Step {
            task,
            to: place.agent,
            reason,
            message,
        });
    }

    /// An agent's usage after these moves.
    fn used(&self, agent: &Agent) -> Resources {
        let mut used = agent.used.clone();
        for Step { task, to, .. } in &self.steps {
            if *to == agent.id {
                used = used.plus(task.resources());
            } else if task.agent() == agent.id {
                used = used.minus(task.resources());
            }
        }
        used
    }

    /// How many tasks of a workload an agent has once these moves are made.
    fn count_at(&self, workload: WorkloadId, agent: AgentId) -> u32 {
        let mut count = self.state.live_at(workload, agent);
        let own = self.steps.iter();
        for step in own.filter(|step| step.task.workload() == workload) {
            if step.to == agent {
                count = count.saturating_add(1);
            } else if step.task.agent() == agent {
                count = count.saturating_sub(1);
            }
        }
        count
    }
}

/// The generation that an object's tasks should run.
fn target_generation(object: &Object) -> Option<&Arc<Generation>> {
    let is_quarantined = object.quarantined_generation() == object.generation;
    let number = if is_quarantined {
        object.good_generation
    } else {
        object.generation
    };
    let generation = object.generation_of(number);
    generation.filter(|_| !object.is_removed)
}

/// A task's template and the target generation, if the task is up to date.
fn template_of<'a>(state: &'a State, task: TaskRef<'_>) -> Option<(u64, &'a Arc<TaskTemplate>)> {
    let generation = target_generation(state.object_of(task.workload())?)?;
    let place = usize::try_from(task.template()).ok()?;
    let is_same = generation.template_ids.get(place) == Some(&task.template_id());
    let template = generation.templates.get(place).filter(|_| is_same)?;
    Some((generation.number, template))
}

/// The topology constraints of a template.
fn topology_constraints(template: &TaskTemplate) -> impl Iterator<Item = &Constraint> {
    let constraints = template.placement.constraints.iter();
    constraints.filter(|constraint| constraint.is_collective())
}

/// The live tasks of an agent.
fn tasks_on<'a>(state: &'a State, agent: &Agent) -> Vec<TaskRef<'a>> {
    let all = state.tasks_on(agent.id);
    all.filter(|task| !task.state().is_terminal()).collect()
}

fn has_strategy(state: &State, task: TaskRef<'_>, strategy: Strategy) -> bool {
    let template = template_of(state, task);
    template.is_some_and(|(_, template)| template.placement.strategy == strategy)
}

/// Whether an agent has a reservation for a task, and so would be preferred to all others.
fn has_reserved(agent: &Agent, task: TaskRef<'_>) -> bool {
    let namespace = &task.object().namespace;
    let mut kept = agent.reservations.iter();
    kept.any(|one| namespace.is_within(&one.namespace))
}

/// The demand of a scheduler for one more task.
fn demand_for(
    workload: WorkloadId,
    generation: u64,
    place: u32,
    template: &TaskTemplate,
) -> Demand {
    Demand {
        key: 0,
        workload,
        generation,
        template: place,
        count: 1,
        placement: match template.placement.strategy {
            Strategy::Spread => Placement::Spread,
            Strategy::Pack => Placement::Pack,
        },
        priority: 0,
        agent: None,
        choices: 0,
        together: None,
        spares_others: false,
    }
}

/// The state after a task has stopped, if a quota prevents starting its replacement first. `None`
/// if it may not stop first, or if other demand under that quota might permanently take what it
/// releases.
fn state_after_stop(state: &State, task: TaskRef<'_>, template: &TaskTemplate) -> Option<State> {
    let namespace = &task.object().namespace;
    state.exceeded_quota(namespace, &template.resources)?;
    let object = state.object_of(task.workload())?;
    let count = desired_count(state, object)?;
    let fewer = resolve_count_or_percent(object, "/update/maxUnavailable", count)?;
    let has_limit = |path: &str| state.declared(path).is_some_and(|it| !it.limit.is_empty());
    let widest = namespace.ancestors().find(|path| has_limit(path))?;
    let is_wanted = state.seats.values().any(|seat| {
        let is_within = seat.id.namespace.ancestors().any(|path| path == widest);
        is_within && seat.demand.iter().any(|row| row.count > 0)
    });
    if fewer == 0 || is_wanted {
        return None;
    }
    Some(state.with_released(task))
}

/// How many tasks of a workload may move at a time: as many as in a rollout, or one with topology
/// constraints. `None` if it has no update settings, has volumes or is not fully healthy.
fn move_budget(state: &State, workload: WorkloadId) -> Option<u64> {
    let object = state.object_of(workload)?;
    let count = desired_count(state, object)?;
    let fewer = resolve_count_or_percent(object, "/update/maxUnavailable", count)?;
    let more = resolve_count_or_percent(object, "/update/maxSurge", count).unwrap_or(0);
    let counts = state.counts_of(workload);
    let mut is_apart = false;
    let stays_well = |task: TaskRef<'_>| {
        let agent = state.agents.get(&task.agent());
        template_of(state, task).is_some_and(|(_, template)| {
            is_apart |= topology_constraints(template).next().is_some();
            !template.has_local_data()
        }) && task.is_ready()
            && task.stop().is_none()
            && state.eviction_deadline(task).is_none()
            && agent.is_some_and(|agent| agent.is_schedulable())
    };
    let is_whole = counts.live == count
        && counts.healthy == count
        && state.live_tasks_of(workload).all(stays_well);
    let budget = more.saturating_add(fewer).max(1);
    is_whole.then_some(if is_apart { 1 } else { budget })
}

/// An agent's utilization at this usage, in millionths: the higher of CPU and memory.
fn utilization(used: &Resources, agent: &Agent) -> u64 {
    let all = &agent.description.resources;
    let parts = [(used.cpus.0, all.cpus.0), (used.memory.0, all.memory.0)];
    let parts = parts.into_iter();
    let parts = parts.filter_map(|(used, all)| used.saturating_mul(1_000_000).checked_div(all));
    parts.max().unwrap_or(0)
}
