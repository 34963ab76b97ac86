//! Defers a task while an unmanaged task runs in its slot.
//!
//! A restored cluster assigns the tasks of its snapshot, some of which were replaced after it was
//! taken. Starting one beside its successor would run the slot twice.
//!
//! *Caveats*: a successor on another agent is for the kernel to detect.

use kelson_agent_core::Input;
use kelson_model::id::TaskId;

use super::Supervisor;
use crate::clock;
use crate::launch::not_laid;

impl Supervisor {
    /// Prepares a newly assigned task, unless its slot is occupied.
    pub(super) fn admit(&mut self, task: TaskId) {
        match self.occupant(task) {
            Some(_) => drop(self.deferred.insert(task, clock::now())),
            None => self.prepare(task, clock::now()),
        }
    }

    /// Prepares the deferred tasks whose slots are free, and reports what the others wait for.
    pub(super) fn resume_deferred(&mut self) {
        for (task, ordered_at) in self.deferred.clone() {
            let occupant = self.occupant(task);
            let remark = occupant.map(|other| {
                format!("unmanaged task {other} still runs in this slot; `kelson stop {other}` lets this one start")
            });
            self.input(task, Input::Remark(remark.unwrap_or_default()));
            if occupant.is_none() {
                self.deferred.remove(&task);
                self.prepare(task, ordered_at);
            }
        }
    }

    /// Ends a stopped task that is still deferred.
    pub(super) fn cancel_deferred(&mut self, task: TaskId) {
        if self.deferred.remove(&task).is_some() {
            self.input(
                task,
                not_laid("it was stopped before it started".to_owned()),
            );
        }
    }

    fn occupant(&self, task: TaskId) -> Option<TaskId> {
        let slot_of = |task: TaskId| {
            let entry = self
                .tasks
                .get(&task)
                .filter(|it| !it.machine.state().is_terminal())?;
            entry
                .order
                .as_ref()
                .map(|it| (&it.namespace, &it.kind, &it.name))
        };
        let slot = slot_of(task)?;
        self.strangers
            .iter()
            .find(|other| *other != task && slot_of(*other) == Some(slot))
    }
}
