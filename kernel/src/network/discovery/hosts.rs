//! Resolves the host names of agents that report no IP address, without blocking the indexer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kelson_state::State;
use tokio::net::lookup_host;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// How long a resolved address is used before it is looked up again.
const TTL: Duration = Duration::from_secs(30);
/// The most lookups that run in parallel. Each takes a thread.
const PARALLEL: usize = 16;

#[derive(Default)]
struct Host {
    /// The last answer. It outlives failed lookups.
    address: Option<IpAddr>,
    /// When the next lookup is due; absent while one is in flight.
    due: Option<Instant>,
    is_failing: bool,
}

pub(super) struct Hosts {
    known: BTreeMap<String, Host>,
    lookups: JoinSet<(String, io::Result<IpAddr>)>,
    permits: Arc<Semaphore>,
    /// The names whose address has changed since the indexer last took them.
    pub(super) changed: BTreeSet<String>,
}

impl Hosts {
    pub(super) fn new() -> Self {
        Self {
            known: BTreeMap::new(),
            lookups: JoinSet::new(),
            permits: Arc::new(Semaphore::new(PARALLEL)),
            changed: BTreeSet::new(),
        }
    }

    /// The IP address of a literal or a name. The first use of a name starts its lookup.
    pub(super) fn address(&mut self, host: &str) -> Option<IpAddr> {
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            return Some(address);
        }
        if !self.known.contains_key(host) {
            self.start(host.to_owned());
        }
        self.known.get(host)?.address
    }

    fn start(&mut self, host: String) {
        self.known.entry(host.clone()).or_default().due = None;
        let permits = Arc::clone(&self.permits);
        self.lookups.spawn(async move {
            let _permit = permits.acquire().await;
            let found = resolve(&host).await;
            (host, found)
        });
    }

    /// Drops the names that no agent has, and starts the lookups that are due.
    pub(super) fn refresh(&mut self, state: &State) {
        if self.known.is_empty() {
            return;
        }
        let used: BTreeSet<&String> = state
            .agents
            .values()
            .map(|it| &it.description.address)
            .collect();
        self.known.retain(|name, _| used.contains(name));
        let now = Instant::now();
        let due = self
            .known
            .iter()
            .filter(|(_, it)| it.due.is_some_and(|due| due <= now));
        for name in due.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.start(name);
        }
    }

    /// Waits for a lookup, and records all that have finished. Returns `false` if none is running.
    pub(super) async fn receive(&mut self) -> bool {
        let mut next = self.lookups.join_next().await;
        let has_any = next.is_some();
        while let Some(Ok((name, found))) = next {
            self.record(name, found);
            next = self.lookups.try_join_next();
        }
        has_any
    }

    fn record(&mut self, name: String, found: io::Result<IpAddr>) {
        let Some(host) = self.known.get_mut(&name) else {
            return;
        };
        let was_failing = std::mem::replace(&mut host.is_failing, found.is_err());
        match found {
            Ok(address) => {
                host.due = Some(Instant::now() + TTL);
                if host.address.replace(address) != Some(address) {
                    self.changed.insert(name);
                }
            }
            Err(error) => {
                host.due = Some(Instant::now());
                if !was_failing {
                    tracing::warn!(host = name, last = ?host.address, %error, "cannot resolve an agent's address for its endpoints; retrying");
                }
            }
        }
    }
}

/// Prefers a routable IPv4 address, and picks the same one on every member.
async fn resolve(host: &str) -> io::Result<IpAddr> {
    let all = lookup_host((host, 0)).await?.map(|it| it.ip());
    all.min_by_key(|it| (it.is_loopback(), *it))
        .ok_or_else(|| io::Error::other("it has no address"))
}
