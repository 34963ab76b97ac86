//! Ties: what the constraints `with` and `without` ask of the workloads that they name.
//!
//! The allocator holds a task to its own constraints, as things stand. A plan only says which tasks
//! leave, and cannot send one elsewhere than the allocator does: so what would break a tie stays.

use std::collections::BTreeMap;

use kelson_model::id::WorkloadId;
use kelson_model::object::ObjectKey;
use kelson_model::placement::Constraint;
use kelson_state::placement::attribute;
use kelson_state::record::Agent;
use kelson_state::{State, TaskRef};

use super::{Step, wanted};

/// All ties, by the workload that is named.
pub(super) struct Ties<'a> {
    state: &'a State,
    named: BTreeMap<WorkloadId, Vec<Tie<'a>>>,
}

/// One constraint that names a workload.
struct Tie<'a> {
    /// Whose constraint it is.
    by: WorkloadId,
    constraint: &'a Constraint,
    /// The values of its attribute where tasks of `by` are, each with how many of the named
    /// workload are there.
    values: BTreeMap<&'a str, usize>,
}

impl<'a> Ties<'a> {
    /// Reads the constraints of all objects.
    pub(super) fn of(state: &'a State) -> Self {
        let mut named: BTreeMap<WorkloadId, Vec<Tie<'a>>> = BTreeMap::new();
        for object in state.objects.values() {
            let (Some(by), Some(generation)) = (object.workload, wanted(object)) else {
                continue;
            };
            let templates = generation.templates.iter();
            for constraint in templates.flat_map(|it| &it.placement.constraints) {
                if let Some(other) = named_by(state, &object.key, constraint) {
                    let tie = Tie::of(state, by, constraint, other);
                    named.entry(other).or_default().push(tie);
                }
            }
        }
        Self { state, named }
    }

    /// Whether a task may leave its agent after these moves: none of them is of a workload that it
    /// names or that names it, and nobody who has to be `with` it is left alone.
    pub(super) fn let_go(&self, task: TaskRef<'_>, steps: &[Step<'_>]) -> bool {
        let own = task.workload();
        let names = |by: WorkloadId, named: WorkloadId| self.naming(named).any(|tie| tie.by == by);
        let is_last = |tie: &Tie<'_>| {
            let value = self.value_at(task, tie);
            let gone = steps.iter().filter(|step| step.task.workload() == own);
            let gone = gone.filter(|step| self.value_at(step.task, tie) == value);
            let there = value.and_then(|value| tie.values.get(value).copied());
            there.is_some_and(|there| there <= gone.count() + 1)
        };
        let mut moving = steps.iter().map(|step| step.task.workload());
        let mut with = self.naming(own).filter(|tie| tie.constraint.with.is_some());
        !moving.any(|other| names(own, other) || names(other, own)) && !with.any(is_last)
    }

    /// Whether a task would come near nobody there who has to be `without` it.
    pub(super) fn let_come(&self, task: TaskRef<'_>, to: &Agent) -> bool {
        let ties = self.naming(task.workload());
        let mut without = ties.filter(|tie| tie.constraint.without.is_some());
        !without.any(|tie| {
            let value = attribute(to, &tie.constraint.attribute);
            value != self.value_at(task, tie) && value.is_some_and(|it| tie.values.contains_key(it))
        })
    }

    /// The ties that name a workload.
    fn naming(&self, workload: WorkloadId) -> std::slice::Iter<'_, Tie<'a>> {
        let ties = self.named.get(&workload).map(Vec::as_slice);
        ties.unwrap_or_default().iter()
    }

    /// The value of the attribute of a tie where a task is.
    fn value_at(&self, task: TaskRef<'_>, tie: &Tie<'_>) -> Option<&'a str> {
        let state = self.state;
        attribute(state.agents.get(&task.agent())?, &tie.constraint.attribute)
    }
}

impl<'a> Tie<'a> {
    fn of(state: &'a State, by: WorkloadId, constraint: &'a Constraint, named: WorkloadId) -> Self {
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

/// The workload that a constraint of an object names, where there is one.
fn named_by(state: &State, object: &ObjectKey, constraint: &Constraint) -> Option<WorkloadId> {
    let named = constraint.with.as_ref().or(constraint.without.as_ref())?;
    let (kind, name) = named.split_once('/')?;
    let key = ObjectKey::new(kind, object.namespace.clone(), name);
    state.objects.get(&key)?.workload
}
