//! Hosts behind a router in the test's namespace, each with a tunnel and one container.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kelson_agent_catalog::Catalog;
use kelson_agent_network::{Network, PortMapping, PortScope, Published, Sandbox};
use kelson_agent_proxy::{Directory, TunnelKeeper, tunnel_attributes};
use kelson_model::agent::PortRange;
use kelson_model::discovery::{Change, Endpoint};
use kelson_model::id::AgentId;
use kelson_model::task_network::{Block, NetworkSettings, NetworkView, Node, PUBLIC_KEY};
use kelson_testkit::{Look, wait_for};
use serde_json::json;
use tempfile::TempDir;

pub(crate) const DEVICE: &str = "kelson-00000007";
pub(crate) const TEXT: &[u8] = b"confidential";
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn inside<T: Send>(sandbox: &Sandbox, work: impl FnOnce() -> T + Send) -> T {
    let enter = || {
        rustix::thread::move_into_link_name_space(sandbox.namespace.as_fd(), None).unwrap();
        work()
    };
    std::thread::scope(|scope| scope.spawn(enter).join().unwrap())
}

pub(crate) fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Exchanges many full packets, and returns the client's address as the server saw it.
pub(crate) fn exchange(from: &Sandbox, to: SocketAddr, server: &TcpListener) -> IpAddr {
    let client = inside(from, || TcpStream::connect_timeout(&to, TIMEOUT).unwrap());
    let ((accepted, source), sent) = (server.accept().unwrap(), TEXT.repeat(500));
    for (mut sender, mut receiver) in [(&client, &accepted), (&accepted, &client)] {
        let mut received = vec![0; sent.len()];
        sender.write_all(&sent).unwrap();
        receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
        receiver.read_exact(&mut received).unwrap();
        assert!(received == sent);
    }
    source.ip()
}

pub(crate) struct Host {
    pub(crate) host: Sandbox,
    pub(crate) container: Sandbox,
    /// Port 80 of the container, which has the host port 20000.
    pub(crate) server: TcpListener,
    pub(crate) node: Node,
    pub(crate) catalog: Catalog,
    pub(crate) keeper: TunnelKeeper,
    pub(crate) directory: TempDir,
    pub(crate) network: Network,
}

impl Host {
    pub(crate) fn create<const N: usize>() -> [Self; N] {
        let router = Network::new(Path::new("router"), None, "192.0.2.0/24".parse().unwrap());
        std::array::from_fn(|index| {
            Self::on(router.create().unwrap(), u8::try_from(index).unwrap())
        })
    }

    fn on(host: Sandbox, index: u8) -> Self {
        let (directory, catalog) = (TempDir::new().unwrap(), Catalog::default());
        Directory::of(directory.path()).open_log().unwrap();
        let address = Ipv4Addr::new(10, 216, index, 2);
        let network = Network::new(directory.path(), Some(host.address), Default::default());
        let (container, attributes) = inside(&host, || {
            sh("echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter");
            let container = network.create_at(Some(address)).unwrap();
            let ports = vec![PortMapping {
                is_udp: false,
                host: 20_000,
                container: 80,
                scope: PortScope::Node,
            }];
            network.publish(1, Published { address, ports }).unwrap();
            (
                container,
                tunnel_attributes(directory.path(), Some(host.address)),
            )
        });
        Self {
            node: Node {
                agent: AgentId(index.into()),
                name: format!("node-{index}"),
                address: host.address.into(),
                host: index.to_string(),
                blocks: vec![Block::of(address.into())],
                is_routed: true,
                is_ready: true,
                public_key: attributes
                    .into_iter()
                    .find(|it| it.0 == PUBLIC_KEY)
                    .map(|it| it.1),
                ports: PortRange {
                    first: 20_000,
                    last: 20_099,
                },
                static_ports: vec![53],
            },
            server: inside(&container, || TcpListener::bind("0.0.0.0:80").unwrap()),
            keeper: TunnelKeeper::new(directory.path(), catalog.clone()),
            host,
            container,
            catalog,
            directory,
            network,
        }
    }

    pub(crate) fn run(&self, script: &str) -> String {
        inside(&self.host, || sh(script))
    }

    pub(crate) fn direct(&self) -> SocketAddr {
        (self.container.address, 80).into()
    }

    pub(crate) fn port(&self, port: u16) -> SocketAddr {
        (self.host.address, port).into()
    }

    /// Where this host connects to another's container.
    pub(crate) fn path_to(&self, other: &Self) -> Option<SocketAddr> {
        let endpoint = json!({
            "task": 1, "slot": "0", "generation": 1, "isReady": true,
            "address": other.host.address, "taskAddress": other.container.address,
            "ports": [{"name": "http", "protocol": "tcp", "hostPort": 20_000, "containerPort": 80}],
        });
        let endpoint: Endpoint = serde_json::from_value(endpoint).unwrap();
        self.catalog.network().target(&endpoint, &endpoint.ports[0])
    }

    pub(crate) fn reason(&self) -> Option<String> {
        self.keeper.report().condition.map(|it| it.reason)
    }
}

/// Hosts of which the first two share a working tunnel.
pub(crate) fn linked<const N: usize>() -> [Host; N] {
    let mut hosts = Host::create();
    announce(&hosts[..2], NetworkSettings::default());
    until(&mut hosts, "the tunnel is up", are_linked);
    hosts
}

pub(crate) fn announce(hosts: &[Host], settings: NetworkSettings) {
    for host in hosts {
        let view = NetworkView {
            settings,
            id: 7,
            agent: host.node.agent,
        };
        host.catalog.apply(
            hosts
                .iter()
                .map(|it| Change::PutNode(it.node.clone()))
                .chain([Change::Network(view)]),
        );
    }
}

/// Runs rounds on all hosts until a condition holds.
pub(crate) fn until(hosts: &mut [Host], what: &str, is_done: impl Fn(&[Host]) -> bool) {
    let look = || {
        for Host { host, keeper, .. } in &mut *hosts {
            inside(host, || {
                keeper.reconcile(true);
                keeper.probe(true);
            });
        }
        Ok(match is_done(hosts) {
            true => Look::Found(()),
            false => Look::NotYet(format!(
                "{:?}",
                Vec::from_iter(hosts.iter().map(|it| it.keeper.report()))
            )),
        })
    };
    wait_for(what, TIMEOUT, look).unwrap();
}

/// Whether the first two hosts use each other's task addresses.
pub(crate) fn are_linked(hosts: &[Host]) -> bool {
    [(0, 1), (1, 0)].iter().all(|&(from, to)| {
        hosts[from].path_to(&hosts[to]) == Some(hosts[to].direct())
            && hosts[from].reason().is_none()
    })
}
