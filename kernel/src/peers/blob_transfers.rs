//! The connections, limits and progress of blob transfers between members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kelson_model::id::Digest;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};

use crate::peers::channels::PeerChannels;
use kelson_kernel_raft::Dialer;

/// Maximum concurrent fetches.
const MAX_CONCURRENT: usize = 4;

/// State shared by all fetches.
pub(crate) struct BlobFetcher {
    /// Dedicated connections, so that urgent traffic does not queue behind a large blob.
    pub(crate) links: PeerChannels,
    /// One lock per digest, which deduplicates concurrent fetches.
    pub(crate) locks: Mutex<BTreeMap<Digest, Weak<AsyncMutex<()>>>>,
    pub(crate) permits: Semaphore,
}

impl BlobFetcher {
    pub(crate) fn new(dialer: Arc<dyn Dialer>) -> Self {
        Self {
            links: PeerChannels::new(dialer),
            locks: Mutex::default(),
            permits: Semaphore::new(MAX_CONCURRENT),
        }
    }

    pub(crate) fn lock_for(&self, digest: &Digest) -> Arc<AsyncMutex<()>> {
        let mut locks = self.locks.lock();
        if let Some(lock) = locks.get(digest).and_then(Weak::upgrade) {
            return lock;
        }
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = Arc::default();
        locks.insert(digest.clone(), Arc::downgrade(&lock));
        lock
    }
}

/// The progress of a handoff, kept between attempts.
#[derive(Debug, Default)]
pub(crate) struct BlobHandoff {
    /// The target members.
    pub(crate) to: Vec<u64>,
    pub(crate) blobs: BTreeSet<Digest>,
}

impl BlobHandoff {
    /// How long a membership request waits for the handoff.
    pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
    /// How long a handoff runs before yielding to other changes.
    pub(crate) const TIME_SLICE: Duration = Duration::from_secs(20);
}
