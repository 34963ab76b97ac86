//! One client connection: its peer, and whether it makes progress.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use tokio::sync::{Notify, OwnedSemaphorePermit, watch};

use crate::peer::Peer;
use crate::shared::Shared;
use crate::stream_state::StreamState;

pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) peer: Peer,
    pub(crate) stream: StreamState,
    pub(crate) activity: Activity,
    /// The drain waits until all receivers are dropped.
    pub(crate) draining: watch::Receiver<bool>,
    /// Closes the connection gracefully, because its host has moved to another cluster.
    pub(crate) misdirected: Notify,
    pub(crate) _permit: OwnedSemaphorePermit,
}

impl Client {
    /// Completes when the ingress stops for good.
    pub(crate) async fn aborted(&self) {
        let mut draining = self.draining.clone();
        while draining.changed().await.is_ok() {}
    }
}

/// Lets one timer per connection find slow clients, in place of several per request.
#[derive(Default)]
pub(crate) struct Activity {
    pub(crate) waiting_for_backend: AtomicUsize,
    pub(crate) has_progressed: AtomicBool,
    /// The client has closed its side, and may be gone altogether.
    pub(crate) is_half_closed: AtomicBool,
}

impl Activity {
    /// Whether the client has made progress since the last call, or is not the one to blame.
    pub(crate) fn take(&self) -> bool {
        self.has_progressed.swap(false, Relaxed)
            || self.waiting_for_backend.load(Relaxed) > 0 && !self.is_half_closed.load(Relaxed)
    }
}
