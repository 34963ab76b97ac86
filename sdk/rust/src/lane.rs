//! Divides a workload's slots among several types of tasks.

use crate::rows::Task;

/// A range of a workload's slots for one type of task, indexed from 0.
///
/// Running tasks keep their slots, so a later version of a scheduler may only append lanes.
///
/// ```
/// use kelson_sdk::Lane;
///
/// const MASTERS: Lane = Lane::first(10);
/// const WORKERS: Lane = MASTERS.then(1000);
///
/// let slot = WORKERS.slot(2);
/// assert_eq!((MASTERS.index_of(slot), WORKERS.index_of(slot)), (None, Some(2)));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lane {
    start: u32,
    slots: u32,
}

impl Lane {
    /// The first `slots` slots.
    pub const fn first(slots: u32) -> Self {
        Self { start: 0, slots }
    }

    /// The `slots` slots after this lane.
    #[must_use]
    pub const fn then(self, slots: u32) -> Self {
        Self {
            start: self.slot(self.slots),
            slots,
        }
    }

    /// A lane in a sequence of lanes of this length, in which this one is number 0.
    #[must_use]
    pub const fn nth(self, number: u32) -> Self {
        Self {
            start: self.slot(self.slots.saturating_mul(number)),
            ..self
        }
    }

    /// This lane, a later one, and all between them.
    #[must_use]
    pub const fn through(self, last: Self) -> Self {
        Self {
            slots: last.slot(last.slots).saturating_sub(self.start),
            ..self
        }
    }

    /// The slot with this index, which must be less than the lane's length.
    pub const fn slot(self, index: u32) -> u32 {
        self.start.saturating_add(index)
    }

    /// The index of a slot, if it is in this lane.
    pub fn index_of(self, slot: u32) -> Option<u32> {
        slot.checked_sub(self.start).filter(|it| *it < self.slots)
    }

    /// Selects its tasks from a list that is ordered by slot, such as
    /// [`Work::tasks`](crate::Work::tasks).
    pub fn tasks<'s, 't>(self, tasks: &'s [&'t Task]) -> &'s [&'t Task] {
        let place = |index| tasks.partition_point(|task| task.slot < self.slot(index));
        tasks.get(place(0)..place(self.slots)).unwrap_or_default()
    }

    /// Selects the tasks with this index, oldest first.
    pub fn tasks_at<'s, 't>(self, index: u32, tasks: &'s [&'t Task]) -> &'s [&'t Task] {
        let start = self.slot(index);
        Self { start, slots: 1 }.tasks(tasks)
    }
}
