//! A read-only view of a packed task.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::resources::Resources;
use kelson_model::restart::Restarts;
use kelson_model::task::{
    CheckState, Exit, ExitCause, RUN_VARIABLE, TaskState, is_manually_stopped,
};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::SeatId;

use super::draft::Draft;
use super::packed::{Packed, flag};
use super::shape::Shape;
use crate::record::{StopOrder, Task};

/// A task in a state. Its methods mirror the fields of [`Task`].
#[derive(Clone, Copy)]
pub struct TaskRef<'a> {
    id: TaskId,
    packed: &'a Packed,
}

impl fmt::Debug for TaskRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_task().fmt(f)
    }
}

impl<'a> TaskRef<'a> {
    pub(super) fn new(id: TaskId, packed: &'a Packed) -> Self {
        Self { id, packed }
    }

    pub(crate) fn shape(self) -> &'a Arc<Shape> {
        &self.packed.shape
    }

    /// Whether both share one cold part, or neither has one.
    pub(crate) fn shares_cold_with(self, other: TaskRef<'_>) -> bool {
        match (&self.packed.cold, &other.packed.cold) {
            (None, None) => true,
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (Some(_), None) | (None, Some(_)) => false,
        }
    }

    /// A draft of it, to be changed.
    pub(crate) fn draft(self) -> Draft {
        Draft::new(self.id, self.packed.clone())
    }

    /// Its permanent ID.
    pub fn id(self) -> TaskId {
        self.id
    }

    /// Its workload.
    pub fn workload(self) -> WorkloadId {
        self.packed.shape.workload
    }

    /// The object of that workload.
    pub fn object(self) -> &'a ObjectKey {
        &self.packed.shape.object
    }

    /// The seat that it belongs to.
    pub fn seat(self) -> &'a SeatId {
        &self.packed.shape.seat
    }

    /// The generation that it runs.
    pub fn generation(self) -> u64 {
        self.packed.shape.generation
    }

    /// Its template's index in that generation.
    pub fn template(self) -> u32 {
        self.packed.shape.template
    }

    /// Content id of that template.
    pub fn template_id(self) -> u64 {
        self.packed.shape.template_id
    }

    /// The resources that it holds until it terminates.
    pub fn resources(self) -> &'a Resources {
        &self.packed.shape.resources
    }

    /// Its slot in the workload.
    pub fn slot(self) -> u32 {
        self.packed.slot
    }

    /// Its agent.
    pub fn agent(self) -> AgentId {
        self.packed.agent()
    }

    /// The numbers of its ports, in the order of their names.
    pub fn port_numbers(self) -> &'a [u16] {
        self.packed.ports()
    }

    /// Its allocated ports, by name.
    pub fn ports(self) -> BTreeMap<String, u16> {
        let ports = self.named_ports();
        ports.map(|(name, port)| (name.clone(), port)).collect()
    }

    /// Iterates over its ports with their names.
    pub fn named_ports(self) -> impl Iterator<Item = (&'a String, u16)> {
        let names = self.packed.shape.ports.iter();
        names.zip(self.port_numbers().iter().copied())
    }

    /// Its stop order, if any.
    pub fn stop(self) -> Option<&'a StopOrder> {
        self.packed.cold.as_ref()?.stop.as_ref()
    }

    /// The generation of its assignment, starting at 1.
    pub fn assignment(self) -> u64 {
        self.packed.assignment()
    }

    /// Its lifecycle state.
    pub fn state(self) -> TaskState {
        self.packed.state
    }

    /// When it entered that state.
    pub fn state_since(self) -> ClusterTime {
        self.packed.state_since
    }

    /// The result of its health check.
    pub fn health(self) -> CheckState {
        self.packed.health
    }

    /// The start of its current healthy period.
    pub fn healthy_since(self) -> Option<ClusterTime> {
        self.packed.healthy_since()
    }

    /// Whether it is ready for traffic.
    pub fn is_ready(self) -> bool {
        self.packed.has(flag::READY)
    }

    /// Its process ID.
    pub fn pid(self) -> Option<u32> {
        self.packed.pid()
    }

    /// When its process started, for display.
    pub fn started_at(self) -> Option<WallTime> {
        self.packed.started_at()
    }

    /// How it exited.
    pub fn exit(self) -> Option<&'a Exit> {
        self.packed.cold.as_ref()?.exit.as_ref()
    }

    /// The sequence of the last status update that was applied.
    pub fn sequence(self) -> u64 {
        self.packed.sequence()
    }

    /// The number of consecutive attempts in its slot, including this one.
    pub fn attempts(self) -> u32 {
        self.packed.attempts
    }

    /// The number of consecutive refused launches in its slot before it.
    pub fn refusals(self) -> u32 {
        self.packed.cold.as_ref().map_or(0, |cold| cold.refusals)
    }

    /// Its restarts in place.
    pub fn restarts(self) -> Option<&'a Restarts> {
        self.packed.cold.as_ref()?.restarts.as_deref()
    }

    /// The cause of its last restart in place, if it had one.
    pub fn last_restart(self) -> Option<&'a str> {
        let restarts = self.restarts().filter(|it| it.accepted() > 0)?;
        Some(&restarts.reason)
    }

    /// Consecutive failures of its slot, or its restarts in place if those are more.
    pub fn restart_count(self) -> u32 {
        let in_place = self.restarts().map_or(0, Restarts::accepted);
        in_place.max(self.attempts().saturating_sub(1))
    }

    /// All restarts of this version in its slot, in place or as replacements.
    pub fn total_restarts(self) -> u32 {
        let in_place = self.restarts().map_or(0, Restarts::accepted);
        in_place.saturating_add(self.inherited_restarts())
    }

    fn inherited_restarts(self) -> u32 {
        self.packed
            .cold
            .as_ref()
            .map_or(0, |cold| cold.inherited_restarts)
    }

    /// Whether its scheduler has forgotten it.
    pub fn is_forgotten(self) -> bool {
        self.packed.has(flag::FORGOTTEN)
    }

    /// The isolation features that are not enforced for it.
    pub fn isolation(self) -> &'a str {
        let cold = self.packed.cold.as_ref();
        cold.map_or("", |cold| &cold.isolation)
    }

    /// Its agent's status message.
    pub fn message(self) -> &'a str {
        let cold = self.packed.cold.as_ref();
        cold.map_or("", |cold| &cold.message)
    }

    /// Whether it still gets traffic, although its agent reports that a check keeps failing.
    pub fn is_failing_checks(self) -> bool {
        self.is_ready()
            && ["health: ", "readiness: "]
                .iter()
                .any(|it| self.message().starts_with(it))
    }

    /// Variables set by its launch in addition to the template's.
    pub fn environment(self) -> BTreeMap<String, String> {
        let cold = self.packed.cold.as_ref();
        cold.map(|cold| cold.environment.clone())
            .unwrap_or_default()
    }

    /// One of those variables.
    pub(crate) fn variable(self, name: &str) -> Option<&'a String> {
        self.packed.cold.as_ref()?.environment.get(name)
    }

    /// The number of the run that it belongs to, if its scheduler has runs.
    pub fn run(self) -> Option<u64> {
        self.variable(RUN_VARIABLE)?.parse().ok()
    }

    /// The entry that changed it last.
    pub fn changed(self) -> Index {
        self.packed.changed
    }

    /// `web.2`: the workload's name and the slot.
    pub fn name(self) -> String {
        format!("{}.{}", self.object().name, self.slot())
    }

    /// Whether a user stopped it.
    pub fn is_stopped_manually(self) -> bool {
        is_manually_stopped(self.stop().map(|stop| stop.reason), self.exit())
    }

    /// Whether it never ran because its ports were in use.
    pub fn is_port_taken(self) -> bool {
        self.cause() == Some(ExitCause::PortsTaken)
    }

    /// Whether it never ran because its node could not start it.
    pub fn is_node_unfit(self) -> bool {
        self.cause() == Some(ExitCause::MachineUnfit)
    }

    /// Whether it never ran for either of those reasons, which its command did not cause.
    pub fn is_refused(self) -> bool {
        self.is_port_taken() || self.is_node_unfit()
    }

    fn cause(self) -> Option<ExitCause> {
        self.exit()?.cause
    }

    /// The whole record.
    pub fn to_task(self) -> Task {
        Task {
            id: self.id(),
            workload: self.workload(),
            object: self.object().clone(),
            seat: self.seat().clone(),
            generation: self.generation(),
            template: self.template(),
            template_id: self.template_id(),
            slot: self.slot(),
            agent: self.agent(),
            resources: self.resources().clone(),
            ports: self.ports(),
            stop: self.stop().cloned(),
            assignment: self.assignment(),
            state: self.state(),
            state_since: self.state_since(),
            health: self.health(),
            healthy_since: self.healthy_since(),
            is_ready: self.is_ready(),
            pid: self.pid(),
            started_at: self.started_at(),
            exit: self.exit().cloned(),
            sequence: self.sequence(),
            attempts: self.attempts(),
            refusals: self.refusals(),
            is_forgotten: self.is_forgotten(),
            isolation: self.isolation().to_owned(),
            message: self.message().to_owned(),
            environment: self.environment(),
            restarts: self.restarts().cloned(),
            inherited_restarts: self.inherited_restarts(),
        }
    }
}
