//! Generated policies against real connections, in a network namespace of each test's own.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kelson_agent_catalog::{Catalog, Changed, TunnelState, Watch};
use kelson_agent_network::{
    Netns, Network, Origin, PortMapping, PortScope, Published, Subnet, abort_socket, interface_of,
};
use kelson_agent_proxy::Enforcer;
use kelson_model::agent::PortRange;
use kelson_model::discovery::Change;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::object::ObjectKey;
use kelson_model::policy::{Direction, Policy};
use kelson_model::policy_check::{Directory, Flow, Identity, Owner, PolicyChange, TaskPort};
use kelson_model::task_network::{Block, NetworkSettings, NetworkView, Node};
use kelson_model::template::Protocol::{self, Tcp, Udp};
use kelson_testkit::containers;
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};

const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const OUTSIDER: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 7);
const DEADLINE: Duration = Duration::from_secs(20);
const TASKS: [(&str, &str); 5] = [
    ("shop", "db"),
    ("shop", "web"),
    ("shop", "web"),
    ("shop/eu", "web"),
    ("shops", "db"),
];
/// The last one is not declared.
const PORTS: [(Protocol, u16); 4] = [(Tcp, 8080), (Tcp, 5432), (Udp, 5432), (Tcp, 9000)];

fn sh(script: &str) {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Echoes on every port until the process exits.
fn serve(netns: &Netns) {
    for (protocol, port) in PORTS {
        let any = (Ipv4Addr::UNSPECIFIED, port);
        if protocol == Udp {
            let socket = netns.enter(|| UdpSocket::bind(any)).unwrap().unwrap();
            std::thread::spawn(move || {
                while let Ok((_, from)) = socket.recv_from(&mut [0]) {
                    socket.send_to(b"x", from).unwrap();
                }
            });
            continue;
        }
        let listener = netns.enter(|| TcpListener::bind(any)).unwrap().unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                std::thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
            }
        });
    }
}

/// Every denial in these tests is explicit, so silence is a failure.
fn echoes(mut socket: &Socket) -> bool {
    let outcome = socket
        .write_all(b"x")
        .and_then(|()| socket.read_exact(&mut [0]));
    assert!(
        !matches!(&outcome, Err(it) if it.kind() == ErrorKind::WouldBlock),
        "{socket:?}"
    );
    outcome.is_ok()
}

fn dial(
    netns: &Netns,
    origin: Option<Origin>,
    protocol: Protocol,
    to: SocketAddr,
) -> Option<Socket> {
    let kind = if protocol == Udp {
        Type::DGRAM
    } else {
        Type::STREAM
    };
    let socket = netns
        .enter(|| Socket::new(Domain::IPV4, kind, None))
        .unwrap()
        .unwrap();
    socket.set_mark(origin.map_or(0, Origin::bit)).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    if netns.is_host() {
        socket.bind(&SocketAddr::from((HOST, 0)).into()).unwrap();
    }
    if let Err(error) = socket.connect_timeout(&to.into(), DEADLINE) {
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{to}");
        return None;
    }
    echoes(&socket).then_some(socket)
}

struct World {
    data: tempfile::TempDir,
    network: Network,
    catalog: Catalog,
    watch: Watch,
    enforcer: Enforcer,
    tasks: Vec<(Netns, Identity)>,
    policies: BTreeMap<Owner, Policy>,
}

impl World {
    fn new() -> Self {
        sh("busybox ip addr add 192.0.2.1/32 dev lo; echo 0 >/proc/sys/net/ipv4/icmp_ratemask");
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir(data.path().join("proxy")).unwrap();
        let (directory, catalog) = (data.path(), Catalog::default());
        let (agent, block) = (AgentId(1), Block::of([10, 216, 0, 0].into()));
        catalog.apply([
            Change::Network(NetworkView {
                settings: NetworkSettings::default(),
                id: 1,
                agent,
            }),
            Change::PutNode(Node {
                agent,
                name: "one".to_owned(),
                address: HOST.into(),
                host: "one".to_owned(),
                blocks: vec![block],
                is_routed: true,
                is_ready: true,
                public_key: None,
                ports: PortRange {
                    first: 20_000,
                    last: 20_999,
                },
                static_ports: Vec::new(),
            }),
            Change::Synced {
                index: 1,
                is_complete: true,
                range: ([10, 214, 0, 0].into(), 16),
            },
        ]);
        let mut world = Self {
            network: Network::new(directory, Some(HOST), Subnet::default()),
            watch: catalog.watch(),
            enforcer: Enforcer::new(directory, Some(Netns::default()), catalog.clone()),
            catalog,
            data,
            tasks: Vec::new(),
            policies: BTreeMap::new(),
        };
        TASKS.iter().for_each(|it| world.start(it.0, it.1));
        world
    }

