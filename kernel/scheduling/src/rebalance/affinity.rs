//! Protects `with` and `without` constraints when the workloads that they reference are moved.
//!
//! The allocator checks only a task's own constraints. A plan chooses which tasks leave but not
//! their destinations, so a task whose move would break an affinity stays.

use std::collections::BTreeMap;

use kelson_model::id::WorkloadId;
use kelson_model::object::ObjectKey;
use kelson_model::placement::Constraint;
use kelson_state::placement::attribute;
use kelson_state::record::Agent;
use kelson_state::{State, TaskRef};

use super::{Step, target_generation};

/// All affinity constraints, by referenced workload.
pub(super) struct Affinities<'a> {
    state: &'a State,
    named: BTreeMap<WorkloadId, Vec<Affinity<'a>>>,
}

/// One constraint that references a workload.
struct Affinity<'a> {
    /// The workload that has the constraint.
    by: WorkloadId,
    constraint: &'a Constraint,
    /// The attribute values where `by` has tasks, each with the referenced workload's task count.
    values: BTreeMap<&'a str, usize>,
}

impl<'a> Affinities<'a> {
    /// Reads the constraints of all objects.
    pub(super) fn new(state: &'a State) -> Self {
        let mut named: BTreeMap<WorkloadId, Vec<Affinity<'a>>> = BTreeMap::new();
        for object in state.objects.values() {
            let (Some(by), Some(generation)) = (object.workload, target_generation(object)) else {
                continue;
            };
            let templates = generation.templates.iter();
            for constraint in templates.flat_map(|it| &it.placement.constraints) {
                if let Some(other) = referenced_workload(state, &object.key, constraint) {
                    let affinity = Affinity::new(state, by, constraint, other);
                    named.entry(other).or_default().push(affinity);
                }
            }
        }
        Self { state, named }
    }

    /// Whether a task may leave after these moves: none involves a workload linked to it by
    /// affinity, and no `with` constraint loses its last task.
    pub(super) fn allows_leaving(&self, task: TaskRef<'_>, steps: &[Step<'_>]) -> bool {
        let own = task.workload();
        let names = |by: WorkloadId, named: WorkloadId| {
            self.referencing(named).any(|affinity| affinity.by == by)
        };
        let is_last = |affinity: &Affinity<'_>| {
            let value = self.value_at(task, affinity);
            let gone = steps.iter().filter(|step| step.task.workload() == own);
            let gone = gone.filter(|step| self.value_at(step.task, affinity) == value);
            let there = value.and_then(|value| affinity.values.get(value).copied());
            there.is_some_and(|there| there <= gone.count() + 1)
        };
        let mut moving = steps.iter().map(|step| step.task.workload());
        let mut with = self
            .referencing(own)
            .filter(|affinity| affinity.constraint.with.is_some());
        !moving.any(|other| names(own, other) || names(other, own)) && !with.any(is_last)
    }

    /// Whether moving a task to an agent breaks no other workload's `without`.
    pub(super) fn allows_arriving(&self, task: TaskRef<'_>, to: &Agent) -> bool {
        let affinities = self.referencing(task.workload());
        let mut without = affinities.filter(|affinity| affinity.constraint.without.is_some());
        !without.any(|affinity| {
            let value = attribute(to, &affinity.constraint.attribute);
            value != self.value_at(task, affinity)
                && value.is_some_and(|it| affinity.values.contains_key(it))
        })
    }

    /// The constraints that reference a workload.
    fn referencing(&self, workload: WorkloadId) -> std::slice::Iter<'_, Affinity<'a>> {
        let affinities = self.named.get(&workload).map(Vec::as_slice);
        affinities.unwrap_or_default().iter()
    }

    /// The value of a constraint's attribute on a task's agent.
    fn value_at(&self, task: TaskRef<'_>, affinity: &Affinity<'_>) -> Option<&'a str> {
        let state = self.state;
        attribute(
            state.agents.get(&task.agent())?,
            &affinity.constraint.attribute,
        )
    }
}

impl<'a> Affinity<'a> {
    fn new(
        state: &'a State,
        by: WorkloadId,
        constraint: &'a Constraint,
        named: WorkloadId,
    ) -> Self {
        let mut values: BTreeMap<&'a str, usize> = BTreeMap::new();
        for agent in state.agents_of(by).filter_map(|id| state.agents.get(&id)) {
            if let Some(value) = attribute(agent, &constraint.attribute) {
                values.insert(value, 0);
            }
        }
        for id in state.agents_of(named) {
            let agent = state.agents.get(&id);
            let value = agent.and_then(|agent| attribute(agent, &constraint.attribute));
            if let Some(value) = value
                && let Some(count) = values.get_mut(value)
            {
                *count += usize::try_from(state.live_at(named, id)).unwrap_or(0);
            }
        }
        Self {
            by,
            constraint,
            values,
        }
    }
}

/// The workload that an object's constraint references, if it exists.
fn referenced_workload(
    state: &State,
    object: &ObjectKey,
    constraint: &Constraint,
) -> Option<WorkloadId> {
    let named = constraint.with.as_ref().or(constraint.without.as_ref())?;
    let (kind, name) = named.split_once('/')?;
    let key = ObjectKey::new(kind, object.namespace.clone(), name);
    state.objects.get(&key)?.workload
}
