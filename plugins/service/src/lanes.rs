//! The slot ranges (*lanes*) of a Service's instances, sidecars, gates and one-off commands.
//!
//! The kernel counts attempts, retains terminated tasks and names tasks by slot, so each needs its
//! own. The first sidecar of `web.2` is `web.100002` and the second `web.200002`. Gates start at
//! `web.900000`, and one-off commands at `web.910000`.

use kelson_sdk::{Lane, Task};

/// Main tasks, by instance. One lane of the same size follows for each sidecar.
pub(crate) const INSTANCES: Lane = Lane::first(100_000);
/// Maximum number of sidecars per instance.
pub(crate) const SIDECARS: u32 = 8;
const ALL_SIDECARS: Lane = INSTANCES.nth(1).through(INSTANCES.nth(SIDECARS));
/// Gates, by action index.
pub(crate) const GATES: Lane = ALL_SIDECARS.then(10_000);
/// After how many one-off commands a slot is used again.
pub(crate) const RUN_SLOTS: u32 = 1000;
pub(crate) const RUNS: Lane = GATES.then(RUN_SLOTS);

/// The lanes of a group, that of its main task first.
pub(crate) fn members() -> impl Iterator<Item = Lane> {
    (0..=SIDECARS).map(|member| INSTANCES.nth(member))
}

/// A Service's tasks by purpose, each sorted by slot and then by age.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lanes<'a> {
    pub(crate) mains: &'a [&'a Task],
    pub(crate) sidecars: &'a [&'a Task],
    pub(crate) gates: &'a [&'a Task],
    pub(crate) runs: &'a [&'a Task],
}

impl<'a> Lanes<'a> {
    pub(crate) fn split(tasks: &'a [&'a Task]) -> Self {
        Self {
            mains: INSTANCES.tasks(tasks),
            sidecars: ALL_SIDECARS.tasks(tasks),
            gates: GATES.tasks(tasks),
            runs: RUNS.tasks(tasks),
        }
    }
}