    fn host_at(&self, address: Ipv4Addr) -> Netns {
        let netns = Netns::create().unwrap();
        self.network.connect(&netns, Some(address), false).unwrap();
        serve(&netns);
        netns
    }

    fn start(&mut self, namespace: &str, name: &str) {
        let number = u8::try_from(self.tasks.len()).unwrap() + 2;
        let address = Ipv4Addr::new(10, 216, 0, number);
        let ports = ["http", "sql", "gossip"]
            .into_iter()
            .zip(PORTS)
            .zip(20_000 + 10 * u16::from(number)..);
        let ports = Vec::from_iter(ports.map(|((name, (protocol, bound)), host)| TaskPort {
            name: name.to_owned(),
            protocol,
            bound,
            host,
            service: (bound == 8080).then_some(80),
        }));
        let mapped = ports.iter().map(|it| PortMapping {
            is_udp: it.protocol == Udp,
            host: it.host,
            container: it.bound,
            scope: PortScope::Node,
        });
        self.network
            .publish(
                number.into(),
                Published {
                    address,
                    ports: mapped.collect(),
                },
            )
            .unwrap();
        let identity = Identity {
            task: TaskId(number.into()),
            workload: ObjectKey::new("Service", namespace.parse().unwrap(), name),
            agent: AgentId(1),
            node: Some(HOST.into()),
            address: Some(address.into()),
            ports,
            owners: [].into(),
            is_protected: false,
        };
        self.tasks.push((self.host_at(address), identity));
    }

    fn set(&mut self, owner: Owner, policy: Value) {
        let policy: Policy = serde_json::from_value(policy).unwrap();
        self.policies.remove(&owner);
        self.policies
            .extend(policy.restricts().then(|| (owner.clone(), policy.clone())));
        let mut changes = vec![match policy.restricts() {
            true => PolicyChange::PutPolicy(owner, policy),
            false => PolicyChange::RemovePolicy(owner),
        }];
        for (_, task) in &mut self.tasks {
            let owners = self.policies.keys().filter(|it| match it {
                Owner::Namespace(it) => task.workload.namespace.is_within(it),
                Owner::Template(key, _) | Owner::RemovedTemplate(key, _) => *key == task.workload,
            });
            task.owners = owners.cloned().collect();
            changes.push(PolicyChange::PutTask(task.clone().into()));
        }
        self.apply(changes);
    }

    fn apply(&mut self, changes: Vec<PolicyChange>) {
        self.catalog.apply(changes.into_iter().map(Change::Policy));
        self.enforcer
            .enforce(Changed::default(), &mut self.watch)
            .unwrap();
    }

    fn owner(&self, task: usize) -> Owner {
        Owner::Template(self.tasks[task].1.workload.clone(), 0)
    }

    fn allows(&self, flow: Flow) -> bool {
        let directory = Directory::new(self.tasks.iter().map(|it| &it.1));
        let check = |it| {
            directory
                .connection(flow)
                .check(it, |it| self.policies.get(it).cloned())
        };
        !Direction::BOTH
            .into_iter()
            .flat_map(check)
            .any(|it| it.is_denial())
    }

