//! Which slots the tasks of a Service have that are no instances.
//!
//! The kernel counts attempts, keeps ended tasks and names tasks by their slots, so each has one of
//! its own: the first sidecar of `web.2` is `web.100002`, the second `web.200002`; gates begin at
//! `web.900000`, and one-off commands at `web.910000`.

use kelson_sdk::Task;

/// How far a sidecar's slot is from that of the task before it in its group.
const LANE: u32 = 100_000;
/// The most sidecars of an instance.
pub(crate) const SIDECARS: u32 = 8;
/// The slot of the first action as a gate.
pub(crate) const GATES: u32 = 900_000;
/// The first slot of one-off commands.
pub(crate) const RUNS: u32 = 910_000;

/// The slot of a member of an instance's group: 0 is the main task, 1 the first sidecar.
pub(crate) fn of_member(instance: u32, member: u32) -> u32 {
    member.saturating_mul(LANE).saturating_add(instance)
}

/// The instance whose group has a slot, where one has.
pub(crate) fn instance_of(slot: u32) -> Option<u32> {
    (slot < GATES).then_some(slot % LANE)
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
        let (mains, rest) = split(tasks, LANE);
        let (sidecars, rest) = split(rest, GATES);
        let (gates, runs) = split(rest, RUNS);
        Self {
            mains,
            sidecars,
            gates,
            runs,
        }
    }
}

/// The tasks of one slot, by age.
pub(crate) fn in_slot<'a>(tasks: &'a [&'a Task], slot: u32) -> &'a [&'a Task] {
    let (_, rest) = split(tasks, slot);
    split(rest, slot.saturating_add(1)).0
}

/// The tasks below a slot, and the others.
fn split<'a>(tasks: &'a [&'a Task], slot: u32) -> (&'a [&'a Task], &'a [&'a Task]) {
    tasks.split_at(tasks.partition_point(|task| task.slot < slot))
}
