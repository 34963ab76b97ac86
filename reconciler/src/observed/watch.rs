//! One watch on the kernel and one mirror, for any number of loops.

use std::sync::Arc;

use futures_util::StreamExt as _;
use tokio::sync::watch;

use super::mirror::{MIRRORED, Mirror};
use crate::client::KernelPort;
use crate::sync::event_loop::now;

/// The kernel's rows as they come. A clone is told of the same ones, the newest first.
///
/// *Flow*: a task reads the watch and hands out a [`Mirror`] after each batch. Those share all rows
/// that have not changed between them. The task ends with the last clone.
///
/// *Guarantees*: a loop that is busy holds up nobody, and misses nothing but mirrors in between.
#[derive(Debug)]
pub(crate) struct Mirroring {
    mirrors: watch::Receiver<Mirror>,
    /// The newest watch that a loop has asked for.
    wanted: watch::Sender<u64>,
}

impl Mirroring {
    pub(crate) fn begin(port: Arc<dyn KernelPort>) -> Self {
        let (sender, mirrors) = watch::channel(Mirror::default());
        let (wanted, asked) = watch::channel(0);
        tokio::spawn(run_watch(port, sender, asked));
        Self { mirrors, wanted }
    }

    /// Waits for a mirror that this one has not given yet; `None`: none will come any more.
    pub(crate) async fn next(&mut self) -> Option<Mirror> {
        self.mirrors.changed().await.ok()?;
        Some(self.mirrors.borrow_and_update().clone())
    }

    /// Waits for a mirror that is the whole.
    pub(crate) async fn whole(&mut self) -> Option<Mirror> {
        let mirror = self.mirrors.wait_for(Mirror::is_current).await.ok()?;
        Some(mirror.clone())
    }

    /// Has the watch begun again, unless it has this number by now.
    pub(crate) fn begin_again(&self, watch: u64) {
        self.wanted.send_modify(|it| *it = watch.max(*it));
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.mirrors.has_changed().is_err()
    }
}

impl Clone for Mirroring {
    fn clone(&self) -> Self {
        let mut mirrors = self.mirrors.clone();
        mirrors.mark_changed();
        let wanted = self.wanted.clone();
        Self { mirrors, wanted }
    }
}

async fn run_watch(
    port: Arc<dyn KernelPort>,
    mirrors: watch::Sender<Mirror>,
    mut asked: watch::Receiver<u64>,
) {
    let mut mirror = Mirror::default();
    let mut rows = port.watch(&MIRRORED);
    loop {
        tokio::select! {
            batch = rows.next() => match batch {
                Some(batch) => drop(mirror.take_in(batch, now())),
                None => {
                    tracing::warn!("the watch on the kernel ended; restarting it");
                    rows = port.watch(&MIRRORED);
                }
            },
            is_read = asked.changed() => {
                if is_read.is_err() {
                    return;
                }
                if *asked.borrow_and_update() > mirror.watch() {
                    mirror.begin_again();
                    rows = port.watch(&MIRRORED);
                }
            }
        }
        mirrors.send_replace(mirror.clone());
    }
}
