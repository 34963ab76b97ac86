//! A simulated network whose links can be slow, lossy or blocked.

use std::collections::BTreeMap;
use std::future::Future;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use http::Uri;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tonic::transport::{Channel, Endpoint};
use tower_service::Service;

use kelson_kernel_raft::{DialError, Dialer, Lane};
use kelson_kernel_runtime::simulation::context::{below, simulate_latency};

/// A connection's buffer size.
const BUFFER: usize = 64 << 10;
/// Maximum latency of a healthy link.
const LATENCY: Duration = Duration::from_millis(10);
/// Maximum extra latency of a slow link.
const MAX_EXTRA_DELAY_MS: u64 = 30;
/// A lossy link drops one in this many packets.
const LOSS_ODDS: u64 = 10;
/// The retransmission delay, as in TCP.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);

/// The condition of one direction of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum LinkState {
    #[default]
    Good,
    /// Traffic waits until the link heals.
    Blocked,
    /// Traffic is delayed.
    Slow,
    /// Some packets are dropped and retransmitted.
    Lossy,
    /// Log replication is blocked, as on a path that passes only small packets.
    NoEntries,
    /// Only responses pass, as through a stateful firewall.
    RepliesOnly,
}

/// The kind of traffic in one direction of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Traffic {
    /// From the client.
    Call,
    /// From the client, carrying log entries.
    Entries,
    /// From the server.
    Response,
}

/// A node and its restart count. A crashed incarnation is never reachable again.
pub(super) type Incarnation = (u8, u32);

/// The network and a trace of its traffic.
#[derive(Clone)]
pub(super) struct SimNetwork {
    shared: Arc<Shared>,
}

struct Shared {
    began: Instant,
    /// Faulty links, by sender and receiver.
    faults: watch::Sender<BTreeMap<(u8, u8), LinkState>>,
    /// Each node's listener.
    listeners: Mutex<BTreeMap<u8, (u32, mpsc::UnboundedSender<DuplexStream>)>>,
    /// Changes on every crash.
    incarnations: watch::Sender<BTreeMap<u8, u32>>,
    trace: Mutex<DefaultHasher>,
    /// Whether events are printed, for comparing two runs.
    has_steps: bool,
}

/// The address of a node, such as `m2:1` for the second.
pub(super) fn address(node: u8) -> String {
    format!("m{node}:1")
}

fn node_at(address: &str) -> Option<u8> {
    address.strip_prefix('m')?.strip_suffix(":1")?.parse().ok()
}

impl SimNetwork {
    pub(super) fn new() -> Self {
        Self {
            shared: Arc::new(Shared {
                began: Instant::now(),
                faults: watch::Sender::default(),
                listeners: Mutex::default(),
                incarnations: watch::Sender::default(),
                trace: Mutex::default(),
                has_steps: std::env::var_os("KELSON_STEPS").is_some(),
            }),
        }
    }

    /// Connects a new incarnation of a node. Returns it and its incoming connections.
    pub(super) fn plug(&self, node: u8) -> (Incarnation, mpsc::UnboundedReceiver<DuplexStream>) {
        let (listener, connections) = mpsc::unbounded_channel();
        let mut incarnation = 0;
        self.shared.incarnations.send_modify(|incarnations| {
            let now = incarnations.entry(node).or_default();
            *now += 1;
            incarnation = *now;
        });
        self.shared
            .listeners
            .lock()
            .insert(node, (incarnation, listener));
        ((node, incarnation), connections)
    }

    /// Disconnects a node and breaks all its connections.
    pub(super) fn unplug(&self, node: u8) {
        self.shared.listeners.lock().remove(&node);
        self.shared
            .incarnations
            .send_modify(|incarnations| *incarnations.entry(node).or_default() += 1);
    }

    pub(super) fn dialer(&self, incarnation: Incarnation) -> Arc<dyn Dialer> {
        Arc::new(SimDialer {
            network: self.clone(),
            incarnation,
        })
    }

    pub(super) fn set(&self, from: u8, to: u8, link: LinkState) {
        self.shared.faults.send_modify(|faults| {
            faults.insert((from, to), link);
        });
    }

    fn at(&self, from: u8, to: u8) -> LinkState {
        let faults = self.shared.faults.borrow();
        faults.get(&(from, to)).copied().unwrap_or_default()
    }

    pub(super) fn heal(&self) {
        self.shared.faults.send_modify(BTreeMap::clear);
    }

    /// Adds an event to the trace at the current virtual time.
    pub(super) fn note(&self, what: impl Hash + fmt::Debug) {
        let at = self.shared.began.elapsed();
        (at, &what).hash(&mut *self.shared.trace.lock());
        if self.shared.has_steps {
            println!("| {at:?} {what:?}");
        }
    }

    /// A hash of the run's events.
    pub(super) fn trace(&self) -> u64 {
        self.shared.trace.lock().finish()
    }

