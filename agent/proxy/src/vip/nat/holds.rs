//! Holds connections to an autoscaled service by delaying their handshake.
//!
//! *Flow*: the table drops a SYN that has no backend. Once there is one, the SYN is sent again from
//! its client's network namespace. If the wait is forbidden or fails, the client gets a reset.
//!
//! *Guarantees*: a released connection is like any other: it keeps its source address, passes
//! network policy and does not depend on this process. If this process exits first, the client's
//! own retransmission reaches the next one.
//!
//! *Caveats*: the release is not paced. The table picks the backend, and translates a client's
//! retransmission as soon as it has one.

use std::collections::{HashMap, HashSet};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kelson_agent_catalog::{Caller, Catalog, Held, HoldLimits, InFlight};
use kelson_agent_network::{Netns, Origin, PacketSender, Syn, is_local};
use tokio::net::TcpSocket;
use tokio::sync::{OnceCell, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};

use super::monitor::Targets;
use crate::vip::containers::ContainerNetwork;
use crate::vip::holding::may_hold;
use crate::vip::site::Site;

/// Above the limit of held connections, for those that are being refused.
const MAX_PENDING: usize = 16_384;
/// How long copies of an answered SYN are ignored. The table and its twin both log it.
const QUIET: Duration = Duration::from_millis(50);
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// The client, the virtual IP and the sequence number.
type Key = (SocketAddrV4, SocketAddrV4, u32);
/// Absent if the client's namespace is not found. It keeps that namespace alive.
type Sender = OnceCell<Option<PacketSender>>;

pub(super) struct Holds {
    context: Arc<Context>,
    pending: HashSet<Key>,
    tasks: JoinSet<Key>,
    senders: HashMap<Ipv4Addr, Weak<Sender>>,
    /// Each is set once a backend of the frontend listens.
    probes: HashMap<SocketAddrV4, Weak<OnceCell<()>>>,
}

struct Context {
    router: Netns,
    site: Site,
    catalog: Catalog,
    targets: watch::Receiver<Targets>,
    limits: HoldLimits,
}

/// Returns the value that all pending connections with a key share.
fn shared<K: Eq + std::hash::Hash, T: Default>(all: &mut HashMap<K, Weak<T>>, key: K) -> Arc<T> {
    if all.len() == all.capacity() {
        all.retain(|_, it| it.strong_count() > 0);
    }
    let slot = all.entry(key).or_default();
    let value = slot.upgrade().unwrap_or_default();
    *slot = Arc::downgrade(&value);
    value
}

impl Holds {
    pub(super) fn new(
        router: Netns,
        site: Site,
        catalog: Catalog,
        targets: watch::Receiver<Targets>,
    ) -> Self {
        Self {
            context: Arc::new(Context {
                router,
                site,
                catalog,
                targets,
                limits: HoldLimits::default(),
            }),
            pending: HashSet::new(),
            tasks: JoinSet::new(),
            senders: HashMap::new(),
            probes: HashMap::new(),
        }
    }

    pub(super) fn add(&mut self, syn: Syn) {
        let key = (syn.client, syn.dialed, syn.sequence);
        if self.pending.len() < MAX_PENDING && self.pending.insert(key) {
            let (context, sender) = (
                Arc::clone(&self.context),
                shared(&mut self.senders, *syn.client.ip()),
            );
            let probe = shared(&mut self.probes, syn.dialed);
            self.tasks.spawn(async move {
                context.answer(syn, &sender, probe).await;
                sleep(QUIET).await;
                key
            });
        }
    }

    /// Waits until a connection has been answered, if any is pending.
    pub(super) async fn reap(&mut self) -> Option<()> {
        if let Ok(key) = self.tasks.join_next().await? {
            self.pending.remove(&key);
        }
        Some(())
    }
}

impl Context {
    async fn answer(self: Arc<Self>, syn: Syn, sender: &Sender, probe: Arc<OnceCell<()>>) {
        let (own, client) = (Arc::clone(&self), *syn.client.ip());
        let find = async move { spawn_blocking(move || own.sender_at(client)).await.ok()? };
        let sender = sender.get_or_init(|| find).await;
        // The client repeats a SYN that comes before its target is known.
        if sender.is_none() && !self.is_own(client)
            || !self.targets.borrow().contains_key(syn.dialed.ip())
        {
            return;
        }
        let is_released = match self.hold(&syn) {
            Some((_in_flight, held)) => held.wait(self.served(syn.dialed, &probe)).await.is_some(),
            None => false,
        };
        let sent = sender.as_ref().map(|it| {
            if is_released {
                it.repeat(&syn)
            } else {
                it.refuse(&syn)
            }
        });
        if let Some(Err(error)) = sent {
            tracing::debug!(%error, client = %syn.client, "cannot answer a held connection");
        }
    }

    /// Whether a client is this host or one of this agent's containers. Only the agent of a
    /// container knows its policy.
    fn is_own(&self, client: Ipv4Addr) -> bool {
        let network = self.catalog.network();
        is_local(client)
            || network
                .own()
                .is_some_and(|own| network.node_of(client.into()) == Some(own))
    }

    fn sender_at(&self, client: Ipv4Addr) -> Option<PacketSender> {
        let open = || is_local(client).then(PacketSender::open).transpose();
        let in_container =
            || ContainerNetwork::of(&self.site).find_map(|it| it.enter(open).ok()?);
        self.router.enter(open).ok()?.ok()?.or_else(in_container)
    }

    fn hold(&self, syn: &Syn) -> Option<(InFlight, Held)> {
        let targets = self.targets.borrow();
        let target = targets.get(syn.dialed.ip())?;
        // From this node, running tasks may be reachable only at their declared ports.
        let (name, any_port) = (
            &target.service,
            target.served.is_empty() || target.backend(syn.dialed.port()).is_some(),
        );
        let (entry, caller) = (
            self.catalog.service(name)?,
            Caller::Address((*syn.client.ip()).into()),
        );
        let meter = may_hold(&self.catalog, &entry, caller, syn.dialed, any_port)
            .then(|| self.catalog.meter(name))?;
        // It counts as begun once it is established.
        Some((meter.sample(None, 1, 0), meter.hold(self.limits)?))
    }

    /// Waits until the table would no longer drop a SYN.
    async fn served(&self, dialed: SocketAddrV4, probe: &OnceCell<()>) {
        let mut targets = self.targets.clone();
        let backend = |all: &Targets| all.get(dialed.ip()).map(|it| it.backend(dialed.port()));
        let found = targets
            .wait_for(|it| backend(it) != Some(None))
            .await
            .map(|it| backend(&it));
        if let Ok(Some(Some(backend))) = found {
            probe.get_or_init(|| self.listens(backend)).await;
        }
    }

    async fn listens(&self, backend: SocketAddrV4) {
        let since = Instant::now();
        while self.refuses(backend).await == Some(true)
            && let Some(delay) = self.limits.retry_delay(since)
        {
            sleep(delay).await;
        }
    }

    async fn refuses(&self, backend: SocketAddrV4) -> Option<bool> {
        let router = self.router.clone();
        let socket = spawn_blocking(move || Origin::Probe.socket(&router, backend.into()))
            .await
            .ok()?
            .ok()?;
        let connecting = TcpSocket::from_std_stream(socket.into()).connect(backend.into());
        Some(
            timeout(PROBE_TIMEOUT, connecting)
                .await
                .ok()?
                .is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused),
        )
    }
}
