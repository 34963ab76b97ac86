//! The tasks that have certificates, and the agents that a rotation of their CA waits for.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::id::AgentId;
use kelson_model::template::TaskTemplate;

use super::{State, find_template};
use crate::record::WorkloadCa;
use crate::tasks::TaskRef;

impl State {
    /// The template of a live task that asks for a certificate.
    pub(crate) fn certified_template(&self, task: TaskRef<'_>) -> Option<&TaskTemplate> {
        let template = find_template(self.object_of(task.workload())?, task)?;
        (!task.state().is_terminal() && template.run.certificate().is_some()).then_some(&**template)
    }

    /// The agents that have tasks with certificates, and have not acknowledged the current phase
    /// of the workload CA.
    pub fn awaited_by_ca(&self) -> BTreeSet<AgentId> {
        let Some(ca) = &self.workload_ca else {
            return BTreeSet::new();
        };
        let objects = self.objects.values().filter(|object| {
            let mut templates = object.history.iter().flat_map(|it| &it.templates);
            templates.any(|it| it.run.certificate().is_some())
        });
        objects
            .filter_map(|it| it.workload)
            .flat_map(|it| self.live_tasks_of(it))
            .filter(|it| self.certified_template(*it).is_some())
            .map(TaskRef::agent)
            .filter(|it| !ca.acknowledged.contains(&it.0))
            .collect()
    }

    pub(crate) fn put_workload_ca(&mut self, ca: Arc<WorkloadCa>) {
        self.records.workload_ca = Some(ca);
    }
}
