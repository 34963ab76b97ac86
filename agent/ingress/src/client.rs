//! One client connection: its peer, and whether it makes progress.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use http::HeaderValue;
use kelson_agent_catalog::InFlight;
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::client_stream::StreamState;
use crate::ingress::Shared;
use crate::interim::Interim;
use crate::rate_limit::Slot;
use crate::telemetry::Observation;

pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    /// Like `local`, from the PROXY protocol header if there is one.
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    /// The IP address of `peer`.
    pub(crate) address: HeaderValue,
    /// Whether it should have sent that header. It may then only check the health path.
    pub(crate) lacks_proxy_header: bool,
    pub(crate) stream: StreamState,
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

/// One request's part in the activity of its connection.
pub(crate) struct Exchange {
    pub(crate) client: Arc<Client>,
    pub(crate) interim: Arc<Interim>,
    /// Its shares of `maxConcurrent`.
    pub(crate) slots: Vec<Slot>,
    pub(crate) observation: Observation,
    pub(crate) in_flight: Option<InFlight>,
    is_waiting: bool,
}

impl Exchange {
    pub(crate) fn begin(client: Arc<Client>) -> Self {
        client.stream.begin_exchange();
        let mut exchange = Self {
            client,
            interim: Arc::default(),
            slots: Vec::new(),
            observation: Observation::default(),
            in_flight: None,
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
        self.client.stream.end_exchange();
    }
}
