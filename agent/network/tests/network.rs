//! Real namespaces, veth pairs and nftables rules, inside a network namespace of each test's own.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kelson_agent_network::nftables::{Kind, Table, TableId};
use kelson_agent_network::{
    HostFirewall, HostPorts, Netns, Network, NetworkError, PortFilter, PortMapping, PortScope,
    Published, Sandbox, Subnet, cluster_nsswitch_conf, cluster_resolv_conf, lists_twin,
    release_orphaned_ports,
};
use kelson_testkit::{Look, containers, wait_for};

const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const DEADLINE: Duration = Duration::from_secs(20);

fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn inside<T: Send>(sandbox: &Sandbox, work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            rustix::thread::move_into_link_name_space(sandbox.namespace.as_fd(), None).unwrap();
            work()
        });
        thread.join().unwrap()
    })
}

/// Maps 8080 to 80, for TCP and UDP.
fn ports(sandbox: &Sandbox) -> Published {
    let port = |is_udp| PortMapping {
        is_udp,
        host: 8080,
        container: 80,
        scope: PortScope::Node,
    };
    Published {
        address: sandbox.address,
        ports: vec![port(false), port(true)],
    }
}

fn is_open(address: Ipv4Addr, port: u16) -> bool {
    TcpStream::connect_timeout(&SocketAddr::from((address, port)), DEADLINE).is_ok()
}

fn network() -> Network {
    Network::new(Path::new("agent"), None, Subnet::default())
}

#[test]
fn a_published_port_is_reached_from_the_host_a_neighbour_and_itself() {
    if !containers::enter() {
        return;
    }
    sh("busybox ip addr add 192.0.2.1/32 dev lo");
    let network = network();
    let [server, client] = [(); 2].map(|()| network.create().unwrap());
    let _listener = inside(&server, || TcpListener::bind("0.0.0.0:80").unwrap());
    let receiver = inside(&server, || UdpSocket::bind("0.0.0.0:80").unwrap());
    assert!(!is_open(HOST, 8080));
    network.publish(1, ports(&server)).unwrap();
    assert!(is_open(HOST, 8080) && is_open(Ipv4Addr::LOCALHOST, 8080));
    assert!(inside(&client, || is_open(HOST, 8080)) && inside(&server, || is_open(HOST, 8080)));
    UdpSocket::bind((HOST, 0))
        .unwrap()
        .send_to(b"hi", (HOST, 8080))
        .unwrap();
    receiver.set_read_timeout(Some(DEADLINE)).unwrap();
    assert_eq!(receiver.recv(&mut [0; 8]).unwrap(), 2);
    network.unpublish(1).unwrap();
    assert!(!is_open(HOST, 8080));
}

#[test]
fn another_host_keeps_its_source_address_and_sees_the_agents() {
    if !containers::enter() {
        return;
    }
    // A namespace whose link has been renamed stands for the other host.
    let lan = Network::new(Path::new("lan"), None, "192.0.2.0/24".parse().unwrap());
    let remote = lan.create().unwrap();
    lan.restore(BTreeMap::new()).unwrap();
    let link = format!("busybox ip link set kelson{:08x}", remote.address.to_bits());
    sh(&format!(
        "{link} down; {link} name lan; busybox ip link set lan up"
    ));
    let network = Network::new(Path::new("agent"), Some(HOST), Subnet::default());
    let container = network.create().unwrap();
    network.publish(1, ports(&container)).unwrap();
    let [near, far] =
        [&container, &remote].map(|it| inside(it, || TcpListener::bind("0.0.0.0:80").unwrap()));
    assert!(inside(&remote, || is_open(HOST, 8080)));
    assert_eq!(near.accept().unwrap().1.ip(), IpAddr::from(remote.address));
    assert!(inside(&container, || is_open(remote.address, 80)));
    assert_eq!(far.accept().unwrap().1.ip(), IpAddr::from(HOST));
    assert!(inside(&container, || is_open(
        Subnet::default().gateway(),
        8080
    )));
    let direct = SocketAddr::from((container.address, 80));
    assert!(
        inside(&remote, || TcpStream::connect_timeout(
            &direct,
            Duration::from_millis(300)
        ))
        .is_err()
    );
}

