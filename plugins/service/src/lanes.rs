//! Which slots the tasks of a Service have that are no instances.
//!
//! The kernel counts attempts, keeps ended tasks and names tasks by their slots, so each has one of
//! its own: the first sidecar of `web.2` is `web.100002`, the second `web.200002`; gates begin at
//! `web.900000`, and one-off commands at `web.910000`.

use kelson_sdk::{Lane, Task};

/// Main tasks, by instance. Each sidecar has a lane like it, the first the next one.
pub(crate) const INSTANCES: Lane = Lane::first(100_000);
/// The most sidecars of an instance.
pub(crate) const SIDECARS: u32 = 8;
const BESIDE: Lane = INSTANCES.nth(1).through(INSTANCES.nth(SIDECARS));
/// Gates, by the places of their actions.
pub(crate) const GATES: Lane = BESIDE.then(10_000);
/// After how many one-off commands a slot is used again.
pub(crate) const RUN_SLOTS: u32 = 1000;
pub(crate) const RUNS: Lane = GATES.then(RUN_SLOTS);

/// The lanes of a group, that of its main task first.
pub(crate) fn members() -> impl Iterator<Item = Lane> {
    (0..=SIDECARS).map(|member| INSTANCES.nth(member))
}

/// The tasks of a Service by what they are for, each by slot and then by age.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lanes<'a> {
    pub(crate) mains: &'a [&'a Task],
    pub(crate) sidecars: &'a [&'a Task],
    pub(crate) gates: &'a [&'a Task],
    pub(crate) runs: &'a [&'a Task],
}

impl<'a> Lanes<'a> {
    pub(crate) fn of(tasks: &'a [&'a Task]) -> Self {
        Self {
            mains: INSTANCES.tasks(tasks),
            sidecars: BESIDE.tasks(tasks),
            gates: GATES.tasks(tasks),
            runs: RUNS.tasks(tasks),
        }
    }
}
