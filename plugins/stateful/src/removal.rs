//! A Stateful whose manifest is removed: its members end one at a time.
//!
//! *Guarantees*: it goes on without the specification, and on a full state. The ledger stays until
//! the last task has ended, for a manifest that comes back.

use std::rc::Rc;

use kelson_sdk::{KillReason, Work};

use crate::ledger::{LEDGER, Ledger};

pub(crate) fn tend(work: &mut Work<'_, '_>) {
    // One that cannot be read only leaves unknown who the primaries are.
    let mut ledger: Ledger = work.kept(LEDGER).ok().flatten().unwrap_or_default();
    // Nobody watches any more for how long the primary works without them.
    if ledger.members.values().any(|it| it.is_in_sync) {
        for member in ledger.members.values_mut() {
            member.is_in_sync = false;
        }
        work.keep(LEDGER, &ledger);
    }
    let tasks = Rc::clone(&work.tasks);
    let there = tasks.iter().filter(|task| !task.state.is_terminal());
    let next = ledger.first_to_go(there.clone().map(|task| task.slot));
    for task in there.filter(|task| Some(task.slot) == next && task.is_live()) {
        work.kill(task.id, KillReason::Removed);
    }
}