    fn is_alive(&self, (node, incarnation): Incarnation) -> bool {
        self.shared.incarnations.borrow().get(&node) == Some(&incarnation)
    }

    async fn connect(self, from: Incarnation, to: u8, lane: Lane) -> io::Result<DuplexStream> {
        // The handshake takes one round trip.
        self.pass(from.0, to, Traffic::Call).await;
        self.pass(to, from.0, Traffic::Response).await;
        let listener = self.shared.listeners.lock().get(&to).cloned();
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let (incarnation, listener) = listener
            .filter(|_| self.is_alive(from))
            .ok_or_else(refused)?;
        let (near, near_wire) = duplex(BUFFER);
        let (far, far_wire) = duplex(BUFFER);
        listener.send(far).map_err(|_| refused())?;
        let ends = (from, (to, incarnation));
        let call = match lane {
            Lane::Bulk => Traffic::Entries,
            Lane::Urgent | Lane::Api => Traffic::Call,
        };
        tokio::spawn(self.relay(ends, call, near_wire, far_wire));
        Ok(near)
    }

    /// Carries bytes both ways until either end is dead.
    async fn relay(
        self,
        (near, far): (Incarnation, Incarnation),
        call: Traffic,
        one: DuplexStream,
        other: DuplexStream,
    ) {
        let (one_out, one_in) = split(one);
        let (other_out, other_in) = split(other);
        let mut incarnations = self.shared.incarnations.subscribe();
        let is_cut = |incarnations: &BTreeMap<u8, u32>| {
            incarnations.get(&near.0) != Some(&near.1) || incarnations.get(&far.0) != Some(&far.1)
        };
        tokio::select! {
            biased;
            _ = incarnations.wait_for(is_cut) => {}
            ((), ()) = async { tokio::join!(
                self.pump((near.0, far.0), call, one_out, other_in),
                self.pump((far.0, near.0), Traffic::Response, other_out, one_in),
            ) } => {}
        }
    }

    async fn pump(
        &self,
        (from, to): (u8, u8),
        traffic: Traffic,
        mut source: ReadHalf<DuplexStream>,
        mut sink: WriteHalf<DuplexStream>,
    ) {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(length @ 1..) = source.read(&mut buffer).await {
            self.pass(from, to, traffic).await;
            self.note((from, to));
            let bytes = buffer.get(..length).unwrap_or_default();
            if sink.write_all(bytes).await.is_err() {
                return;
            }
        }
        let _ = sink.shutdown().await;
    }

    async fn pass(&self, from: u8, to: u8, traffic: Traffic) {
        simulate_latency(LATENCY).await;
        match self.at(from, to) {
            LinkState::Slow => sleep(random_delay(MAX_EXTRA_DELAY_MS)).await,
            LinkState::Lossy if below(LOSS_ODDS) == 0 => sleep(RETRANSMIT_DELAY).await,
            LinkState::Good
            | LinkState::Blocked
            | LinkState::Lossy
            | LinkState::NoEntries
            | LinkState::RepliesOnly => {}
        }
        let mut faults = self.shared.faults.subscribe();
        let is_good = |links: &BTreeMap<(u8, u8), LinkState>| match links.get(&(from, to)) {
            Some(LinkState::Blocked) => false,
            Some(LinkState::NoEntries) => traffic != Traffic::Entries,
            Some(LinkState::RepliesOnly) => traffic == Traffic::Response,
            Some(LinkState::Good | LinkState::Slow | LinkState::Lossy) | None => true,
        };
        // The sender lives as long as this.
        let _ = faults.wait_for(is_good).await;
    }
}

/// The dialer of one incarnation.
struct SimDialer {
    network: SimNetwork,
    incarnation: Incarnation,
}

impl fmt::Debug for SimDialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "machine {:?}", self.incarnation)
    }
}

impl Dialer for SimDialer {
    fn dial(&self, _member: u64, address: &str, lane: Lane) -> Result<Channel, DialError> {
        let error = |reason: &str| DialError {
            address: address.to_owned(),
            reason: reason.to_owned(),
        };
        let to = node_at(address).ok_or_else(|| error("no such machine"))?;
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).map_err(|_| error("no address"))?;
        let connector = Connector {
            network: self.network.clone(),
            from: self.incarnation,
            to,
            lane,
        };
        Ok(endpoint.connect_with_connector_lazy(connector))
    }
}

struct Connector {
    network: SimNetwork,
    from: Incarnation,
    to: u8,
    lane: Lane,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<DuplexStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _address: Uri) -> Self::Future {
        let connecting = self.network.clone().connect(self.from, self.to, self.lane);
        Box::pin(async move { Ok(TokioIo::new(connecting.await?)) })
    }
}

/// A random duration below `max_ms`.
pub(super) fn random_delay(max_ms: u64) -> Duration {
    Duration::from_millis(below(max_ms))
}
