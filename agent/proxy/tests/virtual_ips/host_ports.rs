//! The same host ports under a root and a rootless agent.

use kelson_agent_network::Netns;
use kelson_agent_proxy::vip::HostPortService;
use rustix::process::{DumpableBehavior, Resource, getrlimit, set_dumpable_behavior, setrlimit};
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities, set_keep_capabilities};
use socket2::{Domain, Socket, Type};

use super::task_addresses::node;
use super::*;

const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const PUBLIC: u16 = 8001;
const CLUSTER: u16 = 8002;
const LOOPBACK: u16 = 8003;

#[test]
fn a_root_agent_publishes_ports_to_their_scope() {
    if containers::enter() {
        check_host_ports(|| {}, true);
    }
}

#[test]
fn a_rootless_agent_publishes_ports_to_their_scope() {
    if containers::enter() {
        check_host_ports(drop_root, false);
    }
}

#[test]
fn a_rootless_agent_drops_outside_syns_if_it_may_attach_a_socket_filter() {
    let keep_net_admin = || {
        set_keep_capabilities(true).unwrap();
        drop_root();
        let sets = CapabilitySets {
            effective: CapabilitySet::NET_ADMIN,
            permitted: CapabilitySet::NET_ADMIN,
            inheritable: CapabilitySet::empty(),
        };
        set_capabilities(None, sets).unwrap();
    };
    if containers::enter() {
        check_host_ports(keep_net_admin, true);
    }
}

#[test]
fn a_rootless_agent_installs_more_than_fits_into_one_transaction() {
    if !containers::enter() {
        return;
    }
    drop_root();
    let directory = Arc::new(tempfile::tempdir_in("/tmp").unwrap());
    let router = Netns::create_for_agent(directory.path()).unwrap();
    let network = Network::new(directory.path(), None, Subnet::default()).within(router.clone());
    let task = Netns::create().unwrap();
    let address = network.connect(&task, None, false).unwrap();
    serve_addresses(&task);
    let ports = (PUBLIC..PUBLIC + 2000)
        .map(|host| PortMapping {
            is_udp: false,
            host,
            container: 80,
            scope: PortScope::Cluster,
        })
        .collect();
    network
        .restore([(1, Published { address, ports })].into())
        .unwrap();
    let (catalog, nth) = (Catalog::default(), |it: u16| {
        Ipv4Addr::from_bits(WEB.to_bits() + u32::from(it))
    });
    catalog.apply(snapshot(WEB));
    catalog.apply((0..2000).flat_map(|it| {
        [
            service(nth(it)),
            endpoint(nth(it), (LOCAL, PUBLIC + it), true),
            endpoint(WEB, (HOST, PUBLIC + it), true),
        ]
    }));
    let start = || {
        let proxy = Proxy::start(LOCAL, catalog.clone(), Arc::clone(&directory));
        proxy
            .runtime
            .block_on(proxy.ips.attach(Attachment::Shared))
            .unwrap();
        proxy
    };
    drop(start());
    let proxy = thread::scope(|scope| {
        let successor = scope.spawn(start);
        loop {
            let is_installed = successor.is_finished();
            let stream = task
                .enter(|| TcpStream::connect((nth(1999), 80)))
                .unwrap()
                .unwrap();
            assert!(seen_address(Ok(stream)).is_some());
            if is_installed {
                return successor.join().unwrap();
            }
        }
    });
    let backends = || {
        let rules = router.enter(|| sh("nft list ruleset")).unwrap();
        rules.matches(&format!(": {HOST} . ")).count()
    };
    assert_eq!(backends(), 2 * 2000);
    catalog.apply((0..1900).map(|it| endpoint(WEB, (HOST, PUBLIC + it), false)));
    proxy
        .runtime
        .block_on(proxy.ips.attach(Attachment::Shared))
        .unwrap();
    assert_eq!(backends(), 2 * 100);
}

/// A rootless agent whose task serves [`PUBLIC`] over TCP and UDP, and the next port over TCP.
struct RootlessTask {
    ports: HostPortService,
    network: Network,
    address: Ipv4Addr,
    _held: (Runtime, TempDir),
}

impl RootlessTask {
    fn start(open_files: u64) -> Self {
        drop_root();
        let (directory, runtime) = (
            tempfile::tempdir_in("/tmp").unwrap(),
            Runtime::new().unwrap(),
        );
        let network = Network::new(directory.path(), None, Subnet::default())
            .within(Netns::create_for_agent(directory.path()).unwrap());
        let task = Netns::create().unwrap();
        let address = network.connect(&task, None, false).unwrap();
        serve_addresses(&task);
        let port = |host, is_udp| PortMapping {
            is_udp,
            host,
            container: 80,
            scope: PortScope::Node,
        };
        let ports = vec![
            port(PUBLIC, false),
            port(PUBLIC + 1, false),
            port(PUBLIC, true),
        ];
        network.publish(1, Published { address, ports }).unwrap();
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = Some(open_files);
        setrlimit(Resource::Nofile, limit).unwrap();
        let settings = Settings {
            data_dir: directory.path().into(),
            address: None,
        };
        let ports = runtime
            .block_on(async { HostPortService::start(settings, Catalog::default(), Vec::new()) });
        runtime.block_on(ports.sync(&[PUBLIC])).unwrap();
        // The clients and the server are in this process too.
        limit.current = limit.maximum;
        setrlimit(Resource::Nofile, limit).unwrap();
        Self {
            ports,
            network,
            address,
            _held: (runtime, directory),
        }
    }

