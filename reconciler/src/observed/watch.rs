//! Shares one kernel watch and one mirror among all sync loops.

use std::sync::Arc;

use futures_util::StreamExt as _;
use tokio::sync::watch;

use super::mirror::{MIRRORED, Mirror};
use crate::client::KernelPort;

/// A subscription to mirror updates. A clone receives the same ones, starting with the newest.
///
/// *Flow*: a task reads the watch and publishes a [`Mirror`] after each batch. Successive mirrors
/// share their unchanged rows. The task stops when the last clone is dropped.
///
/// *Guarantees*: a busy loop blocks no other, and misses only intermediate mirrors.
#[derive(Debug)]
pub(crate) struct MirrorSubscription {
    mirrors: watch::Receiver<Mirror>,
    /// The highest watch generation that a loop has requested.
    requested_generation: watch::Sender<u64>,
}

impl MirrorSubscription {
    pub(crate) fn start(port: Arc<dyn KernelPort>) -> Self {
        let (sender, mirrors) = watch::channel(Mirror::default());
        let (requested_generation, restarts) = watch::channel(0);
        tokio::spawn(run_watch(port, sender, restarts));
        Self {
            mirrors,
            requested_generation,
        }
    }

    /// Waits for a mirror that this subscription has not seen. Returns `None` once the watch task
    /// has stopped.
    pub(crate) async fn next(&mut self) -> Option<Mirror> {
        self.mirrors.changed().await.ok()?;
        Some(self.mirrors.borrow_and_update().clone())
    }

    /// Waits for a complete mirror.
    pub(crate) async fn wait_current(&mut self) -> Option<Mirror> {
        let mirror = self.mirrors.wait_for(Mirror::is_current).await.ok()?;
        Some(mirror.clone())
    }

    /// Restarts the watch, unless it has already reached this generation.
    pub(crate) fn restart(&self, watch: u64) {
        self.requested_generation
            .send_modify(|it| *it = watch.max(*it));
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.mirrors.has_changed().is_err()
    }
}

impl Clone for MirrorSubscription {
    fn clone(&self) -> Self {
        let mut mirrors = self.mirrors.clone();
        mirrors.mark_changed();
        let requested_generation = self.requested_generation.clone();
        Self {
            mirrors,
            requested_generation,
        }
    }
}

async fn run_watch(
    port: Arc<dyn KernelPort>,
    mirrors: watch::Sender<Mirror>,
    mut restarts: watch::Receiver<u64>,
) {
    let mut mirror = Mirror::default();
    let mut rows = port.watch(&MIRRORED);
    loop {
        tokio::select! {
            batch = rows.next() => match batch {
                Some(batch) => drop(mirror.apply_batch(batch, port.now())),
                None => {
                    tracing::warn!("the watch on the kernel ended; restarting it");
                    rows = port.watch(&MIRRORED);
                }
            },
            is_read = restarts.changed() => {
                if is_read.is_err() {
                    return;
                }
                if *restarts.borrow_and_update() > mirror.watch_generation() {
                    mirror.restart();
                    rows = port.watch(&MIRRORED);
                }
            }
        }
        mirrors.send_replace(mirror.clone());
    }
}
