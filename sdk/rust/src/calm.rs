//! Which slots of a workload with a task on each agent need no look. Without that, a rollout agent
//! by agent would look at all agents for each.
//!
//! *Guarantees*: it is a cache, and a look at all slots asks for the same. *Assumes*: the row of
//! the workload comes again when other agents suit it, as the treaty says.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::cluster::Cluster;
use crate::map::Map;
use crate::slots::Rolling;
use crate::starts::Start;

/// What earlier looks have found. An open slot that is in neither set has one task, which has
/// proved itself.
#[derive(Debug)]
pub(crate) struct Calm {
    /// What they went by.
    pub(crate) wanted: Rc<[(Start, bool)]>,
    pub(crate) terms: (u64, Rolling),
    /// How many of the wanted slots are open.
    pub(crate) open: usize,
    /// Slots with one task, which works and waits to be replaced.
    pub(crate) queued: BTreeSet<u32>,
    /// Slots in which something goes on, or has changed.
    pub(crate) busy: BTreeSet<u32>,
}

impl Calm {
    /// Takes out the slots to look at, with so many of the queued ones. Nothing: they are so many
    /// that a look at all costs less.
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

/// Tells those of all workloads what has changed in a turn.
pub(crate) fn follow(calms: &mut Map<u64, Calm>, cluster: &Cluster) {
    let changes = cluster.changes();
    if calms.is_empty() || !changes.agents.is_empty() {
        *calms = Map::default();
        return;
    }
    for id in &changes.rows {
        calms.remove(*id);
    }
    for (id, slot) in &changes.slots {
        if let Some(calm) = calms.get_mut(*id) {
            calm.busy.insert(*slot);
        }
    }
}

#[cfg(test)]
#[path = "calm_tests.rs"]
mod tests;
