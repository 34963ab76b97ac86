//! The ledger: what tasks take from agents, namespaces and seats until they have ended, and volumes
//! from agents and namespaces.

use std::sync::Arc;

use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;
use kelson_model::task::Exit;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::SeatId;

use super::State;
use super::journal::Farewell;
use crate::ports::{BELIEVED, note_taken};
use crate::record::{Agent, HeldDevice, NamespaceRecord};
use crate::tasks::{Draft, Shape, TaskRef};

impl State {
    /// Takes what a new task needs, ports and devices included, from its agent, namespace and seat.
    pub(crate) fn take(&mut self, task: TaskRef<'_>, last_port: u16, devices: Vec<HeldDevice>) {
        let more = |used: &Resources| used.plus(task.resources());
        self.charge(task.seat(), more);
        if let Some(agent) = self.account(&task.object().namespace, task.agent(), more) {
            agent.last_port = last_port;
            agent.hold(task, (!devices.is_empty()).then(|| Arc::new(devices)));
        }
    }

    /// Returns a copy in which the resources of a task are free, for evaluating a move. The task's
    /// record remains, so the copy must not be stored.
    pub fn with_released(&self, task: TaskRef<'_>) -> Self {
        let mut copy = self.clone();
        copy.give_back(task);
        copy
    }

    /// Gives back what an ended task has held: room is made on its agent.
    pub(crate) fn give_back(&mut self, task: TaskRef<'_>) {
        let less = |used: &Resources| used.minus(task.resources());
        self.charge(task.seat(), less);
        let room_version = self.next_room_version();
        if let Some(agent) = self.account(&task.object().namespace, task.agent(), less) {
            agent.room_version = room_version;
            agent.let_go(task);
        }
    }

    /// Remembers why an agent refused a task, so that the next one gets other ports or goes
    /// elsewhere.
    pub(crate) fn note_refusal(&mut self, task: TaskRef<'_>, exit: &Exit, now: ClusterTime) {
        let Some(agent) = self.records.agents.get_mut(&task.agent()) else {
            return;
        };
        let agent = Arc::make_mut(agent);
        if task.is_machine_unfit() {
            agent.unfit_until = now.after(BELIEVED);
        } else {
            note_taken(agent, &exit.taken_ports, now);
        }
    }

    /// Changes what a namespace holds on an agent; gives the record of that agent.
    pub(super) fn account(
        &mut self,
        namespace: &Namespace,
        agent: AgentId,
        change: impl Fn(&Resources) -> Resources,
    ) -> Option<&mut Agent> {
        let namespaces = &mut self.records.namespaces;
        if let Some(record) = namespaces.get_mut(namespace) {
            record.used = change(&record.used);
        } else {
            let record = NamespaceRecord {
                used: change(&Resources::default()),
                ..NamespaceRecord::default()
            };
            namespaces.insert(namespace.clone(), record);
        }
        self.spaces.account(namespace, &change);
        let agent = Arc::make_mut(self.records.agents.get_mut(&agent)?);
        agent.account(namespace, change);
        Some(agent)
    }

    fn charge(&mut self, seat: &SeatId, change: impl Fn(&Resources) -> Resources) {
        if let Some(seat) = self.records.seats.get_mut(seat) {
            let seat = Arc::make_mut(seat);
            seat.used = change(&seat.used);
        }
    }

    /// Gives the tasks of a workload to another seat, with what they hold.
    pub(crate) fn hand_over(&mut self, workload: WorkloadId, to: &SeatId) {
        let others = self.tasks_of(workload).filter(|task| task.seat() != to);
        let drafts: Vec<Draft> = others.map(TaskRef::draft).collect();
        for mut draft in drafts {
            let task = draft.as_ref();
            let (shape, resources) = (Arc::clone(task.shape()), task.resources().clone());
            let gone = Farewell::Task(task.id(), task.agent());
            if !task.state().is_terminal() {
                self.charge(&shape.seat, |used| used.minus(&resources));
                self.charge(to, |used| used.plus(&resources));
            }
            self.bid_farewell(Arc::clone(&shape.seat), Farewell::Workload(workload));
            self.bid_farewell(Arc::clone(&shape.seat), gone);
            self.hand_over_talk(task.id(), &shape.seat, to);
            draft.set_shape(self.share_shape(Shape {
                seat: Arc::new(to.clone()),
                ..Shape::clone(&shape)
            }));
            self.put_task(draft);
        }
    }

    /// The next version of the room on agents, for one that has new room or a new description.
    pub(crate) fn next_room_version(&mut self) -> u64 {
        self.records.room_version += 1;
        self.records.room_version
    }
}

impl Agent {
    /// Gives a task its ports and devices.
    pub(crate) fn hold(&mut self, task: TaskRef<'_>, devices: Option<Arc<Vec<HeldDevice>>>) {
        for port in task.port_numbers() {
            self.used_ports.insert(*port, task.id());
            self.used_in_range += in_range(self, *port);
        }
        if let Some(devices) = devices {
            self.used_devices.insert(task.id(), devices);
        }
    }

    /// Takes back the ports and devices of a task.
    pub(crate) fn let_go(&mut self, task: TaskRef<'_>) {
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