    /// Connects a task to the first one, by its host port.
    fn dial_db(&self, client: usize) -> Option<Socket> {
        dial(
            &self.tasks[client].0,
            None,
            Tcp,
            (HOST, self.tasks[0].1.ports[1].host).into(),
        )
    }
}

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        usize::try_from(self.0 >> 33).unwrap() % limit
    }

    fn rule(&mut self, direction: Direction) -> Value {
        let (namespace, name) = TASKS[self.below(TASKS.len())];
        let cidr = ["192.0.2.0/24", "198.51.100.7", "10.216.0.4/31", "0.0.0.0/0"][self.below(4)];
        let mut rule = match self.below(6) {
            0 => json!({"workload": format!("Service/{name}")}),
            1 => json!({"workload": format!("Service/{name}"), "namespace": namespace}),
            2 => json!({"cidr": cidr}),
            3 => json!({"cidr": "0.0.0.0/0", "except": ["10.216.0.0/30", "192.0.2.1"]}),
            4 if direction == Direction::Inbound => json!({"ingress": true}),
            _ => json!({"namespace": namespace}),
        };
        let ports = json!([80, 8080, "sql", "5432/udp", 9000, "absent"]);
        rule["ports"] = (0..self.below(3))
            .map(|_| ports[self.below(6)].clone())
            .collect();
        rule
    }

    fn policy(&mut self) -> Value {
        let mut policy = json!({});
        for direction in Direction::BOTH {
            if self.below(2) == 0 {
                policy[direction.field()] =
                    (0..self.below(6)).map(|_| self.rule(direction)).collect();
            }
        }
        policy
    }
}

/// `KELSON_POLICY_SEED` selects other policies.
#[test]
fn generated_policies_agree_with_new_and_open_connections() {
    if !containers::enter() {
        return;
    }
    let seed = std::env::var("KELSON_POLICY_SEED").map_or(1, |it| it.parse().unwrap());
    let (mut world, mut random) = (World::new(), Random(seed));
    let outsider = world.host_at(OUTSIDER);
    let mut clients = Vec::from_iter(
        world
            .tasks
            .iter()
            .map(|it| (it.0.clone(), it.1.address.unwrap(), None)),
    );
    clients.push((outsider, OUTSIDER.into(), None));
    clients.extend(
        [None, Some(Origin::Ingress), Some(Origin::Probe)]
            .map(|it| (Netns::default(), IpAddr::V4(HOST), it)),
    );
    // The protocol, the dialed address and the one that it leads to.
    let mut targets = Vec::<(Protocol, SocketAddr, SocketAddr)>::new();
    for address in clients.iter().map(|it| it.1).filter(|it| *it != HOST) {
        targets
            .extend(PORTS.map(|(protocol, port)| {
                (protocol, (address, port).into(), (address, port).into())
            }));
    }
    for (_, task) in &world.tasks {
        let address = task.address.unwrap();
        targets.extend(task.ports.iter().map(|it| {
            (
                it.protocol,
                (HOST, it.host).into(),
                (address, it.bound).into(),
            )
        }));
    }
    let (mut open, mut outcomes) = (BTreeMap::<_, Socket>::new(), BTreeMap::<_, u32>::new());
    for round in 0..16 {
        let owner = match random.below(8) {
            task @ 0..5 => world.owner(task),
            other => Owner::Namespace(TASKS[other - 3].0.parse().unwrap()),
        };
        world.set(owner, random.policy());
        for (client, (netns, source, origin)) in clients.iter().enumerate() {
            // The ingress and the probes use only TCP.
            let usable = targets.iter().filter(|it| origin.is_none() || it.0 == Tcp);
            for &(protocol, dialed, destination) in usable {
                let is_ingress = *origin == Some(Origin::Ingress);
                let flow = Flow {
                    source: *source,
                    source_node: None,
                    tasks_behind: None,
                    is_ingress,
                    destination,
                    protocol,
                };
                let expected = *origin == Some(Origin::Probe) || world.allows(flow);
                let old = open
                    .remove(&(client, protocol, dialed))
                    .map(|it| echoes(&it));
                let new = dial(netns, *origin, protocol, dialed);
                assert_eq!(
                    (new.is_some(), old.unwrap_or(expected)),
                    (expected, expected),
                    "seed {seed}, round {round}: {flow:?} by {dialed} under {:#?}",
                    world.policies
                );
                open.extend(new.map(|it| ((client, protocol, dialed), it)));
                *outcomes.entry((expected, old.is_some())).or_default() += 1;
            }
        }
    }
    assert_eq!(
        outcomes.len(),
        4,
        "some are opened, kept, cut and refused: {outcomes:?}"
    );
}

