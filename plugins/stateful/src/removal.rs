//! A Stateful whose manifest is removed: its members end one at a time.
//!
//! *Guarantees*: it goes on without the specification, and on a full state. The ledger stays until
//! the last task has ended, for a manifest that comes back.

use std::rc::Rc;

use kelson_sdk::{KillReason, Task, Work};

use crate::ledger::{LEDGER, Ledger, Member};
use crate::rows::has_fence_closed;
use crate::volume_notes;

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
    volume_notes::discard_stale(work, &ledger);
    let tasks = Rc::clone(&work.tasks);
    let there = tasks.iter().filter(|task| !task.state.is_terminal());
    let (fenced, mut others): (Vec<&Task>, Vec<&Task>) =
        there.partition(|task| is_fenced_off(&ledger, task, work));
    let next = ledger.first_to_go(others.iter().map(|task| task.slot));
    others.retain(|task| Some(task.slot) == next);
    for task in fenced.iter().chain(&others).filter(|task| task.is_live()) {
        work.kill(task.id, KillReason::Removed);
    }
}

fn is_fenced_off(ledger: &Ledger, task: &Task, work: &mut Work<'_, '_>) -> bool {
    let member = ledger.members.get(&task.slot);
    let mut all = member.into_iter().flat_map(Member::launched);
    let source = (task.generation, task.template);
    let own = all.find(|it| (it.version.generation, it.template) == source);
    own.is_some_and(|it| has_fence_closed(it, task, work))
}
