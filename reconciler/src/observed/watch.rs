//! Shares one kernel watch and one mirror among all sync loops.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures_util::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::mirror::{MIRRORED, Mirror, Wakeups};
use crate::client::KernelPort;

/// The changes that wake the loop of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interest {
    /// Those of its own rows, and of what it may do.
    Own,
    /// Also those of objects that belong to no instance.
    Common,
    /// Every batch.
    All,
}

/// The loops of instances, which are woken selectively.
#[derive(Debug)]
struct Sleepers {
    by_source: Mutex<BTreeMap<String, Weak<Notify>>>,
    common: watch::Sender<()>,
}

impl Sleepers {
    fn wake(&self, wakeups: &Wakeups) {
        let by_source = self.by_source.lock();
        let wake = |it: &Weak<Notify>| it.upgrade().iter().for_each(|it| it.notify_one());
        match wakeups.all {
            true => by_source.values().for_each(wake),
            false => (wakeups.named.iter().filter_map(|it| by_source.get(it))).for_each(wake),
        }
        if wakeups.common {
            self.common.send_replace(());
        }
    }
}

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
    sleepers: Arc<Sleepers>,
    /// Set for the loop of an instance, and not for its clones.
    instance: Option<(String, Arc<Notify>, watch::Receiver<()>)>,
}

impl MirrorSubscription {
    pub(crate) fn start(port: Arc<dyn KernelPort>) -> Self {
        let (sender, mirrors) = watch::channel(Mirror::default());
        let (requested_generation, restarts) = watch::channel(0);
        let sleepers = Arc::new(Sleepers {
            by_source: Mutex::default(),
            common: watch::Sender::new(()),
        });
        tokio::spawn(run_watch(port, sender, restarts, Arc::clone(&sleepers)));
        Self {
            mirrors,
            requested_generation,
            sleepers,
            instance: None,
        }
    }

    /// Limits the subscription to the view and the changes of an instance.
    pub(crate) fn narrow_to(&mut self, source: &str) {
        let own = Arc::new(Notify::new());
        own.notify_one();
        let mut by_source = self.sleepers.by_source.lock();
        // Sweeping only at each doubling keeps the start of a fleet linear.
        if by_source.len().is_power_of_two() {
            by_source.retain(|_, it| it.strong_count() > 0);
        }
        by_source.insert(source.to_owned(), Arc::downgrade(&own));
        self.instance = Some((source.to_owned(), own, self.sleepers.common.subscribe()));
    }

    /// Like [`Self::next`], but an instance ignores the changes that are not of interest.
    pub(crate) async fn next_of(&mut self, interest: Interest) -> Option<Mirror> {
        let instance = self.instance.as_mut();
        let Some((_, own, common)) = instance.filter(|_| interest != Interest::All) else {
            return self.next().await;
        };
        tokio::select! {
            () = own.notified() => {}
            _ = common.changed(), if interest == Interest::Common => {}
        }
        Some(self.latest())
    }

    /// The newest mirror.
    pub(crate) fn latest(&mut self) -> Mirror {
        let mirror = self.mirrors.borrow_and_update().clone();
        match &self.instance {
            Some((source, ..)) => mirror.view_of(source),
            None => mirror,
        }
    }

    /// Waits for a mirror that this subscription has not seen. Returns `None` once the watch task
    /// has stopped.
    pub(crate) async fn next(&mut self) -> Option<Mirror> {
        self.mirrors.changed().await.ok()?;
        Some(self.latest())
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
            sleepers: Arc::clone(&self.sleepers),
            instance: None,
        }
    }
}

async fn run_watch(
    port: Arc<dyn KernelPort>,
    mirrors: watch::Sender<Mirror>,
    mut restarts: watch::Receiver<u64>,
    sleepers: Arc<Sleepers>,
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
        let wakeups = mirror.take_wakeups();
        mirrors.send_replace(mirror.clone());
        sleepers.wake(&wakeups);
    }
}