#[test]
fn rules_and_connections_survive_a_firewall_reload_and_the_exit_of_their_owner() {
    if !containers::enter() {
        return;
    }
    let mut world = World::new();
    let policy = json!({"allowFrom": [{"workload": "Service/web"}]});
    world.set(world.owner(0), policy.clone());
    let open = world.dial_db(1).unwrap();
    let holds =
        |world: &World| echoes(&open) && world.dial_db(2).is_some() && world.dial_db(3).is_none();
    sh("nft flush ruleset");
    assert!(holds(&world));
    assert!(world.network.repair().unwrap());
    world.set(world.owner(0), policy);
    let flows = world.enforcer.flows().unwrap();
    let flows = Vec::from_iter(
        flows
            .iter()
            .map(|(it, count)| format!("{count} {} {}", it.source, it.destination)),
    );
    assert_eq!(
        flows,
        [
            "1 10.216.0.3 10.216.0.2:5432",
            "1 10.216.0.4 10.216.0.2:5432"
        ]
    );
    world.enforcer = Enforcer::new(Path::new("/nonexistent"), None, Catalog::default());
    sh("nft flush ruleset");
    assert!(holds(&world));
    assert!(world.network.repair().unwrap());
    world.network = Network::new(Path::new("/nonexistent"), None, Subnet::default());
    assert!(holds(&world));

    // Without the agent, a reload closes the host ports.
    sh("nft flush ruleset");
    let reaches_db = |client: usize| {
        dial(
            &world.tasks[client].0,
            None,
            Tcp,
            ([10, 216, 0, 2], 5432).into(),
        )
        .is_some()
    };
    assert!(reaches_db(1) && !reaches_db(3));
    let bind = |task: usize, address| {
        world.tasks[task]
            .0
            .enter(|| UdpSocket::bind(address))
            .unwrap()
            .unwrap()
    };
    world.tasks[3]
        .0
        .enter(|| sh("busybox ip addr add 10.216.0.3/32 dev lo"))
        .unwrap();
    let server = bind(0, "10.216.0.2:9001");
    server.set_read_timeout(Some(DEADLINE)).unwrap();
    for (task, source) in [(3, "10.216.0.3:3"), (1, "10.216.0.3:1")] {
        bind(task, source).send_to(b"x", "10.216.0.2:9001").unwrap();
    }
    assert_eq!(
        server.recv_from(&mut [0]).unwrap().1.port(),
        1,
        "a forged source is dropped"
    );
}

#[test]
fn a_client_waits_for_its_record() {
    if !containers::enter() {
        return;
    }
    let mut world = World::new();
    world.set(
        world.owner(0),
        json!({"allowFrom": [{"workload": "Service/web"}]}),
    );
    world.start("shop", "web");
    let (netns, identity) = world.tasks[5].clone();
    let db = SocketAddr::from(([10, 216, 0, 2], 5432));
    let early = netns.enter(|| TcpStream::connect_timeout(&db, Duration::from_millis(100)));
    assert_eq!(early.unwrap().unwrap_err().kind(), ErrorKind::TimedOut);
    world.apply(vec![PolicyChange::PutTask(identity.into())]);
    assert!(world.dial_db(5).is_some());
}

