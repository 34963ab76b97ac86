//! A mutable copy of a task, to be written back to the state.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::{AgentId, Index, TaskId};
use kelson_model::restart::Restarts;
use kelson_model::task::{CheckState, Exit, RUN_VARIABLE, TaskState};
use kelson_model::time::{ClusterTime, WallTime};

use super::packed::{Cold, Packed, flag};
use super::shape::Shape;
use super::view::TaskRef;
use crate::record::StopOrder;

/// A task that is being changed. It costs no more than the record itself.
#[derive(Debug, Clone)]
pub(crate) struct Draft {
    id: TaskId,
    packed: Packed,
}

impl Draft {
    pub(super) fn new(id: TaskId, packed: Packed) -> Self {
        Self { id, packed }
    }

    /// A task that is to be started.
    pub(crate) fn staged(
        id: TaskId,
        shape: Arc<Shape>,
        agent: AgentId,
        slot: u32,
        ports: &[u16],
        now: ClusterTime,
    ) -> Self {
        let mut packed = Packed::new(shape, agent, slot, ports);
        packed.state_since = now;
        Self { id, packed }
    }

    /// A read-only view.
    pub(crate) fn as_ref(&self) -> TaskRef<'_> {
        TaskRef::new(self.id, &self.packed)
    }

    pub(super) fn into_packed(self) -> Packed {
        self.packed
    }

    pub(crate) fn set_state(&mut self, state: TaskState, since: ClusterTime) {
        self.packed.state = state;
        self.packed.state_since = since;
    }

    pub(crate) fn set_health(&mut self, health: CheckState, since: Option<ClusterTime>) {
        self.packed.health = health;
        self.packed.set_healthy_since(since);
    }

    pub(crate) fn set_ready(&mut self, is_ready: bool) {
        self.packed.set_flag(flag::READY, is_ready);
    }

    pub(crate) fn set_forgotten(&mut self) {
        self.packed.set_flag(flag::FORGOTTEN, true);
    }

    pub(crate) fn set_process(&mut self, pid: Option<u32>, started_at: Option<WallTime>) {
        self.packed.set_pid(pid);
        self.packed.set_started_at(started_at);
    }

    pub(crate) fn set_attempts(&mut self, attempts: u32, refusals: u32) {
        self.packed.attempts = attempts;
        if self.as_ref().refusals() != refusals {
            self.packed.change_cold(|cold| cold.refusals = refusals);
        }
    }

    pub(crate) fn set_inherited_restarts(&mut self, count: u32) {
        if count > 0 {
            self.packed
                .change_cold(|cold| cold.inherited_restarts = count);
        }
    }

    pub(crate) fn set_restarts(&mut self, restarts: Restarts) {
        self.packed
            .change_cold(|cold| cold.restarts = Some(Box::new(restarts)));
    }

    pub(crate) fn set_environment(&mut self, environment: &BTreeMap<String, String>) {
        if !environment.is_empty() {
            let given = |cold: &mut Cold| cold.environment.clone_from(environment);
            self.packed.change_cold(given);
        }
    }

    pub(crate) fn set_sequence(&mut self, sequence: u64) {
        self.packed.set_sequence(sequence);
    }

    /// Increments its assignment generation.
    pub(crate) fn bump_assignment(&mut self) {
        let assignment = self.packed.assignment().saturating_add(1);
        self.packed.set_assignment(assignment);
    }

    /// Advances its assignment generation by `count`.
    pub(crate) fn advance_assignment(&mut self, count: u64) {
        let assignment = self.packed.assignment().saturating_add(count);
        self.packed.set_assignment(assignment);
    }

    pub(crate) fn set_stop(&mut self, stop: StopOrder) {
        self.packed.change_cold(|cold| cold.stop = Some(stop));
    }

    /// Sets its exit, and drops its environment, which is no longer needed except for its run.
    pub(crate) fn set_exit(&mut self, exit: Exit, keeps_run: bool) {
        self.packed.change_cold(|cold| {
            cold.exit = Some(exit);
            cold.environment
                .retain(|name, _| keeps_run && name == RUN_VARIABLE);
        });
    }

    /// Sets the string fields of its status.
    pub(crate) fn set_status_text(&mut self, isolation: &str, message: &str) {
        let task = self.as_ref();
        if (task.isolation(), task.message()) != (isolation, message) {
            self.packed.change_cold(|cold| {
                isolation.clone_into(&mut cold.isolation);
                message.clone_into(&mut cold.message);
            });
        }
    }

    pub(crate) fn set_shape(&mut self, shape: Arc<Shape>) {
        self.packed.shape = shape;
    }

    pub(crate) fn set_changed(&mut self, at: Index) {
        self.packed.changed = at;
    }

    /// Its rarely used fields, if any are set.
    pub(crate) fn cold_mut(&mut self) -> &mut Option<Arc<Cold>> {
        &mut self.packed.cold
    }
}
