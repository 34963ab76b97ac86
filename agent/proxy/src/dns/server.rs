//! Decides how a query is answered.
//!
//! *Guarantees:* a name in the cluster's zones is never forwarded. A virtual IP is routed on this
//! node before a client learns it.

use std::fmt::Debug;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use hickory_proto::op::{Header, Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RecordType};
use hickory_proto::serialize::binary::BinDecodable as _;
use kelson_agent_catalog::Catalog;
use kelson_model::discovery::{DOMAIN, ScopedName, TASK_DOMAIN};

use super::forward::{Forwarder, Upstreams, is_local};
use super::kubernetes::{cluster_local_node, searched_node};
use super::mesos::mesos_node;
use super::response::{Response, asks_for};
use super::task_names::local_node;
use super::transport::Transport;
use super::zone::{Miss, Node, service_node, task_node};

/// How often one query waits for the catalog or the router; a Marathon name needs up to 16.
const MAX_WAITS: usize = 20;

/// Makes virtual IPs reachable from this node.
pub trait Router: Debug + Send + Sync {
    /// Returns whether an address is reachable already.
    fn is_routed(&self, address: Ipv4Addr) -> bool;
    /// Routes all addresses of the catalog, and returns whether clients may use them.
    fn route(&self) -> Pin<Box<dyn Future<Output = bool> + Send + '_>>;
}

/// The configuration of a server.
#[derive(Debug)]
pub struct Settings {
    /// Where other names are resolved.
    pub upstreams: Upstreams,
    /// The zone for the name patterns of Mesos-DNS, in lower case and without a final dot.
    pub mesos_domain: Option<String>,
    /// Consulted before each answer with a virtual IP.
    pub router: Option<Arc<dyn Router>>,
}

/// A DNS server for any number of sockets. Clones share its state.
#[derive(Debug, Clone)]
pub struct Server {
    shared: Arc<Shared>,
    trusts_all: bool,
}

type Resolve = fn(&Catalog, &[&str]) -> Result<Node, Miss>;

#[derive(Debug)]
struct Shared {
    catalog: Catalog,
    zones: Vec<(Vec<String>, Resolve)>,
    forwarder: Forwarder,
    queries: AtomicU64,
    forwarded: AtomicU64,
    failures: AtomicU64,
    router: Option<Arc<dyn Router>>,
}

/// What a query has to wait for.
pub(crate) enum Wait {
    Catalog(ScopedName),
    Router,
    Upstream,
}

impl Server {
    /// Creates a server that forwards only for clients on this host.
    pub fn new(catalog: Catalog, settings: Settings) -> Self {
        let zone = |domain: &str, resolve: Resolve| {
            (domain.split('.').map(str::to_owned).collect(), resolve)
        };
        let mut zones = vec![zone(DOMAIN, searched_node), zone(TASK_DOMAIN, task_node)];
        zones.extend(settings.mesos_domain.map(|it| zone(&it, mesos_node)));
        let shared = Shared {
            catalog,
            zones,
            forwarder: Forwarder::new(settings.upstreams),
            router: settings.router,
            queries: AtomicU64::new(0),
            forwarded: AtomicU64::new(0),
            failures: AtomicU64::new(0),
        };
        Self {
            shared: Arc::new(shared),
            trusts_all: false,
        }
    }