#[test]
fn mappings_survive_a_late_predecessor_a_flush_and_a_restart() {
    if !containers::enter() {
        return;
    }
    let before = network();
    let [old, new] = [(); 2].map(|()| before.create().unwrap());
    let _listener = inside(&new, || TcpListener::bind("0.0.0.0:80").unwrap());
    before.publish(1, ports(&old)).unwrap();
    sh("nft flush ruleset");
    before.publish(2, ports(&new)).unwrap();
    before.unpublish(1).unwrap();
    assert!(is_open(Ipv4Addr::LOCALHOST, 8080));
    sh("nft flush ruleset");
    assert!(before.repair().unwrap());
    assert!(is_open(Ipv4Addr::LOCALHOST, 8080));
    sh("nft flush chain $(nft list tables | sort | head -1 | cut -d' ' -f2-) from_host");
    assert!(before.repair().unwrap());
    assert!(is_open(Ipv4Addr::LOCALHOST, 8080));
    sh("echo 0 > /proc/sys/net/ipv4/ip_forward");
    assert!(before.repair().unwrap());
    assert_eq!(sh("cat /proc/sys/net/ipv4/ip_forward"), "1\n");
    sh("nft add table ip other; nft delete table ip other");
    assert!(!before.repair().unwrap());
    drop(before);
    let after = network();
    after.restore([(2, ports(&new))].into()).unwrap();
    assert!(is_open(Ipv4Addr::LOCALHOST, 8080));
    assert!(![old.address, new.address].contains(&after.create().unwrap().address));
    after.restore(BTreeMap::new()).unwrap();
    assert_eq!(sh("nft list ruleset"), "");
}

#[test]
fn a_port_is_released_once_its_container_and_its_agent_are_both_gone() {
    if !containers::enter() {
        return;
    }
    let (first, successor) = (network(), Path::new("successor"));
    let [gone, running] = [(); 2].map(|()| first.create().unwrap());
    let _server = inside(&running, || TcpListener::bind("0.0.0.0:80").unwrap());
    let (mut stale, mut live) = (ports(&gone), ports(&running));
    stale
        .ports
        .iter_mut()
        .for_each(|it| it.scope = PortScope::Loopback);
    live.ports.iter_mut().for_each(|it| it.host = 8081);
    first.publish(1, stale).unwrap();
    first.publish(2, live).unwrap();
    let link = kelson_agent_network::interface_of(gone.address);
    sh(&format!("busybox ip link delete {link}"));
    release_orphaned_ports(successor).unwrap();
    assert!(!first.repair().unwrap(), "a running agent keeps its table");

    drop(first);
    let _process = TcpListener::bind("0.0.0.0:8080").unwrap();
    let diverted = SocketAddr::from((Ipv4Addr::LOCALHOST, 8080));
    assert!(TcpStream::connect_timeout(&diverted, Duration::from_millis(300)).is_err());
    release_orphaned_ports(successor).unwrap();
    assert!(is_open(Ipv4Addr::LOCALHOST, 8080) && is_open(Ipv4Addr::LOCALHOST, 8081));
    assert!(!sh("nft list ruleset").contains("8080"));
}

#[test]
fn a_persistent_table_outlives_its_owner_until_it_is_replaced_or_removed() {
    if !containers::enter() {
        return;
    }
    let data_dir = sh("mktemp -d");
    let data_dir = Path::new(data_dir.trim());
    let id = TableId::of(Kind::Policy, data_dir);
    let abandon = |chain: &str| {
        let mut table = Table::open(id, data_dir).unwrap();
        table.install(&format!("chain {chain} {{ }}"), &[]).unwrap();
        drop(table);
        let chains = sh("nft flush ruleset; nft list ruleset | grep -o 'chain [a-z]*'");
        assert_eq!(chains, format!("chain {chain}\n"));
    };
    abandon("one");
    abandon("two");
    Table::delete(id).unwrap();
    assert_eq!(sh("nft list tables"), "");
    abandon("three");
    std::fs::remove_dir(data_dir).unwrap();
    let look = || {
        Ok(match sh("nft list tables") {
            tables if tables.is_empty() => Look::Found(()),
            tables => Look::NotYet(tables),
        })
    };
    wait_for("the holder exits", DEADLINE, look).unwrap();
}

