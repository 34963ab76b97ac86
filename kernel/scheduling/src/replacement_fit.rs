//! Predicts whether a successor could be placed if a running task were stopped for it.
//!
//! An offer cannot tell, because the old task still holds its resources, ports and quota. The
//! result reaches schedulers as bits of `suitable-flags`.
//!
//! *Caveats:* nothing is reserved, so another workload can take the capacity first.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::{AgentId, TaskId};
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;
use kelson_model::task::StopReason;
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::{Demand, Placement, SeatId, Suitable};
use kelson_state::object::Object;
use kelson_state::placement::{
    AgentCapacity, DisruptionBudgets, Matchers, PreemptionOutcome, Preemptor, TopologyConstraints,
    capacity_without, counts_across_versions, demanded_template, has_topology_constraints,
};
use kelson_state::record::Agent;
use kelson_state::{State, TaskRef};

/// The successor of a task on another agent does not fit.
const NO_FREE: u32 = 2;
/// The successor of a task on this agent does not fit.
const NO_IN_PLACE: u32 = 4;
/// The successors of all tasks on this agent may not fit together.
const NOT_ALL_IN_PLACE: u32 = 8;
/// The cluster's free capacity may not hold all successors.
const NOT_ALL_FREE: u32 = 16;
const NO_CAPACITY: u32 = NO_FREE | NO_IN_PLACE | NOT_ALL_IN_PLACE | NOT_ALL_FREE;
/// Despite [`NO_IN_PLACE`], a successor fits on this agent once all predecessors have stopped.
const AFTER_ALL: u32 = 32;
/// Only once a predecessor has stopped do `unique` and `maxPer` allow a successor on this agent.
const AT_LIMIT: u32 = 64;
/// Maximum number of preemption estimates in one call.
const PREEMPTION_CHECKS: u32 = 512;

