//! The tunnel without encryption.

use std::net::UdpSocket;

use kelson_agent_catalog::Catalog;
use kelson_agent_network::Sandbox;
use kelson_agent_proxy::TunnelKeeper;
use kelson_model::discovery::Change;
use kelson_model::id::AgentId;
use kelson_model::task_network::{Block, Encryption, NetworkSettings, NetworkView, Node};
use kelson_testkit::containers;

use crate::hosts::{
    DEVICE, Host, TIMEOUT, announce, are_linked, exchange, inside, linked, sh, until,
};

fn assert_source_is_kept([one, other]: &[Host; 2]) {
    assert_eq!(
        exchange(&one.container, other.direct(), &other.server),
        one.container.address
    );
}

#[test]
fn the_tunnel_keeps_sources_repairs_itself_and_ends_with_the_last_peer() {
    if !containers::enter() {
        return;
    }
    let mut hosts = linked::<2>();
    assert_source_is_kept(&hosts);
    assert_eq!(
        Some(exchange(
            &hosts[0].host,
            hosts[1].direct(),
            &hosts[1].server
        )),
        hosts[0].node.own_address()
    );
    let damage = [
        &format!("busybox ip link del {DEVICE}"),
        "busybox ip route del 10.216.1.0/24",
        "nft flush ruleset",
    ];
    for (repairs, script) in (1..).zip(damage) {
        hosts[0].run(script);
        until(&mut hosts, script, |it| {
            it[0].keeper.report().repairs == repairs && are_linked(it)
        });
        assert_source_is_kept(&hosts);
    }

    // A successor adopts the device and its paths before any probe.
    let (host, link) = (&mut hosts[0], format!("busybox ip link show {DEVICE}"));
    let (before, stored) = (host.run(&link), std::mem::take(&mut host.catalog));
    host.catalog.apply(stored.snapshot().changes());
    host.keeper = TunnelKeeper::new(host.directory.path(), host.catalog.clone());
    inside(&host.host, || host.keeper.reconcile(false));
    // The uplink has an MTU of 1440.
    assert!(
        before.contains("mtu 1390") && host.run(&link) == before,
        "{before}"
    );
    assert!(are_linked(&hosts));

    hosts[0]
        .catalog
        .apply([Change::RemoveNode(hosts[1].node.agent)]);
    until(&mut hosts, "nothing is left", |it| {
        let all = it[0].run("busybox ip link; busybox ip route; nft list tables");
        [DEVICE, "unreachable", "kelson_tunnel"]
            .iter()
            .all(|it| !all.contains(it))
    });
}

#[test]
fn every_flow_hashes_to_an_accepted_source_port() {
    if !containers::enter() {
        return;
    }
    let [one, other] = linked();
    let receiver = inside(&other.container, || UdpSocket::bind("0.0.0.0:9").unwrap());
    receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
    inside(&one.container, || {
        // About eight flows for each source port of VXLAN.
        for port in 10_000..14_096 {
            let sender = UdpSocket::bind(("0.0.0.0", port)).unwrap();
            sender.send_to(b"x", (other.container.address, 9)).unwrap();
            assert_eq!(receiver.recv_from(&mut [0]).unwrap().1.port(), port);
        }
    });
}

#[test]
fn two_agents_of_a_host_share_one_tunnel() {
    if !containers::enter() {
        return;
    }
    let mut hosts = linked::<2>();
    let blocks = vec![Block::of([10, 216, 9, 0].into())];
    let sibling = Node {
        agent: AgentId(9),
        blocks,
        ..hosts[0].node.clone()
    };
    for host in &hosts {
        host.catalog.apply([Change::PutNode(sibling.clone())]);
    }
    let (catalog, directory) = (Catalog::default(), tempfile::tempdir().unwrap());
    let view = NetworkView {
        agent: sibling.agent,
        ..hosts[0].catalog.network().view().unwrap()
    };
    catalog.apply(
        hosts[0]
            .catalog
            .snapshot()
            .changes()
            .chain([Change::Network(view)]),
    );
    let mut keeper = TunnelKeeper::new(directory.path(), catalog);
    inside(&hosts[0].host, || keeper.reconcile(true));
    until(&mut hosts, "the sibling has taken over", are_linked);
    assert_source_is_kept(&hosts);
    assert_eq!(
        Some(exchange(
            &hosts[0].host,
            hosts[1].direct(),
            &hosts[1].server
        )),
        sibling.own_address()
    );
}

