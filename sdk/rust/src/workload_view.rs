//! The read-only inputs of slot planning, which a scheduler and the host both provide.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::columns::SuitableColumns;
use crate::rows::{Task, Workload};
use crate::scheduler_api::Reads;
use crate::template::Template;
use crate::work::Work;

/// The reads beyond the seat's rows.
pub trait Lookups {
    /// See [`Reads::name`].
    fn name(&self, workload: u64) -> String;
    /// See [`Reads::suitable`].
    fn suitable(&self, workload: u64, generation: u64) -> Vec<(u32, bool)>;
    /// The eligible agents after the ID `after`, with their flags. It may be only the first page.
    fn suitable_after(
        &self,
        workload: u64,
        generation: u64,
        template: u32,
        after: u32,
    ) -> SuitableColumns;
    /// See [`Reads::volumes`]. It is for the first template.
    fn volumes(&self, workload: u64, generation: u64) -> BTreeMap<u32, Option<u32>>;
    /// See [`Reads::end_of`].
    fn end_of(&self, task: u64) -> Option<String>;
    /// See [`Reads::spec`].
    fn spec(&self, workload: u64, generation: u64) -> Option<Value>;
}

impl Lookups for Reads<'_> {
    fn name(&self, workload: u64) -> String {
        Reads::name(self, workload)
    }

    fn suitable(&self, workload: u64, generation: u64) -> Vec<(u32, bool)> {
        Reads::suitable(self, workload, generation)
    }

    fn suitable_after(
        &self,
        workload: u64,
        generation: u64,
        template: u32,
        after: u32,
    ) -> SuitableColumns {
        (self.api).suitable_agents(workload, generation, template, after)
    }

    fn volumes(&self, workload: u64, generation: u64) -> BTreeMap<u32, Option<u32>> {
        Reads::volumes(self, workload, generation, 0)
    }

    fn end_of(&self, task: u64) -> Option<String> {
        Reads::end_of(self, task)
    }

    fn spec(&self, workload: u64, generation: u64) -> Option<Value> {
        Reads::spec(self, workload, generation)
    }
}

/// One workload at one time.
pub struct WorkloadView<'a> {
    /// The workload.
    pub row: &'a Workload,
    /// Its tasks, including terminated ones, by slot and then by age.
    pub tasks: &'a [&'a Task],
    /// Its task template.
    pub template: &'a Template,
    /// All rows of the seat.
    pub cluster: &'a Cluster,
    /// Cluster time in ms.
    pub now: u64,
    /// Everything else.
    pub lookups: &'a dyn Lookups,
}

impl std::fmt::Debug for WorkloadView<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WorkloadView")
    }
}

impl WorkloadView<'_> {
    pub(crate) fn name(&self) -> String {
        self.lookups.name(self.row.id)
    }

    /// The agents of the slots that have volumes.
    pub(crate) fn homes(&self) -> BTreeMap<u32, Option<u32>> {
        self.lookups.volumes(self.row.id, self.row.generation)
    }

    /// Whether a live task has been restarted in place.
    pub(crate) fn is_restarted(&self, task: &Task) -> bool {
        self.lookups.end_of(task.id).is_some()
    }
}

impl Work<'_, '_> {
    pub(crate) fn view(&self) -> WorkloadView<'_> {
        WorkloadView {
            row: &self.row,
            tasks: &self.tasks,
            template: &self.template,
            cluster: self.cluster,
            now: self.turn.now,
            lookups: &self.turn.read,
        }
    }
}
