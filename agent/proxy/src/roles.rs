//! Streams the results of role checks from agents into the catalog, without the kernel.
//!
//! *Guarantees*: there is one connection to each node that has an endpoint with a role check. A
//! node's claims count only for the tasks that the kernel has placed there, and only if they come
//! with the certificate of its agent.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use kelson_agent_catalog::{Catalog, KnownClaim, KnownClaims};
use kelson_agent_network::{Netns, Origin};
use kelson_backoff::Backoff;
use kelson_model::discovery::ScopedName;
use kelson_model::roles::{Claims, HEARTBEAT};
use kelson_trust::AgentTls;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::TcpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How long a node may be silent before its claims are no longer live.
const SILENCE: Duration = HEARTBEAT.saturating_mul(3);
const MAX_LINE_BYTES: u64 = 1 << 20;

type Updates = mpsc::Sender<(SocketAddr, Claims)>;

#[derive(Default)]
struct Source {
    /// Empty while its stream is down.
    claims: Claims,
    services: BTreeSet<ScopedName>,
    stream: JoinSet<()>,
}

struct RoleTracker {
    catalog: Catalog,
    tls: AgentTls,
    sources: BTreeMap<SocketAddr, Source>,
    services: BTreeMap<ScopedName, (BTreeSet<SocketAddr>, KnownClaims)>,
    updates: Updates,
}

/// Keeps the elected subsets of a catalog up to date, until it is dropped.
pub async fn follow_roles(catalog: Catalog, tls: AgentTls) {
    let (mut changes, (updates, mut received)) = (catalog.watch(), mpsc::channel(64));
    let mut tracker = RoleTracker {
        catalog,
        tls,
        sources: BTreeMap::new(),
        services: BTreeMap::new(),
        updates,
    };
    loop {
        let services = tokio::select! {
            changed = changes.next() => changed.services,
            Some((address, claims)) = received.recv() => tracker.record(address, claims),
        };
        services.into_iter().for_each(|it| tracker.refresh(it));
    }
}

impl RoleTracker {
    /// Returns the affected services.
    fn record(&mut self, address: SocketAddr, claims: Claims) -> BTreeSet<ScopedName> {
        let Some(source) = self.sources.get_mut(&address) else {
            return BTreeSet::new();
        };
        source.claims = claims;
        source.services.clone()
    }

    fn refresh(&mut self, name: ScopedName) {
        let (used, before) = self.services.remove(&name).unwrap_or_default();
        let (mut addresses, mut known) = (BTreeSet::new(), KnownClaims::new());
        let entry = self
            .catalog
            .service(&name)
            .filter(|it| it.subsets.iter().any(|it| it.election.is_some()));
        for endpoint in entry.iter().flat_map(|it| &it.endpoints) {
            let Some(port) = endpoint.role_port else {
                continue;
            };
            let address = SocketAddr::new(endpoint.address.to_canonical(), port);
            addresses.insert(address);
            let source = self.sources.entry(address).or_default();
            source.services.insert(name.clone());
            if source.stream.is_empty() {
                let (catalog, tls) = (self.catalog.clone(), self.tls.clone());
                source
                    .stream
                    .spawn(follow(address, catalog, tls, self.updates.clone()));
            }
            let lowest = endpoint.ports.iter().map(|it| it.host_port).min();
            let live = source
                .claims
                .get(&endpoint.task.0)
                .filter(|it| it.port == lowest);
            if let Some(&claim) = live.or(before.get(&endpoint.task).map(|it| &it.claim)) {
                known.insert(
                    endpoint.task,
                    KnownClaim {
                        claim,
                        is_live: live.is_some(),
                    },
                );
            }
        }
        for address in used.difference(&addresses) {
            if let Some(source) = self.sources.get_mut(address)
                && source.services.remove(&name)
                && source.services.is_empty()
            {
                self.sources.remove(address);
            }
        }
        if known != before {
            self.catalog.set_claims(&name, known.clone());
        }
        if !addresses.is_empty() {
            self.services.insert(name, (addresses, known));
        }
    }
}

async fn follow(address: SocketAddr, catalog: Catalog, tls: AgentTls, updates: Updates) {
    let (mut backoff, mut has_warned) = (
        Backoff::with_jitter(Duration::from_millis(100), HEARTBEAT),
        false,
    );
    loop {
        let mut has_received = false;
        let Err(error) = read(address, &catalog, &tls, &updates, &mut has_received).await;
        if has_received {
            backoff.reset();
            drop(updates.send((address, Claims::new())).await);
        }
        if !std::mem::replace(&mut has_warned, true) || has_received {
            tracing::warn!(%address, %error, "cannot read an agent's role checks; using the last known roles and retrying");
        }
        sleep(backoff.next_delay()).await;
    }
}

async fn read(
    address: SocketAddr,
    catalog: &Catalog,
    tls: &AgentTls,
    updates: &Updates,
    has_received: &mut bool,
) -> io::Result<std::convert::Infallible> {
    let socket =
        TcpSocket::from_std_stream(Origin::Probe.socket(&Netns::default(), address)?.into());
    let stream = timeout(SILENCE, socket.connect(address)).await??;
    let is_expected = |agent: &str| {
        let network = catalog.network();
        let mut nodes = network.nodes();
        nodes.any(|it| it.address == address.ip() && it.agent.to_string() == agent)
    };
    let mut stream = BufReader::new(timeout(SILENCE, tls.connect(stream, is_expected)).await??);
    loop {
        let mut line = Vec::new();
        timeout(
            SILENCE,
            (&mut stream)
                .take(MAX_LINE_BYTES)
                .read_until(b'\n', &mut line),
        )
        .await??;
        if line != b"\n" {
            let claims = serde_json::from_slice(&line)?;
            *has_received = true;
            updates
                .send((address, claims))
                .await
                .map_err(io::Error::other)?;
        }
    }
}