#[test]
fn blocked_ports_a_low_mtu_and_an_overlap_are_reported() {
    if !containers::enter() {
        return;
    }
    let mut hosts = linked::<2>();
    let reports = |reason| move |it: &[Host]| it[0].reason().as_deref() == Some(reason);
    for (matching, reason) in [("", "PortBlocked"), ("ip length > 1400", "MtuTooLarge")] {
        let chain = format!(
            "chain cut {{ type filter hook forward priority -9; udp dport {{ 7461, 20099 }} {matching} drop; }}"
        );
        sh(&format!(
            "nft 'add table cut; flush table cut; table cut {{ {chain}; }}'"
        ));
        until(&mut hosts, reason, reports(reason));
        assert_eq!(hosts[0].path_to(&hosts[1]), Some(hosts[1].port(20_000)));
        exchange(&hosts[0].container, hosts[1].port(20_000), &hosts[1].server);
    }
    announce(
        &hosts,
        NetworkSettings {
            mtu: Some(1400),
            ..Default::default()
        },
    );
    until(&mut hosts, "the lower MTU works", are_linked);
    hosts[0].run("busybox ip route add 10.0.0.0/8 dev eth0");
    until(&mut hosts, "the overlap is found", reports("RangeOverlap"));
    assert_source_is_kept(&hosts);
}

#[test]
fn a_new_range_that_overlaps_a_route_leaves_old_addresses_working() {
    if !containers::enter() {
        return;
    }
    let mut hosts = linked::<2>();
    hosts[0].run("busybox ip route add 10.60.0.0/16 dev eth0");
    for (index, host) in (0..).zip(&mut hosts) {
        host.node.blocks.push(Block::of([10, 60, index, 0].into()));
    }
    announce(
        &hosts,
        NetworkSettings {
            range: "10.60.0.0/16".parse().unwrap(),
            ..Default::default()
        },
    );
    until(&mut hosts, "the overlap is found", |it| {
        it[0].reason().is_some()
    });
    assert_source_is_kept(&hosts);
    let old = std::mem::replace(&mut hosts[1].container.address, [10, 60, 1, 2].into());
    assert_eq!(hosts[0].path_to(&hosts[1]), Some(hosts[1].port(20_000)));
    hosts[1].container.address = old;
    announce(&hosts, NetworkSettings::default());
    until(&mut hosts, "the condition clears", are_linked);
}

#[test]
fn only_the_kernel_of_a_node_can_send_into_the_tunnel() {
    if !containers::enter() {
        return;
    }
    let [one, other, outsider] = linked();
    let receiver = inside(&other.container, || UdpSocket::bind("0.0.0.0:9").unwrap());
    let send = |from: &Sandbox, port: u16, to: u16, tag: u8| {
        let (vxlan, own) = ([8, 0, 0, 0, 0, 0, 7, 0], other.host.address.octets());
        let ethernet = [&[2, 0x6b], &own[..], &[2, 0, 0, 0, 0, 1, 8, 0]].concat();
        let ip = [
            0x45, 0, 0, 29, 0, 0, 0, 0, 64, 17, 0x64, 0x1d, 10, 216, 0, 2, 10, 216, 1, 2,
        ];
        let packet = [&vxlan[..], &ethernet, &ip, &[0, 9, 0, 9, 0, 9, 0, 0, tag]].concat();
        let socket = inside(from, || UdpSocket::bind(("0.0.0.0", port)).unwrap());
        socket.send_to(&packet, other.port(to)).unwrap();
    };
    for to in [7461, 20_099] {
        send(&outsider.host, 600, to, 1);
        send(&one.container, 600, to, 2);
        send(&other.container, 600, to, 3);
        send(&one.host, 40_000, to, 4);
        send(&one.host, 600, to, 5);
        let mut tag = [0];
        receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
        receiver.recv(&mut tag).unwrap();
        assert_eq!(tag, [5]);
    }
}

#[test]
fn a_node_that_cannot_encrypt_does_not_fall_back_to_clear_text() {
    if !containers::enter() {
        return;
    }
    let mut hosts = linked::<2>();
    hosts[0].node.public_key = None;
    announce(
        &hosts,
        NetworkSettings {
            encryption: Encryption::WireGuard,
            ..Default::default()
        },
    );
    until(&mut hosts, "the failure is reported", |it| {
        it[0].reason().is_some()
    });
    let [one, other] = &hosts;
    assert_eq!(
        [one.path_to(other), other.path_to(one), one.path_to(one)],
        [None, None, Some(one.direct())]
    );
    one.run("nft flush ruleset");
    let socket = inside(&one.host, || UdpSocket::bind("0.0.0.0:0").unwrap());
    let targets = [
        other.direct(),
        other.port(20_000),
        other.port(53),
        other.port(7460),
    ];
    assert_eq!(
        targets.map(|it| socket.send_to(b"x", it).is_ok()),
        [false, false, false, true],
        "{:?}",
        one.keeper.report()
    );
}