    fn await_problem(&self, text: &str) {
        eventually(text, || self.ports.problems().concat().contains(text));
    }
}

#[test]
fn a_rootless_task_without_a_task_address_is_reached_only_at_its_host_ports() {
    if !containers::enter() {
        return;
    }
    let server = RootlessTask::start(1024);
    let neighbour = Netns::create().unwrap();
    server.network.connect(&neighbour, None, false).unwrap();
    let dial = |to: (Ipv4Addr, u16), limit| {
        neighbour
            .enter(|| TcpStream::connect_timeout(&to.into(), limit))
            .unwrap()
    };
    assert!(seen_address(dial((Subnet::default().gateway(), PUBLIC), DEADLINE)).is_some());
    assert!(dial((server.address, 80), Duration::from_millis(300)).is_err());
}

#[test]
fn a_saturated_rootless_port_is_reported_and_leaves_capacity_for_the_others() {
    if !containers::enter() {
        return;
    }
    let server = RootlessTask::start(256);
    let mut open = Vec::from_iter((0..100).map(|_| TcpStream::connect((LOCAL, PUBLIC))));
    assert_eq!(seen_address(open.pop().unwrap()), None);
    assert!(seen_address(TcpStream::connect((LOCAL, PUBLIC + 1))).is_some());
    server.await_problem("8001/tcp");
    assert!(seen_address(open.swap_remove(0)).is_some());
    drop(open);
    eventually("the port accepts again", || {
        seen_address(TcpStream::connect((LOCAL, PUBLIC))).is_some()
    });
}

#[test]
fn a_rootless_udp_port_keeps_its_flows_and_evicts_the_least_recently_used() {
    if !containers::enter() {
        return;
    }
    let server = RootlessTask::start(4096);
    // Each flow has its own source port, which the server returns.
    let source_port = |client: &UdpSocket| {
        client.set_read_timeout(Some(DEADLINE)).unwrap();
        client.send_to(b"p", (LOCAL, PUBLIC)).unwrap();
        let mut port = [0; 2];
        client.recv(&mut port).unwrap();
        port
    };
    let clients = Vec::from_iter((0..1000).map(|_| UdpSocket::bind((LOCAL, 0)).unwrap()));
    let (early, late) = clients.split_at(700);
    let ports = Vec::from_iter(early.iter().map(source_port));
    let flows = || early.iter().zip(&ports);
    assert!(
        flows()
            .rev()
            .all(|(client, port)| source_port(client) == *port)
    );
    assert_eq!(server.ports.problems(), [""; 0]);
    assert!(late.iter().all(|it| source_port(it) == source_port(it)));
    assert!(
        flows()
            .take(100)
            .all(|(client, port)| source_port(client) == *port)
    );
    server.await_problem("8001/udp");
}

fn drop_root() {
    containers::share_checkout().unwrap();
    #[expect(
        unsafe_code,
        reason = "only the C library changes the user of all threads"
    )]
    let results = unsafe { [libc::setgid(4321), libc::setuid(4321)] };
    assert_eq!(results, [0, 0]);
    set_dumpable_behavior(DumpableBehavior::Dumpable).unwrap();
}

/// Sends each client its address: over TCP, only once it has finished sending.
fn serve_addresses(task: &Netns) {
    let tcp = task
        .enter(|| TcpListener::bind("0.0.0.0:80"))
        .flatten()
        .unwrap();
    let udp = task
        .enter(|| UdpSocket::bind("0.0.0.0:80"))
        .flatten()
        .unwrap();
    thread::spawn(move || {
        let mut request = [0];
        while let Ok((_, client)) = udp.recv_from(&mut request) {
            let reply = match &request {
                b"p" => client.port().to_be_bytes().to_vec(),
                _ => client.ip().to_string().into_bytes(),
            };
            udp.send_to(&reply, client).unwrap();
        }
    });
    thread::spawn(move || {
        while let Ok((mut stream, client)) = tcp.accept() {
            thread::spawn(move || {
                io::read_to_string(&stream).and_then(|_| write!(stream, "{}", client.ip()))
            });
        }
    });
}

fn seen_address(stream: io::Result<TcpStream>) -> Option<Ipv4Addr> {
    let stream = stream.ok()?;
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.shutdown(Shutdown::Write).ok()?;
    io::read_to_string(stream).ok()?.parse().ok()
}

