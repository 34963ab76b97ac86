//! Blue-green steps: which generations are on standby.
//!
//! During such a step, the serving tasks and those on standby are planned apart, so each side
//! replaces, moves and scales its own. *Guarantees*: a version that is rolled back or superseded
//! before its promotion never gets traffic.

use std::collections::BTreeSet;

use kelson_sdk::{KillReason, Task, Work};

use crate::view::TargetVersion;

/// The key under which the kernel reads the generations that get no traffic.
const STANDBY: &str = "kelson.standby";

/// Updates and publishes the generations on standby. Without a hold, it stops those that were not
/// promoted.
pub(crate) fn update_standby(
    work: &mut Work<'_, '_>,
    standby: &mut BTreeSet<u64>,
    instances: &[&Task],
    is_held: bool,
) {
    if standby.is_empty() && !is_held {
        return;
    }
    let want = TargetVersion::for_workload(&work.row);
    let mut next = BTreeSet::from_iter(is_held.then_some(want.generation));
    if is_held {
        // The version may have started under an earlier generation, before the hold.
        let new = instances
            .iter()
            .filter(|it| it.template_id == want.template_id && it.is_live());
        next.extend(new.map(|it| it.generation));
    }
    for task in instances
        .iter()
        .filter(|it| standby.contains(&it.generation))
    {
        let is_abandoned = task.template_id != want.template_id && task.is_live();
        if is_held || is_abandoned {
            next.insert(task.generation);
        }
        if is_abandoned {
            work.kill(task.id, KillReason::Replaced);
        }
    }
    if next.is_empty() {
        work.turn.discard(work.row.id, STANDBY);
    } else if next != *standby {
        work.keep(STANDBY, &next);
    }
    *standby = next;
}
