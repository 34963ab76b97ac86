//! The tasks of a simulated agent. They start immediately, and exit on request or at random.
//!
//! *Invariants:* no task starts twice, in an occupied slot or without capacity. No running task is
//! forgotten or missing from a list.

use std::collections::{BTreeMap, BTreeSet};

use kelson_proto::v1;
use kelson_proto::v1::TaskState;
use kelson_proto::v1::assignment::Order;
use kelson_proto::v1::kernel_message::Message as Down;
use parking_lot::Mutex;

use super::scheduler::TASKS_PER_AGENT;
use kelson_kernel_runtime::simulation::context::{self, one_of};

/// The tasks started by all agents.
#[derive(Default)]
pub(super) struct Ledger {
    started: Mutex<BTreeSet<u64>>,
    /// The namespace and slot of each that runs.
    running: Mutex<BTreeMap<u64, (String, u32)>>,
}

impl Ledger {
    fn start(&self, task: u64, spec: &v1::TaskSpec) {
        context::count("started");
        let is_new = self.started.lock().insert(task);
        assert!(is_new, "task {task} is started twice");
        let mut running = self.running.lock();
        let slot = (spec.namespace.clone(), spec.slot);
        let other = running.iter().find(|(_, other)| **other == slot);
        assert_eq!(other, None, "task {task} is started beside it");
        running.insert(task, slot);
    }

    /// The running tasks.
    pub(super) fn running(&self) -> Vec<u64> {
        self.running.lock().keys().copied().collect()
    }
}

/// One agent's task state, which outlives sessions.
#[derive(Default)]
pub(super) struct Tasks {
    states: BTreeMap<u64, TaskState>,
    /// Tasks with an unacknowledged status, and whether it was sent in this session.
    unacked: BTreeMap<u64, bool>,
    /// The index and tasks of the list being received.
    list: Option<(u64, BTreeSet<u64>)>,
    /// The index up to which all assignments were received.
    pub(super) complete: u64,
}

fn sequence_of(state: TaskState) -> u64 {
    if state == TaskState::Running { 1 } else { 2 }
}

impl Tasks {
    /// A new session begins.
    pub(super) fn reset_session(&mut self) {
        self.list = None;
        self.unacked
            .values_mut()
            .for_each(|is_sent| *is_sent = false);
    }

    /// Handles a kernel message. Returns `None` if this member is behind an earlier one.
    pub(super) fn handle(&mut self, down: Down, ledger: &Ledger) -> Option<()> {
        match down {
            Down::ListBegin(begin) if begin.index < self.complete => return None,
            Down::ListBegin(begin) => self.list = Some((begin.index, BTreeSet::new())),
            Down::Assignments(assignments) => self.assign(assignments, ledger),
            Down::ListEnd(_) => {
                let (index, listed) = self.list.take().unwrap();
                self.complete = index;
                let known: BTreeSet<u64> = self.states.keys().copied().collect();
                known.difference(&listed).for_each(|id| self.forget(*id));
            }
            Down::Acks(acks) => {
                for ack in acks.acks {
                    let state = self.states.get(&ack.task);
                    if state.is_some_and(|state| sequence_of(*state) == ack.sequence) {
                        self.unacked.remove(&ack.task);
                    }
                }
            }
            _ => {}
        }
        Some(())
    }

    fn assign(&mut self, assignments: v1::Assignments, ledger: &Ledger) {
        self.complete = self.complete.max(assignments.complete);
        if let Some((_, listed)) = &mut self.list {
            listed.extend(&assignments.unchanged);
            listed.extend(assignments.tasks.iter().map(|one| one.task));
        }
        for v1::Assignment { task, order, .. } in assignments.tasks {
            match (order, self.states.get(&task)) {
                (Some(Order::Run(spec)), None) => {
                    ledger.start(task, &spec);
                    self.set(task, TaskState::Running, ledger);
                    let running = self.running();
                    assert!(running.len() <= TASKS_PER_AGENT, "no room for {running:?}");
                }
                (Some(Order::Stop(_)), None | Some(TaskState::Running)) => {
                    self.set(task, TaskState::Killed, ledger);
                }
                (Some(Order::Forget(_)), _) => self.forget(task),
                _ => {}
            }
        }
    }

    fn running(&self) -> Vec<u64> {
        let states = self.states.iter();
        let running = states.filter(|(_, state)| **state == TaskState::Running);
        running.map(|(task, _)| *task).collect()
    }

    fn set(&mut self, task: u64, state: TaskState, ledger: &Ledger) {
        if state != TaskState::Running {
            ledger.running.lock().remove(&task);
        }
        self.states.insert(task, state);
        self.unacked.insert(task, false);
    }

    fn forget(&mut self, task: u64) {
        let state = self.states.remove(&task);
        assert_ne!(state, Some(TaskState::Running), "task {task} is lost");
        self.unacked.remove(&task);
    }

    /// Lets a random task finish.
    pub(super) fn finish_one(&mut self, ledger: &Ledger) {
        if let Some(task) = one_of(&self.running()) {
            self.set(task, TaskState::Finished, ledger);
        }
    }

    /// The statuses that have not been sent in this session.
    pub(super) fn take_unsent(&mut self) -> Option<v1::StatusUpdates> {
        let mut statuses = Vec::new();
        for (task, is_sent) in &mut self.unacked {
            let state = self.states[task];
            if !std::mem::replace(is_sent, true) {
                statuses.push(v1::TaskStatus {
                    task: *task,
                    sequence: sequence_of(state),
                    state: state.into(),
                    exit: (state != TaskState::Running).then(v1::Exit::default),
                    ..v1::TaskStatus::default()
                });
            }
        }
        (!statuses.is_empty()).then_some(v1::StatusUpdates { statuses })
    }
}