/// A renamed table would stay behind on an upgraded node.
#[test]
fn tables_keep_their_released_names() {
    for (kind, name) in [
        (Kind::Containers, "kelson_000000ab"),
        (Kind::Nodes, "kelson_nodes_000000ab"),
        (Kind::Ports, "kelson_ports_000000ab"),
        (Kind::Tunnel, "kelson_tunnel_000000ab"),
        (Kind::Policy, "kelson_policy_000000ab"),
        (Kind::VirtualIps, "kelson_vip_000000ab"),
        (Kind::VirtualIpsCopy, "kelson_vip_000000ab_copy"),
    ] {
        assert_eq!(TableId::new(kind, 0xab).to_string(), name);
    }
}

#[test]
fn a_rootless_agent_maps_more_ports_than_one_transaction_holds() {
    if !containers::enter() {
        return;
    }
    let router = Netns::create().unwrap();
    let network = network().within(router.clone());
    let port = |host| PortMapping {
        is_udp: false,
        host,
        container: 80,
        scope: PortScope::Loopback,
    };
    // The first installs the table, and the second replaces each of its elements.
    for task in [1, 2] {
        let address = Subnet::default().gateway().to_bits() + task;
        let published = Published {
            address: address.into(),
            ports: (20_000..24_000).map(port).collect(),
        };
        network.publish(task.into(), published.clone()).unwrap();
        let read = || HostPorts::of_agent(Path::new("agent"));
        let mut mapped = router.enter(read).unwrap().unwrap();
        mapped.sort_by_key(|it| it.1.host);
        assert!(mapped.iter().all(|it| it.0 == published.address));
        assert!(mapped.iter().map(|it| &it.1).eq(&published.ports));
    }
}

#[test]
fn a_saved_ruleset_is_flagged_unless_it_loads() {
    if !containers::enter() {
        return;
    }
    let network = network();
    let _container = network.create().unwrap();
    sh("nft add table ip own");
    for (filter, loads) in [
        ("cat", false),
        ("sed '/^table [a-z]* kelson_/,/^}/d'", true),
    ] {
        let saved = sh(&format!("echo flush ruleset; nft list ruleset | {filter}"));
        assert!(saved.contains("table ip own"));
        assert_eq!(lists_twin(&saved), !loads);
        let load = format!("nft -f - <<'END' || echo failed\n{saved}END");
        assert_eq!(sh(&load).is_empty(), loads);
    }
}

#[test]
fn a_udp_sender_that_keeps_its_socket_reaches_each_new_container() {
    if !containers::enter() {
        return;
    }
    let (network, sender) = (network(), UdpSocket::bind("127.0.0.1:0").unwrap());
    let send = || sender.send_to(b"hi", "127.0.0.1:8080").unwrap();
    for task in 1..=2 {
        let container = network.create().unwrap();
        let receiver = inside(&container, || UdpSocket::bind("0.0.0.0:80").unwrap());
        receiver.set_read_timeout(Some(DEADLINE)).unwrap();
        send();
        network.publish(task, ports(&container)).unwrap();
        send();
        assert_eq!(receiver.recv(&mut [0; 8]).unwrap(), 2);
        network.unpublish(task).unwrap();
    }
}

#[test]
fn cluster_dns_keeps_the_search_domains_and_options_of_the_host() {
    let long = "x".repeat(250);
    let host = format!(
        "domain old\nnameserver ::1\nsearch\t. {long} lan # a\r\noptions ndots:5 edns0 retry:2"
    );
    assert_eq!(
        cluster_resolv_conf(HOST, &["a.b", "b"], 2, &host),
        "nameserver 192.0.2.1\nsearch a.b b lan\noptions ndots:2 edns0 retry:2\n"
    );
}