fn check_host_ports(switch_user: fn(), drops_syns: bool) {
    let assert_denied = |outsider: io::Result<TcpStream>| match drops_syns {
        true => assert_eq!(outsider.unwrap_err().kind(), ErrorKind::TimedOut),
        false => assert_eq!(seen_address(outsider), None),
    };
    let remote = other_host();
    // Another program's marks admit no packet. Tailscale uses this byte.
    sh("nft 'add table ip vpn
        add chain ip vpn marks { type filter hook forward priority -5; }
        add rule ip vpn marks meta mark set 0xff0000 ct mark set ct mark | 0xff0000'");
    let (udp, mut sockets) = inside(&remote, || {
        let sockets = (0..64).map(|_| Socket::new(Domain::IPV4, Type::STREAM, None).unwrap());
        (
            UdpSocket::bind("0.0.0.0:0").unwrap(),
            Vec::from_iter(sockets),
        )
    });
    let mut from_outside = |port, limit| {
        let socket = sockets.pop().unwrap();
        socket
            .connect_timeout(&SocketAddr::from((HOST, port)).into(), limit)
            .map(|()| TcpStream::from(socket))
    };
    switch_user();
    let (directory, runtime, catalog) = (
        tempfile::tempdir_in("/tmp").unwrap(),
        Runtime::new().unwrap(),
        Catalog::default(),
    );
    let data_dir = directory.path();
    std::fs::create_dir(data_dir.join("network")).unwrap();
    let router =
        Netns::of_agent(data_dir).unwrap_or_else(|| Netns::create_for_agent(data_dir).unwrap());
    let network = Network::new(data_dir, Some(HOST), Subnet::default()).within(router);
    let tasks @ [server, client] = &[(); 2].map(|()| Netns::create().unwrap());
    let [address, neighbour] = tasks
        .each_ref()
        .map(|it| network.connect(it, None, false).unwrap());
    serve_addresses(server);
    let ports = [
        (false, PUBLIC, PortScope::Node),
        (true, PUBLIC, PortScope::Node),
        (false, CLUSTER, PortScope::Cluster),
        (false, LOOPBACK, PortScope::Loopback),
    ];
    let ports = ports
        .map(|(is_udp, host, scope)| PortMapping {
            is_udp,
            host,
            container: 80,
            scope,
        })
        .into();
    network.publish(1, Published { address, ports }).unwrap();
    let _context = runtime.enter();
    let start = |sockets| {
        HostPortService::start(
            Settings {
                data_dir: data_dir.into(),
                address: Some(HOST),
            },
            catalog.clone(),
            sockets,
        )
    };
    let sync = |it: &HostPortService| {
        runtime
            .block_on(it.sync(&[PUBLIC, CLUSTER, LOOPBACK]))
            .unwrap()
    };
    let old = start(Vec::new());
    sync(&old);

    for port in [CLUSTER, LOOPBACK] {
        assert_denied(from_outside(port, Duration::from_millis(300)));
        assert_eq!(
            seen_address(client.enter(|| TcpStream::connect((HOST, port))).unwrap()),
            Some(neighbour)
        );
        assert!(seen_address(TcpStream::connect((HOST, port))).is_some());
        assert_eq!(
            seen_address(TcpStream::connect((LOCAL, port))).is_some(),
            port == LOOPBACK
        );
    }
    // More nodes than a socket filter can list one by one.
    let scattered = |it: u16| Ipv4Addr::from_bits(0xc612_0000 + u32::from(it) * 3);
    catalog.apply((3..5000).map(|it: u16| node(it.into(), scattered(it), Vec::new())));
    sync(&old);
    assert_denied(from_outside(CLUSTER, Duration::from_millis(300)));
    catalog.apply([node(2, remote.address, Vec::new())]);
    sync(&old);
    assert_eq!(
        seen_address(from_outside(CLUSTER, DEADLINE)),
        Some(remote.address)
    );

    let mut open = Vec::from_iter((0..50).map(|_| from_outside(PUBLIC, DEADLINE)));
    let new = start(
        runtime
            .block_on(old.sockets())
            .iter()
            .map(|it| it.try_clone().unwrap())
            .collect(),
    );
    let drained = runtime.spawn(async move { old.hand_over().await });
    sync(&new);
    open.push(from_outside(PUBLIC, DEADLINE));
    assert!(
        open.into_iter()
            .all(|it| seen_address(it) == Some(remote.address))
    );
    runtime.block_on(drained).unwrap();
    udp.set_read_timeout(Some(DEADLINE)).unwrap();
    udp.connect((HOST, PUBLIC)).unwrap();
    let mut reply = vec![0; 16];
    let length = udp.send(b"?").and_then(|_| udp.recv(&mut reply)).unwrap();
    reply.truncate(length);
    assert_eq!(reply, remote.address.to_string().as_bytes());

    network.unpublish(1).unwrap();
    sync(&new);
    assert!(is_refused(HOST, PUBLIC) && is_refused(LOCAL, LOOPBACK));
    runtime.block_on(new.remove());
}