/// Returns the bits for each agent, or nothing if the workload has no task to replace.
pub(crate) fn capacity_flags(
    state: &State,
    seat: &SeatId,
    object: &Object,
    query: Suitable,
    agents: &[(AgentId, bool)],
) -> Option<Vec<u32>> {
    let successor = Successor::new(state, object, query)?;
    let old = successor.predecessors();
    let mut instances = old.values().map(|tasks| successor.next_to_stop(tasks));
    let sample = instances.find(|tasks| !tasks.is_empty())?;
    let (template, namespace) = (&successor.template, successor.namespace);

    if old
        .values()
        .flatten()
        .any(|it| state.start_hold(*it).is_some())
        || state.explain_violation(object, query.generation).is_some()
    {
        return Some(vec![NO_CAPACITY; agents.len()]);
    }

    let total: u32 = old.values().map(|tasks| successor.count(tasks)).sum();
    let running = old
        .values()
        .flatten()
        .filter(|it| !it.state().is_terminal());
    let held = running.fold(Resources::default(), |sum, it| sum.plus(it.resources()));
    let growth = template.resources.times(total.into()).minus(&held);
    let has_quota_for_all = state.exceeded_quota(namespace, &growth).is_none();

    let matchers = Matchers::new(state, Some(namespace), &template.placement);
    let is_bound = successor.is_pinned || successor.is_per_agent;
    let is_eligible =
        |agent: &Agent| matchers.matches(agent) && (is_bound || agent.pressure().is_none());
    let has_quota_for_one = state
        .exceeded_quota(namespace, &template.resources.minus(&held))
        .is_none();
    let after_all = |id: &AgentId| {
        let agent = state
            .agents
            .get(id)
            .filter(|it| it.claim.is_none() && is_eligible(it));
        let capacity = agent
            .zip(old.get(id))
            .map(|(it, own)| successor.capacity_after(it, own));
        let fits = capacity.is_some_and(|it| it.count_fitting(template, 1, namespace) > 0);
        if fits && has_quota_for_one {
            AFTER_ALL
        } else {
            0
        }
    };
    // Quota does not depend on the agent, so one instance stands for all.
    let release = |state: State, task: &TaskRef<'_>| state.with_released(*task);
    let released = sample.iter().fold(state.clone(), release);
    if released
        .exceeded_quota(namespace, &template.resources)
        .is_some()
    {
        return Some(
            agents
                .iter()
                .map(|(id, _)| NO_CAPACITY | after_all(id))
                .collect(),
        );
    }
    let capacities = || {
        let agents = state.agents.values();
        let open = agents.filter(|it| it.is_schedulable() && is_eligible(it));
        open.map(|agent| AgentCapacity::new(Arc::clone(agent)))
    };
    let [domains, final_domains] = successor.domains(capacities(), &old);
    let mut left = total;
    let are_all_free = has_quota_for_all
        && domains.is_empty()
        && capacities()
            .filter(|capacity| capacity.agent.claim.is_none())
            .any(|capacity| {
                left = left.saturating_sub(capacity.count_fitting(template, left, namespace));
                left == 0
            });

    // A successor that leaves its agent may take the capacity that another frees for itself.
    let is_contended = !are_all_free
        && !successor.is_pinned
        && !successor.is_per_agent
        && !old.iter().all(|(id, tasks)| {
            let agent = state.agents.get(id);
            agent.is_some_and(|it| {
                it.is_schedulable()
                    && it.claim.is_none()
                    && is_eligible(it)
                    && successor.all_fit(it, tasks)
            })
        });

    let preemptor = state
        .has_priorities()
        .then(|| Preemptor::for_demand(&released, seat, &successor.demand));
    let mut preemption = preemptor
        .flatten()
        .map(|it| (it, DisruptionBudgets::new(state)));
    let mut checks = 0..PREEMPTION_CHECKS;
    let mut fits = |capacity: &AgentCapacity| {
        capacity.count_fitting(template, 1, namespace) > 0
            || preemption.as_mut().is_some_and(|(preemptor, budgets)| {
                let mut outcome =
                    || preemptor.evaluate_agent(state, &capacity.agent, (1, 1), budgets);
                checks.next().is_some() && matches!(outcome(), PreemptionOutcome::Victims(_))
            })
    };
    let is_across_versions = counts_across_versions(state, template);
    let flags = agents.iter().map(|(id, _)| {
        let agent = state.agents.get(id);
        let Some(agent) = agent.filter(|it| it.claim.is_none() && is_eligible(it)) else {
            return NO_CAPACITY;
        };
        let own = old.get(id).map_or(&[][..], Vec::as_slice);
        let (capacity, count) = (AgentCapacity::new(Arc::clone(agent)), successor.count(own));
        let is_free = domains.allow(agent) && fits(&capacity);
        // A task whose sidecars alone change is already counted in its domain.
        let is_counted = own
            .iter()
            .any(|it| it.template_id() == successor.template_id);
        let frees_domain = is_across_versions && domains.allow_replacement(agent);
        let is_at_limit = frees_domain && !own.is_empty() && !domains.allow(agent);
        let is_in_place = is_free
            || !own.is_empty()
                && (is_counted || frees_domain || domains.allow(agent))
                && fits(&successor.capacity_after(agent, &successor.next_to_stop(own)));
        let are_all_in_place = is_in_place
            && has_quota_for_all
            && !final_domains.are_exceeded_at(agent)
            && !is_contended
            && (count <= 1 || successor.all_fit(agent, own));
        let unless = |holds: bool, bit: u32| if holds { 0 } else { bit };
        unless(is_free, NO_FREE)
            | unless(is_in_place, NO_IN_PLACE)
            | unless(are_all_in_place, NOT_ALL_IN_PLACE)
            | unless(are_all_free, NOT_ALL_FREE)
            | unless(!is_at_limit, AT_LIMIT)
            | if is_in_place { 0 } else { after_all(id) }
    });
    Some(flags.collect())
}

/// Adds what a sidecar needs from its agent to the main task's template.
pub(crate) fn add_sidecar(template: &mut TaskTemplate, sidecar: &TaskTemplate) {
    template.resources = template.resources.plus(&sidecar.resources);
    let needed = sidecar.capabilities().map(|it| it.constraint());
    template.placement.constraints.extend(needed);
    template.ports.extend(sidecar.ports.iter().cloned());
}

/// Tasks that await a successor, by agent.
type Predecessors<'a> = BTreeMap<AgentId, Vec<TaskRef<'a>>>;

/// The instance that would be launched.
struct Successor<'a> {
    state: &'a State,
    namespace: &'a Namespace,
    /// Demand for its main task.
    demand: Demand,
    /// The main task's template, with the resources and ports of its sidecars added.
    template: TaskTemplate,
    template_id: u64,
    /// The IDs of all templates of its generation.
    current: &'a [u64],
    /// Whether an instance is one task of each template, all replaced together.
    is_group: bool,
    /// Whether existing volumes decide its agent.
    is_pinned: bool,
    is_per_agent: bool,
}

