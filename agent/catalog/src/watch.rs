//! The feed of changed names.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::discovery::ScopedName;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::policy::PolicyKey;

/// The names whose values were added, replaced or removed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changed {
    /// Services, also for a change of their endpoints or subsets.
    pub services: BTreeSet<ScopedName>,
    /// Routes.
    pub routes: BTreeSet<ScopedName>,
    /// Whether the range of virtual IPs changed.
    pub range: bool,
    /// Whether a node or the settings of the task network changed.
    pub network: bool,
    /// The records of network policy.
    pub policy: BTreeSet<PolicyKey>,
}

impl Changed {
    /// Returns whether nothing changed.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
            && self.routes.is_empty()
            && !self.range
            && !self.network
            && self.policy.is_empty()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Feed {
    pending: Mutex<Changed>,
    wake: Notify,
}

impl Feed {
    pub(crate) fn push(&self, changed: &Changed) {
        let mut pending = self.pending.lock();
        pending.services.extend(changed.services.iter().cloned());
        pending.routes.extend(changed.routes.iter().cloned());
        pending.range |= changed.range;
        pending.network |= changed.network;
        pending.policy.extend(changed.policy.iter().cloned());
        self.wake.notify_one();
    }
}

/// Reports the changes of a catalog. They coalesce, so a slow reader holds each name once.
#[derive(Debug)]
pub struct Watch(pub(crate) Arc<Feed>);

impl Watch {
    /// Waits for changes. Cancelling loses none.
    pub async fn next(&mut self) -> Changed {
        loop {
            let changed = self.take();
            if !changed.is_empty() {
                return changed;
            }
            self.0.wake.notified().await;
        }
    }

    /// Returns the changes so far, without waiting.
    pub fn take(&mut self) -> Changed {
        std::mem::take(&mut self.0.pending.lock())
    }
}
