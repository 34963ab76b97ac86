//! Resource accounting: charges live tasks to their agent, namespace and seat, and volumes to their
//! agent and namespace.

use std::sync::Arc;

use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;
use kelson_model::task::Exit;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::SeatId;

use super::State;
use super::journal::SeatTombstone;
use crate::port_allocation::{NODE_FAILURE_TTL, record_taken_ports};
use crate::record::{Agent, HeldDevice};
use crate::tasks::{Draft, Shape, TaskRef};

impl State {
    /// Charges a new task, including its ports and devices, to its agent, namespace and seat.
    pub(crate) fn allocate_resources(
        &mut self,
        task: TaskRef<'_>,
        last_port: u16,
        devices: Vec<HeldDevice>,
    ) {
        let more = |used: &Resources| used.plus(task.resources());
        self.charge(task.seat(), more);
        if let Some(agent) = self.account(&task.object().namespace, task.agent(), more) {
            agent.last_port = last_port;
            agent.assign_ports_and_devices(task, (!devices.is_empty()).then(|| Arc::new(devices)));
        }
    }

    /// Returns a copy in which the resources of a task are free, for evaluating a move. The task's
    /// record remains, so the copy must not be stored.
    pub fn with_released(&self, task: TaskRef<'_>) -> Self {
        let mut copy = self.clone();
        copy.release_resources(task);
        copy
    }

    /// Releases a terminated task's resources, which frees capacity on its agent.
    pub(crate) fn release_resources(&mut self, task: TaskRef<'_>) {
        let less = |used: &Resources| used.minus(task.resources());
        self.charge(task.seat(), less);
        let capacity_version = self.next_capacity_version();
        if let Some(agent) = self.account(&task.object().namespace, task.agent(), less) {
            agent.capacity_version = capacity_version;
            agent.release_ports_and_devices(task);
        }
    }

    /// Remembers why an agent refused a task, so that the next one gets other ports or goes
    /// elsewhere.
    pub(crate) fn record_refusal(&mut self, task: TaskRef<'_>, exit: &Exit, now: ClusterTime) {
        let Some(agent) = self.records.agents.get_mut(&task.agent()) else {
            return;
        };
        let agent = Arc::make_mut(agent);
        if task.is_node_unfit() {
            agent.unfit_until = now.after(NODE_FAILURE_TTL);
        } else {
            record_taken_ports(agent, &exit.taken_ports, now);
        }
    }

    /// Changes a namespace's usage on an agent, and returns the agent's record.
    pub(super) fn account(
        &mut self,
        namespace: &Namespace,
        agent: AgentId,
        change: impl Fn(&Resources) -> Resources,
    ) -> Option<&mut Agent> {
        self.account_namespace(namespace, &change);
        let agent = Arc::make_mut(self.records.agents.get_mut(&agent)?);
        agent.account(namespace, change);
        Some(agent)
    }

    /// Changes the usage of a volume's agent, and of its namespace unless it is a second copy.
    pub(super) fn account_volume(
        &mut self,
        volume: &crate::record::Volume,
        change: impl Fn(&Resources) -> Resources,
    ) {
        if volume.role.is_current() {
            self.account(&volume.object.namespace, volume.agent, change);
        } else if let Some(agent) = self.records.agents.get_mut(&volume.agent) {
            Arc::make_mut(agent).account(&volume.object.namespace, change);
        }
    }

    fn charge(&mut self, seat: &SeatId, change: impl Fn(&Resources) -> Resources) {
        if let Some(seat) = self.records.seats.get_mut(seat) {
            let seat = Arc::make_mut(seat);
            seat.used = change(&seat.used);
        }
    }

    /// Transfers a workload's tasks and their usage to another seat.
    pub(crate) fn transfer_tasks(&mut self, workload: WorkloadId, to: &SeatId) {
        let others = self.tasks_of(workload).filter(|task| task.seat() != to);
        let drafts: Vec<Draft> = others.map(TaskRef::draft).collect();
        for mut draft in drafts {
            let task = draft.as_ref();
            let (shape, resources) = (Arc::clone(task.shape()), task.resources().clone());
            let gone = SeatTombstone::Task(task.id(), task.agent());
            if !task.state().is_terminal() {
                self.charge(&shape.seat, |used| used.minus(&resources));
                self.charge(to, |used| used.plus(&resources));
            }
            self.add_seat_tombstone(Arc::clone(&shape.seat), SeatTombstone::Workload(workload));
            self.add_seat_tombstone(Arc::clone(&shape.seat), gone);
            self.transfer_mailbox(task.id(), &shape.seat, to);
            draft.set_shape(self.share_shape(Shape {
                seat: Arc::new(to.clone()),
                ..Shape::clone(&shape)
            }));
            self.put_task(draft);
        }
    }

    /// Allocates a capacity version for an agent with freed capacity or a new description.
    pub(crate) fn next_capacity_version(&mut self) -> u64 {
        self.records.capacity_version += 1;
        self.records.capacity_version
    }
}

impl Agent {
    /// Gives a task its ports and devices.
    pub(crate) fn assign_ports_and_devices(
        &mut self,
        task: TaskRef<'_>,
        devices: Option<Arc<Vec<HeldDevice>>>,
    ) {
        for port in task.port_numbers() {
            // A TCP and a UDP port can have the same number.
            if self.used_ports.insert(*port, task.id()) != Some(task.id()) {
                self.used_in_range += in_range(self, *port);
            }
        }
        if let Some(devices) = devices {
            self.used_devices.insert(task.id(), devices);
        }
    }

    /// Releases a task's ports and devices.
    pub(crate) fn release_ports_and_devices(&mut self, task: TaskRef<'_>) {
        self.used_devices.remove(&task.id());
        for port in task.port_numbers() {
            if self.used_ports.get(port) == Some(&task.id()) {
                self.used_ports.remove(port);
                let freed = in_range(self, *port);
                self.used_in_range = self.used_in_range.saturating_sub(freed);
            }
        }
    }
}

fn in_range(agent: &Agent, port: u16) -> u32 {
    let range = agent.description.ports;
    u32::from((range.first..=range.last).contains(&port))
}