#[test]
fn a_task_that_the_catalog_drops_keeps_its_identity_and_lists_while_it_runs() {
    if !containers::enter() {
        return;
    }
    let mut world = World::new();
    let web = json!([{"workload": "Service/web"}]);
    world.set(world.owner(0), json!({"allowFrom": web, "allowTo": web}));
    let open = world.dial_db(1).unwrap();
    let holds = |world: &World| {
        let from_db = |to: u8| {
            dial(
                &world.tasks[0].0,
                None,
                Tcp,
                ([10, 216, 0, to], 8080).into(),
            )
        };
        let all = [world.dial_db(1), from_db(4), world.dial_db(3), from_db(5)];
        echoes(&open) && all.map(|it| it.is_some()) == [true, true, false, false]
    };
    let restart = |world: &mut World| {
        world.enforcer = Enforcer::new(
            world.data.path(),
            Some(Netns::default()),
            world.catalog.clone(),
        );
        world.watch = world.catalog.watch();
        world.apply(Vec::new());
    };
    let closed: Policy = serde_json::from_value(json!({"allowFrom": []})).unwrap();
    for change in [
        PolicyChange::RemoveTask(world.tasks[0].1.task),
        PolicyChange::RemoveTask(world.tasks[1].1.task),
        PolicyChange::RemovePolicy(world.owner(0)),
        // The version that a backup has.
        PolicyChange::PutPolicy(world.owner(0), closed.clone()),
    ] {
        world.apply(vec![change.clone()]);
        assert!(holds(&world), "{change:?}");
        restart(&mut world);
        assert!(holds(&world), "after a restart: {change:?}");
    }
    let shop = Owner::Namespace("shop".parse().unwrap());
    world.apply(vec![PolicyChange::PutPolicy(shop, closed)]);
    assert!(!echoes(&open) && world.dial_db(1).is_none());

    let saved = world.data.path().join("proxy/policy");
    let is_kept = || {
        std::fs::read_to_string(&saved)
            .unwrap()
            .contains("10.216.0.2")
    };
    assert!(is_kept());
    sh(&format!(
        "busybox ip link del {}",
        interface_of(Ipv4Addr::new(10, 216, 0, 2))
    ));
    restart(&mut world);
    assert!(!is_kept());
}

#[test]
fn aborting_a_connection_that_has_ended_spares_the_listener() {
    if !containers::enter() {
        return;
    }
    let (host, server) = (Netns::default(), SocketAddrV4::new(HOST, 5432));
    sh("busybox ip addr add 192.0.2.1/32 dev lo");
    serve(&host);
    abort_socket(server, SocketAddrV4::new(HOST, 1)).unwrap();
    let client = dial(&host, None, Tcp, server.into()).unwrap();
    abort_socket(
        server,
        client.local_addr().unwrap().as_socket_ipv4().unwrap(),
    )
    .unwrap();
    assert_eq!(
        (&client).read(&mut [0]).unwrap_err().kind(),
        ErrorKind::ConnectionReset
    );
}

#[test]
fn the_ports_of_a_cut_connection_are_usable_once_it_is_allowed_again() {
    if !containers::enter() {
        return;
    }
    let mut world = World::new();
    let only_port = || std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "40000 40000");
    world.tasks[1].0.enter(only_port).unwrap().unwrap();
    for _ in 0..2 {
        world.set(world.owner(0), json!({}));
        let open = world.dial_db(1).unwrap();
        world.set(world.owner(0), json!({"allowFrom": []}));
        assert!(!echoes(&open));
    }
}

#[test]
fn a_remote_host_port_obeys_exceptions_and_is_redirected_only_into_a_working_tunnel() {
    if !containers::enter() {
        return;
    }
    let mut world = World::new();
    let (address, mut task) = (Ipv4Addr::new(10, 216, 1, 2), world.tasks[4].1.clone());
    let _hosts = [OUTSIDER, address].map(|it| world.host_at(it));
    let node = Node {
        agent: AgentId(2),
        address: OUTSIDER.into(),
        host: "two".to_owned(),
        blocks: vec![Block::of(address.into())],
        ..world.catalog.network().own().unwrap().clone()
    };
    (task.task, task.agent, task.is_protected) = (TaskId(99), node.agent, true);
    (task.node, task.address, task.ports[0].host) =
        (Some(node.address), Some(address.into()), 9000);
    world.catalog.apply([
        Change::PutNode(node),
        Change::Policy(PolicyChange::PutTask(task.into())),
    ]);
    let connect = |world: &World| dial(&world.tasks[0].0, None, Tcp, (OUTSIDER, 9000).into());
    let except = |it: &str| json!({"allowTo": [{"cidr": "0.0.0.0/0", "except": [it]}]});
    world.set(world.owner(0), except("10.216.1.2"));
    let open = connect(&world).unwrap();
    world.set(world.owner(0), except("10.0.0.0/8"));
    assert!(!echoes(&open) && connect(&world).is_none());
    world.set(world.owner(0), json!({"allowTo": [{"cidr": "10.216.1.2"}]}));
    assert!(connect(&world).is_none());
    world.catalog.set_tunnel(TunnelState {
        verified: [OUTSIDER.into()].into(),
        ..TunnelState::default()
    });
    world.apply(Vec::new());
    assert!(connect(&world).is_some());
}
