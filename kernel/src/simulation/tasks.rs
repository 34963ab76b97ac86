//! The tasks of an agent that pretends: they run at once, and end when asked or by the dice.
//!
//! *What must hold:* no task is started twice, none beside another one of its slot, and none where
//! it has no room; none that runs is forgotten or left out of a list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use kelson_proto::v1;
use kelson_proto::v1::TaskState;
use kelson_proto::v1::assignment::Order;
use kelson_proto::v1::kernel_message::Message as Down;

use super::keeper::FITTING;
use kelson_kernel_runtime::simulation::context::{self, one_of};

/// What all agents have done.
#[derive(Default)]
pub(super) struct Ledger {
    started: Mutex<BTreeSet<u64>>,
    /// The namespace and slot of each that runs.
    running: Mutex<BTreeMap<u64, (String, u32)>>,
}

impl Ledger {
    fn start(&self, task: u64, spec: &v1::TaskSpec) {
        context::count("started");
        let is_new = self.started.lock().unwrap().insert(task);
        assert!(is_new, "task {task} is started twice");
        let mut running = self.running.lock().unwrap();
        let slot = (spec.namespace.clone(), spec.slot);
        let other = running.iter().find(|(_, other)| **other == slot);
        assert_eq!(other, None, "task {task} is started beside it");
        running.insert(task, slot);
    }

    /// Those that run.
    pub(super) fn running(&self) -> Vec<u64> {
        self.running.lock().unwrap().keys().copied().collect()
    }
}

/// What one agent knows, whichever session it has.
#[derive(Default)]
pub(super) struct Tasks {
    states: BTreeMap<u64, TaskState>,
    /// Those whose newest state the kernel has not recorded, and whether this session has heard it.
    open: BTreeMap<u64, bool>,
    /// The list that is being told: from which index, and what was in it.
    list: Option<(u64, BTreeSet<u64>)>,
    /// Up to where it was told everything.
    pub(super) complete: u64,
}

fn sequence_of(state: TaskState) -> u64 {
    if state == TaskState::Running { 1 } else { 2 }
}

impl Tasks {
    /// A new session begins.
    pub(super) fn repeat(&mut self) {
        self.list = None;
        self.open.values_mut().for_each(|is_said| *is_said = false);
    }

    /// Takes what the kernel says; `None`: this member knows less than an earlier one.
    pub(super) fn take(&mut self, down: Down, ledger: &Ledger) -> Option<()> {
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
                        self.open.remove(&ack.task);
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
                    assert!(running.len() <= FITTING, "no room for {running:?}");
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
            ledger.running.lock().unwrap().remove(&task);
        }
        self.states.insert(task, state);
        self.open.insert(task, false);
    }

    fn forget(&mut self, task: u64) {
        let state = self.states.remove(&task);
        assert_ne!(state, Some(TaskState::Running), "task {task} is lost");
        self.open.remove(&task);
    }

    /// Lets one end by itself.
    pub(super) fn finish_one(&mut self, ledger: &Ledger) {
        if let Some(task) = one_of(&self.running()) {
            self.set(task, TaskState::Finished, ledger);
        }
    }

    /// What this session has not heard.
    pub(super) fn unsaid(&mut self) -> Option<v1::StatusUpdates> {
        let mut statuses = Vec::new();
        for (task, is_said) in &mut self.open {
            let state = self.states[task];
            if !std::mem::replace(is_said, true) {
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
