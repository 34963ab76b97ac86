//! Wires DNS, virtual IPs and the ingress to one catalog.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use crate::dns::{Router, Server, Upstreams};
use crate::vip::{HostPortService, ServeDns, VirtualIps};
use kelson_agent_catalog::Catalog;
use kelson_agent_ingress::{Config, Ingress, Limits, Telemetry};
use kelson_agent_network::Netns;
use kelson_model::agent::ProxyReport;
use kelson_model::discovery::Peers;
use kelson_model::node_health::NodeCondition;
use tokio::sync::watch;

use crate::control::Status;
use crate::directory::Directory;
use crate::firewall_rules::FirewallRules;
use crate::host_ports::inherit_sockets;
use crate::listeners::{Listeners, is_resolved};
use crate::policy::Enforcer;
use crate::probes::Findings;
use crate::restricted_ports::RestrictedPorts;
use crate::settings::{Launch, Settings, StartError, TELEMETRY, parse_network};
use crate::store::Store;
use crate::tunnel::SharedTunnel;

/// The network services of this node.
pub(crate) struct Node {
    launch: Launch,
    addresses: ProxyReport,
    unbound: Vec<StartError>,
    pub(crate) catalog: Catalog,
    pub(crate) store: Arc<Store>,
    pub(crate) dns: Server,
    pub(crate) virtual_ips: VirtualIps,
    pub(crate) policy: Arc<Enforcer>,
    pub(crate) host_ports: HostPortService,
    pub(crate) restricted_ports: RestrictedPorts,
    pub(crate) ingress: Option<Ingress>,
    pub(crate) firewall: Arc<FirewallRules>,
    pub(crate) tunnel: SharedTunnel,
    pub(crate) peers: watch::Sender<Peers>,
    pub(crate) findings: watch::Sender<Findings>,
    pub(crate) blocked_containers: watch::Sender<Option<NodeCondition>>,
    /// The problem with the host's saved firewall rules.
    pub(crate) saved_ruleset: watch::Sender<Option<String>>,
    /// Whether an open stream has delivered a snapshot.
    pub(crate) is_synced: AtomicBool,
    /// Whether that stream had a change that this release cannot read.
    pub(crate) has_skipped: AtomicBool,
}

/// Filled late, because DNS and virtual IPs each need the other.
#[derive(Debug, Default)]
struct LateRouter(OnceLock<VirtualIps>);

impl Router for LateRouter {
    fn is_routed(&self, address: Ipv4Addr) -> bool {
        self.0.wait().is_routed(address)
    }

    fn route(&self) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(self.0.wait().ensure())
    }
}

impl Node {
    /// Loads the stored state. Blocks, and needs a runtime context.
    pub(crate) fn start(
        data_dir: &Path,
        launch: Launch,
        listeners: &Listeners,
    ) -> Result<Self, StartError> {
        let (directory, catalog) = (Directory::of(data_dir), Catalog::default());
        let store = Store::load(directory.file("catalog.jsonl"), catalog.clone());
        let tunnel = SharedTunnel::start(data_dir, catalog.clone());
        let policy = Arc::new(Enforcer::new(
            data_dir,
            Netns::of_agent(data_dir),
            catalog.clone(),
        ));
        let ingress = ingress(data_dir, &launch.settings, &catalog)?;
        let ingress = ingress.map(|it| it.with_sockets(policy.clone()));
        let router = Arc::new(LateRouter::default());
        let own = listeners.dns.0.local_addr()?;
        let path = "/etc/resolv.conf".into();
        let upstreams = launch.settings.upstreams.clone();
        let settings = crate::dns::Settings {
            upstreams: upstreams.map_or(Upstreams::File { path, own }, Upstreams::Fixed),
            mesos_domain: launch.settings.mesos_domain.clone(),
            router: Some(router.clone()),
        };
        let dns = Server::new(catalog.clone(), settings);
        let settings = crate::vip::Settings {
            data_dir: data_dir.to_owned(),
            address: launch.address,
        };
        let host_ports = HostPortService::start(
            settings.clone(),
            catalog.clone(),
            inherit_sockets(&directory)?,
        );
        let start = || VirtualIps::start(settings, catalog.clone(), serve_tasks(&dns));
        let address = |it: &Option<TcpListener>| Some(it.as_ref()?.local_addr().ok()?.to_string());
        Ok(Self {
            virtual_ips: router.0.get_or_init(start).clone(),
            host_ports,
            restricted_ports: RestrictedPorts::new(data_dir, catalog.clone()),
            addresses: ProxyReport {
                dns: Some(own.to_string()),
                ingress: address(&listeners.ingress),
                ingress_tls: address(&listeners.ingress_tls),
                ..ProxyReport::default()
            },
            firewall: Arc::new(FirewallRules::new(
                data_dir,
                &launch.settings,
                catalog.clone(),
            )),
            tunnel,
            peers: watch::Sender::default(),
            findings: watch::Sender::default(),
            saved_ruleset: watch::Sender::default(),
            blocked_containers: watch::Sender::default(),
            launch,
            unbound: listeners.failures.clone(),
            catalog,
            store: Arc::new(store),
            dns,
            policy,
            ingress,
            is_synced: AtomicBool::new(false),
            has_skipped: AtomicBool::new(false),
        })
    }