impl<'a> Successor<'a> {
    fn new(state: &'a State, object: &'a Object, query: Suitable) -> Option<Self> {
        let key = &object.key;
        let framework = state.framework_for(&key.kind, &key.namespace)?;
        let (_, kind) = framework.kind(&key.kind)?;
        let is_group = kind.counts_first_only();
        let generation = object.generation_of(query.generation)?;
        let main = if is_group { 0 } else { query.template };
        let demand = Demand {
            key: 0,
            workload: query.workload,
            generation: query.generation,
            template: main,
            count: 1,
            placement: Placement::Spread,
            priority: 0,
            agent: None,
            choices: 0,
            together: None,
            // Groups do not preempt.
            spares_others: main != query.template,
        };
        let (first, last) = (
            usize::try_from(main).ok()?,
            usize::try_from(query.template).ok()?,
        );
        let (stated, sidecars) = generation.templates.get(first..=last)?.split_first()?;
        // `tables.volumes` accounts for the disk of slots that have volumes.
        let is_pinned = !stated.volumes.is_empty() && state.volumes_of(key).next().is_some();
        let mut template = match is_pinned {
            true => TaskTemplate::clone(stated),
            false => Arc::unwrap_or_clone(demanded_template(state, &demand)?),
        };
        for sidecar in sidecars {
            add_sidecar(&mut template, sidecar);
        }
        Some(Self {
            state,
            namespace: &key.namespace,
            demand,
            template,
            template_id: *generation.template_ids.get(first)?,
            current: &generation.template_ids,
            is_group,
            is_pinned,
            is_per_agent: kind.is_per_agent(),
        })
    }

    /// Finds tasks that are outdated or must move, including stopped ones whose slot is empty.
    fn predecessors(&self) -> Predecessors<'a> {
        let (state, workload) = (self.state, self.demand.workload);
        let mut by_agent = Predecessors::new();
        for task in state.tasks_of(workload) {
            let awaits_successor = if task.state().is_terminal() {
                let newest = state.newest_of_slot(workload, task.slot());
                task.stop()
                    .is_some_and(|it| it.reason == StopReason::Replaced)
                    && !task.is_forgotten()
                    && newest.is_some_and(|it| it.id() == task.id())
            } else {
                !self.current.contains(&task.template_id())
                    || self.is_group && task.generation() != self.demand.generation
                    || state.eviction_deadline(task).is_some()
                    || state
                        .agents
                        .get(&task.agent())
                        .is_some_and(|it| it.drain.is_some())
            };
            if awaits_successor {
                by_agent.entry(task.agent()).or_default().push(task);
            }
        }
        by_agent
    }

    /// Counts the successors that these tasks need.
    fn count(&self, tasks: &[TaskRef<'_>]) -> u32 {
        let mains = tasks
            .iter()
            .filter(|it| it.template() == self.demand.template);
        u32::try_from(mains.count()).unwrap_or(u32::MAX)
    }

    /// An agent's free capacity once these tasks have stopped.
    fn capacity_after(&self, agent: &Agent, tasks: &[TaskRef<'_>]) -> AgentCapacity {
        let ids: Vec<TaskId> = tasks.iter().map(|task| task.id()).collect();
        capacity_without(self.state, agent, &ids)
    }

    /// Whether an agent could hold the successors of all these tasks in their place.
    fn all_fit(&self, agent: &Agent, tasks: &[TaskRef<'_>]) -> bool {
        let (capacity, count) = (self.capacity_after(agent, tasks), self.count(tasks));
        capacity.count_fitting(&self.template, count, self.namespace) >= count
    }

    /// Selects the tasks of one agent that a single replacement would stop.
    fn next_to_stop(&self, tasks: &[TaskRef<'a>]) -> Vec<TaskRef<'a>> {
        let mut next = tasks.to_vec();
        next.retain(|it| !it.state().is_terminal() && it.stop().is_none());
        next.sort_by_key(|it| {
            (
                it.template(),
                self.current.contains(&it.template_id()),
                it.slot(),
            )
        });
        next.dedup_by_key(|it| it.template());
        // Templates can be reordered, so a static port also identifies the predecessor.
        if !self.is_group && self.count(&next) > 0 {
            let is_wanted =
                |port: &u16| self.template.ports.iter().any(|it| it.port == Some(*port));
            next.retain(|it| {
                it.template() == self.demand.template || it.port_numbers().iter().any(is_wanted)
            });
        }
        next
    }

    /// Counts the spread constraints now, and after replacing every task in place.
    fn domains(
        &self,
        capacities: impl Iterator<Item = AgentCapacity>,
        old: &Predecessors<'_>,
    ) -> [TopologyConstraints; 2] {
        if self.is_pinned || !has_topology_constraints(&self.template) {
            return Default::default();
        }
        let capacities: Vec<AgentCapacity> = capacities.collect();
        let count = || {
            TopologyConstraints::for_demand(
                self.state,
                &self.demand,
                &self.template,
                capacities.iter(),
            )
        };
        let mut after = count();
        let is_across_versions = counts_across_versions(self.state, &self.template);
        for capacity in &capacities {
            for task in old.get(&capacity.agent.id).into_iter().flatten() {
                if task.template() == self.demand.template && task.template_id() != self.template_id
                {
                    after.add_successor(capacity, is_across_versions);
                }
            }
        }
        [count().with_any_initial_value(), after]
    }
}