#[test]
fn the_name_service_switch_is_replaced_only_if_it_bypasses_dns() {
    for kept in ["", "#hosts: resolve", "hosts:\tfiles dns # resolve\n"] {
        assert_eq!(cluster_nsswitch_conf(kept), None);
    }
    let resolved = "hosts: files myhostname resolve [!UNAVAIL=return] dns\npasswd: sss";
    assert_eq!(
        cluster_nsswitch_conf(resolved).unwrap(),
        "passwd: sss\nhosts: files myhostname dns\n"
    );
    assert_eq!(
        cluster_nsswitch_conf("hosts: files").unwrap(),
        "hosts: files dns\n"
    );
}

#[test]
fn a_full_or_overlapping_subnet_is_an_error_and_addresses_return() {
    if !containers::enter() {
        return;
    }
    sh("busybox ip route add 10.213.7.0/24 dev lo");
    assert!(matches!(network().create(), Err(NetworkError::Overlap(..))));
    let small = Network::new(Path::new("agent"), None, "10.9.0.0/29".parse().unwrap());
    let all = [(); 5].map(|()| small.create().unwrap());
    assert!(matches!(small.create(), Err(NetworkError::Exhausted(_))));
    drop(all);
    let look = || {
        Ok(small
            .create()
            .map_or_else(|it| Look::NotYet(it.to_string()), Look::Found))
    };
    wait_for("an address is free again", DEADLINE, look).unwrap();
}

#[test]
fn accept_rules_open_a_dropping_firewall_and_leave_other_rules_alone() {
    if let Err(error) = containers::tool("iptables") {
        return kelson_testkit::skip(error.to_string());
    }
    if !containers::enter() {
        return;
    }
    let network = Network::new(Path::new("agent"), None, Subnet::default());
    let [server, client] = [(); 2].map(|()| network.create().unwrap());
    let _listener = inside(&server, || TcpListener::bind("0.0.0.0:80").unwrap());
    let connects = || inside(&client, || is_open(server.address, 80));
    let foreign = sh("iptables -P FORWARD DROP; iptables -S; iptables -A FORWARD -j REJECT");
    let apply = |nodes: &[&str]| {
        let nodes = Vec::from_iter(nodes.iter().map(|it| it.parse().unwrap()));
        HostFirewall::new(Path::new("agent"), &nodes, (20_000, 31_999))
            .apply()
            .unwrap()
    };
    assert!(apply(&["192.0.2.0/24"]) && !connects());
    sh("iptables -D FORWARD -j REJECT");
    assert!(connects());
    assert!(!apply(&["192.0.2.0/24"]));
    assert!(apply(&["198.51.100.0/24"]) && !sh("iptables -S").contains("192.0.2.0"));
    assert!(!apply(&[]));
    assert_eq!(sh("iptables -S"), foreign);
}

#[test]
fn the_port_filter_of_a_killed_agent_is_deleted_and_that_of_a_running_one_stays() {
    if !containers::enter() {
        return;
    }
    let tables = || sh("nft list tables");
    let [running, next] = ["running", "next"].map(Path::new);
    let mut first = PortFilter::new(running).unwrap();
    first.apply(&[], std::iter::empty()).unwrap();
    let of_first = tables();
    sh("nft add table inet kelson_ports_00000000");
    let mut second = PortFilter::new(next).unwrap();
    wait_for("the orphan is deleted", DEADLINE, || {
        second.apply(&[], std::iter::empty())?;
        Ok(match tables() {
            left if left.contains("kelson_ports_00000000") => Look::NotYet(left),
            _ => Look::Found(()),
        })
    })
    .unwrap();
    let left = tables();
    assert!(of_first.lines().all(|it| left.contains(it)), "{left}");
    PortFilter::remove(running).unwrap();
    PortFilter::remove(next).unwrap();
}
