//! Stops the members of a deleted Stateful one at a time.
//!
//! *Guarantees*: it works without the specification and when the seat's storage is full. The ledger
//! remains until the last task exits, in case the manifest returns.

use std::rc::Rc;

use kelson_sdk::{KillReason, Task, Work};

use crate::ledger::{LEDGER, Ledger, Member};
use crate::observe::fence_has_elapsed;
use crate::volume_notes;

pub(crate) fn reconcile(work: &mut Work<'_, '_>) {
    // An unreadable ledger only means that the primaries are unknown.
    let mut ledger: Ledger = work.kept(LEDGER).ok().flatten().unwrap_or_default();
    // Follower lag is no longer tracked, so none can count as in sync.
    if ledger.members.values().any(|it| it.is_in_sync) {
        for member in ledger.members.values_mut() {
            member.is_in_sync = false;
        }
        work.keep(LEDGER, &ledger);
    }
    volume_notes::discard_stale(work, &ledger);
    let tasks = Rc::clone(&work.tasks);
    let live = tasks.iter().filter(|task| !task.state.is_terminal());
    let (fenced, mut others): (Vec<&Task>, Vec<&Task>) =
        live.partition(|task| is_fenced(&ledger, task, work));
    let next = ledger.next_to_remove(others.iter().map(|task| task.slot));
    others.retain(|task| Some(task.slot) == next);
    for task in fenced.iter().chain(&others).filter(|task| task.is_live()) {
        work.kill(task.id, KillReason::Removed);
    }
}

fn is_fenced(ledger: &Ledger, task: &Task, work: &mut Work<'_, '_>) -> bool {
    let member = ledger.members.get(&task.slot);
    let mut all = member.into_iter().flat_map(Member::launched);
    let source = (task.generation, task.template);
    let own = all.find(|it| (it.version.generation, it.template) == source);
    own.is_some_and(|it| fence_has_elapsed(it, task, work))
}
