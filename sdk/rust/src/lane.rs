//! Slots for tasks of several sorts.

use crate::rows::Task;

/// A stretch of a workload's slots, for tasks of one sort, which are numbered from 0 within it.
///
/// Running tasks have their slots, so a later version of a scheduler adds lanes at the end only.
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
    /// So many slots, from 0 on.
    pub const fn first(slots: u32) -> Self {
        Self { start: 0, slots }
    }

    /// So many slots behind this lane.
    #[must_use]
    pub const fn then(self, slots: u32) -> Self {
        Self {
            start: self.slot(self.slots),
            slots,
        }
    }

    /// One of a row of lanes that are as long as this one, which is number 0.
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

    /// The slot of the task with this number, which is to be less than the lane is long.
    pub const fn slot(self, index: u32) -> u32 {
        self.start.saturating_add(index)
    }

    /// The number of a slot in this lane, where it is in it.
    pub fn index_of(self, slot: u32) -> Option<u32> {
        slot.checked_sub(self.start).filter(|it| *it < self.slots)
    }

    /// Its tasks among these, which come by slot, as [`Work::tasks`](crate::Work::tasks) do.
    pub fn tasks<'s, 't>(self, tasks: &'s [&'t Task]) -> &'s [&'t Task] {
        let place = |index| tasks.partition_point(|task| task.slot < self.slot(index));
        tasks.get(place(0)..place(self.slots)).unwrap_or_default()
    }

    /// Those of them that have this number, by age.
    pub fn tasks_at<'s, 't>(self, index: u32, tasks: &'s [&'t Task]) -> &'s [&'t Task] {
        let start = self.slot(index);
        Self { start, slots: 1 }.tasks(tasks)
    }
}
