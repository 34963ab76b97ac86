//! Groups a workload's tasks by slot.
//!
//! `desired_slots.rs` decides which slots exist. A replacement, of a new version or on another
//! agent, takes its predecessor's slot, so two tasks share one during a surge. Nothing else is
//! stored about a slot, so nothing can become inconsistent.

use kelson_sdk::{Task, TaskState};

use crate::view::View;

/// The tasks of one slot. It allocates nothing, because a Service may have thousands.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Slot<'a> {
    pub(crate) number: u32,
    /// All its tasks, in the order of their age.
    pub(crate) tasks: &'a [&'a Task],
    /// Whether a stopping task is up to date or holds the slot's volumes.
    pub(crate) is_fresh_ending: bool,
    /// The newest terminated task with the target template.
    pub(crate) last_try: Option<&'a Task>,
    /// When anything last happened here, in cluster time.
    pub(crate) moved_at: u64,
}

impl<'a> Slot<'a> {
    pub(crate) fn new(view: &View<'_>, number: u32, tasks: &'a [&'a Task]) -> Self {
        let mut slot = Self {
            number,
            tasks,
            ..Self::default()
        };
        for task in tasks {
            slot.moved_at = slot.moved_at.max(task.state_since);
            if view.scale_up.is_some_and(|it| it.supersedes(task)) {
                continue;
            }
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

    /// The tasks that are live and have no stop order.
    pub(crate) fn live(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        self.tasks.iter().copied().filter(|task| task.is_live())
    }

    /// The terminated tasks.
    pub(crate) fn terminated(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        let tasks = self.tasks.iter().copied();
        tasks.filter(|task| task.state.is_terminal())
    }

    /// The terminated tasks to forget: all except the slot's newest task and its newest failure.
    pub(crate) fn forgettable(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        let youngest = self.tasks.last().map_or(0, |task| task.id);
        let is_informative =
            |task: &&Task| task.state != TaskState::Killed || task.is_ended_by_hand;
        let informative = self
            .terminated()
            .filter(is_informative)
            .last()
            .map(|task| task.id);
        self.terminated()
            .filter(move |task| task.id != youngest && Some(task.id) != informative)
    }
}
