//! Tracks the slots of a per-agent workload that need no pass. Otherwise each step of a rollout
//! would check every agent.
//!
//! *Guarantees*: it is a cache, so a pass over all slots requests the same operations. *Assumes*:
//! the kernel delivers the workload's row again when its eligible agents change.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::cluster::Cluster;
use crate::map::Map;
use crate::slots::Rolling;
use crate::starts::Start;

/// The results of earlier passes. An open slot that is in neither set has one available task.
#[derive(Debug)]
pub(crate) struct SettledSlots {
    /// The inputs of those passes.
    pub(crate) wanted: Rc<[(Start, bool)]>,
    pub(crate) terms: (u64, Rolling),
    /// How many of the wanted slots are open.
    pub(crate) open: usize,
    /// Slots with one working task that waits to be replaced.
    pub(crate) queued: BTreeSet<u32>,
    /// Slots that have changed or are changing.
    pub(crate) busy: BTreeSet<u32>,
}

impl SettledSlots {
    /// Takes the slots to check, including `queued` of the queued ones. Returns `None` if a pass
    /// over all slots is cheaper.
    pub(crate) fn take_due(&mut self, queued: usize) -> Option<BTreeSet<u32>> {
        if self.busy.len() + queued.min(self.queued.len()) > self.wanted.len() / 4 {
            return None;
        }
        let mut due = std::mem::take(&mut self.busy);
        for slot in &due {
            self.queued.remove(slot);
        }
        due.extend(std::iter::from_fn(|| self.queued.pop_first()).take(queued));
        Some(due)
    }
}

/// Applies a turn's changes to the caches of all workloads.
pub(crate) fn follow(settled: &mut Map<u64, SettledSlots>, cluster: &Cluster) {
    let changes = cluster.changes();
    if settled.is_empty() || !changes.agents.is_empty() {
        *settled = Map::default();
        return;
    }
    for id in &changes.rows {
        settled.remove(*id);
    }
    for (id, slot) in &changes.slots {
        if let Some(settled) = settled.get_mut(*id) {
            settled.busy.insert(*slot);
        }
    }
}

#[cfg(test)]
#[path = "settled_slots_tests.rs"]
mod tests;