    pub(crate) fn status(&self) -> Status {
        let mut problems = Vec::from_iter(self.policy.problem());
        problems.extend(self.virtual_ips.problems());
        problems.extend(self.unbound.iter().map(ToString::to_string));
        problems.extend(self.host_ports.problems());
        problems.extend(self.restricted_ports.problem.borrow().clone());
        problems.extend(self.store.problem());
        let tunnel = self.tunnel.report.borrow().clone();
        problems.extend(tunnel.problem);
        problems.extend(self.firewall.problem.borrow().clone());
        if self.has_skipped.load(Relaxed) {
            problems.push("cannot read some services or Routes; upgrade the agent".to_owned());
        }
        problems.extend(self.ingress.iter().flat_map(Ingress::problems));
        problems.extend(self.saved_ruleset.borrow().clone());
        Status {
            launch: self.launch.clone(),
            probes: self.findings.borrow().report.clone(),
            blocked_containers: self.blocked_containers.borrow().clone(),
            tunnel: tunnel.condition,
            wants_successor: self.unbound.iter().any(is_resolved),
            report: ProxyReport {
                problems,
                repairs: self.virtual_ips.repairs()
                    + self.firewall.repairs.load(Relaxed)
                    + tunnel.repairs,
                ..self.addresses.clone()
            },
        }
    }
}

fn ingress(
    data_dir: &Path,
    settings: &Settings,
    catalog: &Catalog,
) -> Result<Option<Ingress>, StartError> {
    if settings.ingress.or(settings.ingress_tls).is_none() {
        return Ok(None);
    }
    let networks = |all: &[String]| {
        all.iter()
            .map(|it| parse_network(it).map_err(StartError::Other))
            .collect::<Result<Vec<_>, _>>()
    };
    let is_enabled = |name| {
        settings
            .telemetry
            .as_ref()
            .is_none_or(|all| all.iter().any(|it| it == name))
    };
    let [metrics, access_log, request_ids] = TELEMETRY.map(is_enabled);
    let config = Config {
        state_dir: Directory::of(data_dir).file("ingress"),
        trusted_proxies: networks(&settings.trusted_proxies)?,
        proxy_protocol: networks(&settings.proxy_protocol)?,
        workers: std::thread::available_parallelism().map_or(1, usize::from),
        limits: Limits::default(),
        telemetry: Telemetry {
            data_dir: data_dir.to_owned(),
            metrics,
            access_log,
            request_ids,
        },
    };
    Ok(Some(Ingress::new(catalog.clone(), config)))
}

fn serve_tasks(dns: &Server) -> ServeDns {
    let dns = dns.trusting_all_clients();
    Arc::new(move |udp, tcp| {
        let dns = dns.clone();
        Box::pin(async move {
            if let Err(error) = dns.serve(udp, tcp, std::future::pending()).await {
                tracing::error!(%error, "cannot serve DNS to tasks");
            }
        })
    })
}