    /// Returns a handle that forwards for any client, for sockets that only local tasks reach.
    #[must_use]
    pub fn trusting_all_clients(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            trusts_all: true,
        }
    }

    /// Returns how many queries were received, were for other names, and failed here.
    pub fn counters(&self) -> [(&'static str, u64); 3] {
        [
            ("queries", self.shared.queries.load(Relaxed)),
            ("forwarded", self.shared.forwarded.load(Relaxed)),
            ("failures", self.shared.failures.load(Relaxed)),
        ]
    }

    /// Decodes a request. The error is the response, if the packet deserves one.
    pub(crate) fn decode(&self, packet: &[u8]) -> Result<Message, Option<Vec<u8>>> {
        let header = Header::from_bytes(packet).map_err(|_| None)?;
        // Two servers would otherwise answer each other forever.
        if header.message_type != MessageType::Query {
            return Err(None);
        }
        self.shared.queries.fetch_add(1, Relaxed);
        Message::from_vec(packet).map_err(|_| {
            let response = Message::error_msg(header.id, header.op_code, ResponseCode::FormErr);
            response.to_vec().ok()
        })
    }

    pub(crate) fn fail(
        &self,
        request: &Message,
        transport: Transport,
        code: ResponseCode,
    ) -> Option<Vec<u8>> {
        if code == ResponseCode::ServFail {
            self.shared.failures.fetch_add(1, Relaxed);
        }
        Response::to(request, transport).error(code)
    }

    /// Answers without waiting, if that is possible.
    pub(crate) fn try_answer(
        &self,
        request: &Message,
        client: IpAddr,
        transport: Transport,
        is_routed: bool,
    ) -> Result<Option<Vec<u8>>, Wait> {
        let response = Response::to(request, transport);
        if request.op_code != OpCode::Query {
            return Ok(response.error(ResponseCode::NotImp));
        }
        let [query] = request.queries.as_slice() else {
            return Ok(response.error(ResponseCode::FormErr));
        };
        if request.version() > 0 {
            return Ok(response.error(ResponseCode::BADVERS));
        }
        let is_transfer = matches!(query.query_type, RecordType::AXFR | RecordType::IXFR);
        if is_transfer || !matches!(query.query_class, DNSClass::IN | DNSClass::ANY) {
            return Ok(response.error(ResponseCode::Refused));
        }
        let name = normalize(&query.name);
        let labels: Vec<&str> = name.split_terminator('.').collect();
        let Some((zone_labels, node)) = self
            .resolve(&labels)
            .or_else(|| cluster_local_node(&self.shared.catalog, &labels))
            .or_else(|| local_node(&self.shared.catalog, &labels))
            .or_else(|| self.dotted_alias(&name, query.query_type, client))
        else {
            return Err(Wait::Upstream);
        };
        let router = self.shared.router.as_ref();
        let router = router.filter(|_| !is_routed && asks_for(query, RecordType::A));
        match node {
            Ok(Node::VirtualIp(address)) if router.is_some_and(|it| !it.is_routed(address)) => {
                Err(Wait::Router)
            }
            Ok(node) => Ok(response.authoritative(query, zone_labels, Some(node))),
            Err(Miss::Absent) => Ok(response.authoritative(query, zone_labels, None)),
            Err(Miss::Pending(name)) => Err(Wait::Catalog(name)),
            // SERVFAIL would stop musl's search, and so break external names during an outage.
            Err(Miss::Unknown) => Ok(response.error(ResponseCode::NXDomain)),
        }
    }

    /// Answers a request, whose encoding is `packet`.
    pub(crate) async fn answer(
        &self,
        request: &Message,
        packet: &[u8],
        client: IpAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let fail = |code| self.fail(request, transport, code);
        let mut is_routed = false;
        for _ in 0..MAX_WAITS {
            match self.try_answer(request, client, transport, is_routed) {
                Ok(response) => return response,
                Err(Wait::Catalog(name)) => self.shared.catalog.answered(&name).await,
                Err(Wait::Router) => match self.shared.router.as_ref()?.route().await {
                    true => is_routed = true,
                    false => break,
                },
                Err(Wait::Upstream) if self.trusts_all || is_local(client) => {
                    self.shared.forwarded.fetch_add(1, Relaxed);
                    let forwarded = self.shared.forwarder.forward(request, packet, transport);
                    return forwarded.await.map_or_else(fail, Some);
                }
                Err(Wait::Upstream) => return fail(ResponseCode::Refused),
            }
        }
        fail(ResponseCode::ServFail)
    }

    /// An alias replaces only the addresses of an outside name, and not its MX or TXT records.
    fn dotted_alias(
        &self,
        name: &str,
        kind: RecordType,
        client: IpAddr,
    ) -> Option<(usize, Result<Node, Miss>)> {
        let (catalog, name) = (&self.shared.catalog, name.trim_end_matches('.'));
        if !kind.is_ip_addr() || !name.contains('.') {
            return None;
        }
        let target = catalog.alias_for(client.to_canonical(), name)?;
        let mut labels = vec![target.name.as_str()];
        labels.extend(target.namespace.as_str().rsplit('/'));
        Some((0, service_node(catalog, &labels)))
    }

    /// Returns the number of labels of the name's zone and the name's node.
    fn resolve(&self, labels: &[&str]) -> Option<(usize, Result<Node, Miss>)> {
        self.shared.zones.iter().find_map(|(zone, resolve)| {
            let (relative, suffix) = labels.split_at(labels.len().checked_sub(zone.len())?);
            (zone.as_slice() == suffix)
                .then(|| (zone.len(), resolve(&self.shared.catalog, relative)))
        })
    }
}

/// Lowers the case, and masks bytes such as `.` and `/` that a label of a service cannot have.
fn normalize(name: &Name) -> String {
    let mut text = Vec::with_capacity(name.len() + 1);
    for label in name {
        text.extend(label.iter().map(|byte| match byte.to_ascii_lowercase() {
            byte @ (b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_') => byte,
            _ => b'?',
        }));
        text.push(b'.');
    }
    String::from_utf8(text).unwrap_or_default()
}
