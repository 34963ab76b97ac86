//! One client connection: its peer, and whether it makes progress.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use http::HeaderValue;
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::ingress::Shared;

pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) address: HeaderValue,
    pub(crate) is_tls: bool,
    pub(crate) is_trusted: bool,
    pub(crate) activity: Activity,
    /// The drain waits until all receivers are dropped.
    pub(crate) draining: watch::Receiver<bool>,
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
    waiting_for_backend: AtomicUsize,
    has_progressed: AtomicBool,
}

impl Activity {
    /// Whether the client has made progress since the last call, or is not the one to blame.
    pub(crate) fn take(&self) -> bool {
        self.has_progressed.swap(false, Relaxed) || self.waiting_for_backend.load(Relaxed) > 0
    }
}

/// One request's part in the activity of its connection.
pub(crate) struct Exchange {
    pub(crate) client: Arc<Client>,
    is_waiting: bool,
}

impl Exchange {
    pub(crate) fn begin(client: Arc<Client>) -> Self {
        let mut exchange = Self {
            client,
            is_waiting: false,
        };
        exchange.set_waiting(true);
        exchange
    }

    /// Records progress, and whether the next step is the backend's.
    pub(crate) fn set_waiting(&mut self, is_waiting: bool) {
        let activity = &self.client.activity;
        activity.has_progressed.store(true, Relaxed);
        match (
            std::mem::replace(&mut self.is_waiting, is_waiting),
            is_waiting,
        ) {
            (false, true) => activity.waiting_for_backend.fetch_add(1, Relaxed),
            (true, false) => activity.waiting_for_backend.fetch_sub(1, Relaxed),
            _ => return,
        };
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.set_waiting(false);
    }
}
