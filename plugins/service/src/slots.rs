//! The tasks of a workload, sorted into its slots.
//!
//! A slot is a place for one task; `roster.rs` says which. A task that takes over, of a new version
//! or on another agent, takes the slot of the task that it replaces, so two share a slot while a
//! surge lasts; nothing else about a slot is remembered, and so nothing can get out of step.

use kelson_sdk::{Task, TaskState};

use crate::view::View;

/// What one slot holds. Nothing here is allocated: a Service may have thousands.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Slot<'a> {
    pub(crate) number: u32,
    /// All its tasks, in the order of their age.
    pub(crate) tasks: &'a [&'a Task],
    /// A task was asked to end, and has not ended yet, that is as it should be or has the slot's
    /// volumes.
    pub(crate) is_fresh_ending: bool,
    /// The youngest ended task with the wanted template.
    pub(crate) last_try: Option<&'a Task>,
    /// When anything last happened here, in cluster time.
    pub(crate) moved_at: u64,
}

impl<'a> Slot<'a> {
    pub(crate) fn of(view: &View<'_>, number: u32, tasks: &'a [&'a Task]) -> Self {
        let mut slot = Self {
            number,
            tasks,
            ..Self::default()
        };
        for task in tasks {
            slot.moved_at = slot.moved_at.max(task.state_since);
            if task.state.is_terminal() {
                if task.template_id == view.template_of(task.slot) {
                    slot.last_try = Some(task);
                }
            } else if !task.is_live() && (view.spec.template.has_volumes || !view.is_stale(task)) {
                slot.is_fresh_ending = true;
            }
        }
        slot
    }

    /// There, and not asked to end.
    pub(crate) fn live(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        self.tasks.iter().copied().filter(|task| task.is_live())
    }

    /// Ended.
    pub(crate) fn ended(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        let tasks = self.tasks.iter().copied();
        tasks.filter(|task| task.state.is_terminal())
    }

    /// Ended tasks that no one needs to see any more: all but the youngest task of the slot and the
    /// youngest that failed.
    pub(crate) fn forgettable(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        let youngest = self.tasks.last().map_or(0, |task| task.id);
        let tells = |task: &&Task| task.state != TaskState::Killed || task.is_ended_by_hand;
        let telling = self.ended().filter(tells).last().map(|task| task.id);
        self.ended()
            .filter(move |task| task.id != youngest && Some(task.id) != telling)
    }
}
