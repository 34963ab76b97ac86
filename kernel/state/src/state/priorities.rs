//! Indexes task priorities, as requested by objects and capped by namespaces.
//!
//! A task has the priority of its template in the newest generation, so a change applies to all
//! tasks immediately.

use imbl::OrdMap;
use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::id::WorkloadId;
use kelson_model::object::Namespace;
use kelson_model::priority::{Priority, PriorityPolicy};
use kelson_model::request::Refusal;

use super::{Records, State};
use crate::object::Object;
use crate::reply::refusal;

/// The non-default priorities of templates. Lookups are trivial if there are none.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct PriorityIndex(OrdMap<(WorkloadId, u32), Priority>);

impl PriorityIndex {
    pub(super) fn from_records(records: &Records) -> Self {
        let mut ranks = Self::default();
        for object in records.objects.values() {
            ranks.put(object);
        }
        ranks
    }

    /// Indexes an object's priorities.
    pub(super) fn put(&mut self, object: &Object) {
        let Some(workload) = object.workload else {
            return;
        };
        self.forget(workload);
        let newest = object.history.last();
        let templates = newest.into_iter().flat_map(|newest| &newest.templates);
        for (place, template) in (0..).zip(templates) {
            if !template.priority.is_default() {
                self.0.insert((workload, place), template.priority);
            }
        }
    }

    /// Forgets a workload.
    pub(super) fn forget(&mut self, workload: WorkloadId) {
        let known = self.0.range((workload, 0)..=(workload, u32::MAX));
        let known: Vec<(WorkloadId, u32)> = known.map(|(key, _)| *key).collect();
        for key in known {
            self.0.remove(&key);
        }
    }
}

impl State {
    /// The effective priority of a template: the requested one, capped by its namespace.
    pub fn priority_of(&self, workload: WorkloadId, template: u32) -> Priority {
        let requested = self.priority_index.0.get(&(workload, template));
        let requested = requested.copied().unwrap_or_default();
        if requested <= Priority::default() {
            return requested;
        }
        let key = self.workloads.get(&workload);
        key.map_or(requested, |key| {
            requested.min(self.allowance(&key.namespace).max_priority)
        })
    }

    /// The maximum priority and preemption setting of a namespace.
    pub fn allowance(&self, namespace: &Namespace) -> PriorityPolicy {
        let ancestors = namespace.ancestors();
        PriorityPolicy::resolve(ancestors.map(|path| self.declared(path).map(|spec| &**spec)))
    }

    /// Checks a manual edit of the priority of the template at index `place`.
    ///
    /// # Errors
    /// It is raised above the namespace's maximum.
    pub(crate) fn check_priority(
        &self,
        object: &Object,
        place: usize,
        wanted: Priority,
    ) -> Result<(), Refusal> {
        let namespace = &object.key.namespace;
        let max = self.allowance(namespace).max_priority;
        let newest = object.history.last();
        let before = newest.and_then(|newest| newest.templates.get(place));
        let is_raised = before.is_none_or(|before| wanted > before.priority);
        if wanted <= max || !is_raised || !self.has(Feature::Priorities) {
            return Ok(());
        }
        Err(refusal(
            Code::UnsettableField,
            format!(
                "priority {wanted} exceeds the maximum for namespace {namespace}, which is {max}"
            ),
            "lower the priority, or raise spec.maxPriority of the Namespace",
        ))
    }

    /// Whether any template has a priority, and the cluster version supports priorities.
    pub fn has_priorities(&self) -> bool {
        !self.priority_index.0.is_empty() && self.has(Feature::Priorities)
    }
}
