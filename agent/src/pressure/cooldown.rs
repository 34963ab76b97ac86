//! Keeps the successor of an evicted task off the node for a while.
//!
//! The kernel does that for most tasks, but lets a Daemon start on a node under pressure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kelson_agent_core::TaskOrder;
use parking_lot::{Mutex, MutexGuard};

/// How long this lasts, and the node's condition too.
pub(super) const COOLDOWN: Duration = Duration::from_secs(30);

/// The recent evictions, by slot.
#[derive(Debug, Default)]
pub(crate) struct Cooldowns(Mutex<BTreeMap<String, Instant>>);

impl Cooldowns {
    fn current(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        let mut all = self.0.lock();
        all.retain(|_, since| since.elapsed() < COOLDOWN);
        all
    }

    /// A task with volumes is exempt: its data would be unavailable meanwhile.
    pub(super) fn begin(&self, order: &TaskOrder) {
        if order.volumes.is_empty() {
            self.current().insert(slot(order), Instant::now());
        }
    }

    /// Fails with a message for the task's status.
    pub(crate) fn check(&self, order: &TaskOrder) -> Result<(), String> {
        match self.current().contains_key(&slot(order)) {
            true => Err(format!(
                "this node evicted its predecessor less than {COOLDOWN:?} ago"
            )),
            false => Ok(()),
        }
    }
}

fn slot(order: &TaskOrder) -> String {
    format!("{} {} {}", order.namespace, order.kind, order.name)
}
