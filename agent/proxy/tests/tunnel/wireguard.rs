//! The encrypted tunnel, in a guest whose kernel has WireGuard.

use std::io::Read as _;
use std::net::{TcpListener, UdpSocket};

use kelson_agent_network::Sandbox;
use kelson_agent_proxy::TunnelKeeper;
use kelson_model::task_network::{Encryption, NetworkSettings};
use kelson_testkit::vm::{Vm, is_guest};
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use socket2::{Domain, Socket, Type};

use crate::hosts::{DEVICE, Host, TEXT, TIMEOUT, announce, are_linked, exchange, inside, until};

/// Returns whether the router between the hosts sees the text during an action.
fn leaks(action: impl FnOnce()) -> bool {
    let all_protocols = i32::from(3_u16.to_be());
    let mut capture = Socket::new(Domain::PACKET, Type::RAW, Some(all_protocols.into())).unwrap();
    set_socket_recv_buffer_size_force(&capture, 64 << 20).unwrap();
    capture.set_nonblocking(true).unwrap();
    action();
    let mut packet = vec![0; 1 << 16];
    while let Ok(length) = capture.read(&mut packet) {
        if packet[..length].windows(TEXT.len()).any(|it| it == TEXT) {
            return true;
        }
    }
    false
}

fn udp(at: &Sandbox, port: u16) -> UdpSocket {
    let socket = inside(at, || UdpSocket::bind(("0.0.0.0", port)).unwrap());
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

/// Uses a task address, the host ports of a container and a process, and a static UDP port.
fn assert_every_path([one, other, _]: &[Host; 3], is_clear: bool) {
    let process = inside(&other.host, || {
        TcpListener::bind(other.port(20_001)).unwrap()
    });
    for from in [&one.container, &one.host] {
        for (to, server) in [
            (other.direct(), &other.server),
            (other.port(20_000), &other.server),
            (other.port(20_001), &process),
        ] {
            assert_eq!(
                leaks(|| _ = exchange(from, to, server)),
                is_clear,
                "{from:?} to {to}"
            );
        }
        let (client, server, mut buffer) = (udp(from, 0), udp(&other.host, 53), [0; 4096]);
        let fragmented = || {
            client.send_to(&TEXT.repeat(200), other.port(53)).unwrap();
            let (length, source) = server.recv_from(&mut buffer).unwrap();
            server.send_to(&buffer[..length], source).unwrap();
            assert_eq!(
                client.recv_from(&mut buffer).unwrap(),
                (length, other.port(53))
            );
        };
        assert_eq!(leaks(fragmented), is_clear, "{from:?} over UDP");
    }
}

const PROXY_DOWN: &str = "nft flush ruleset # while the proxy is down";

#[test]
#[ignore = "boots a virtual machine: cargo xtask test --suite vm"]
fn in_a_vm_a_packet_capture_shows_no_task_traffic_in_clear_text() {
    if !is_guest() {
        let vm = Vm::builder().packages(&["nftables", "busybox-static"]);
        let mut vm = vm
            .file(std::env::current_exe().unwrap(), "/tests")
            .boot()
            .unwrap();
        let output = vm.run("/tests --ignored wireguard::").unwrap();
        return assert!(output.contains(" 1 passed"), "{output}");
    }
    let mut hosts = Host::create::<3>();
    (hosts[2].node.is_routed, hosts[2].node.public_key) = (false, None);
    let encrypted = NetworkSettings {
        encryption: Encryption::WireGuard,
        ..Default::default()
    };
    for settings in [NetworkSettings::default(), encrypted].repeat(2) {
        announce(&hosts, settings);
        until(&mut hosts, "the tunnel is up", are_linked);
        assert_every_path(&hosts, !settings.is_encrypted());
    }

    let [one, other, rootless] = &hosts;
    assert_eq!(
        exchange(&one.container, other.direct(), &other.server),
        one.container.address
    );
    let member = inside(&other.host, || TcpListener::bind(other.port(7460)).unwrap());
    assert!(
        leaks(|| _ = exchange(&one.host, other.port(7460), &member)),
        "the control plane stays outside"
    );
    assert_eq!([one.path_to(rootless), rootless.path_to(one)], [None; 2]);
    let server = udp(&other.host, 20_002);
    for from in [rootless, one] {
        udp(&from.host, 0)
            .send_to(b"x", other.port(20_002))
            .unwrap();
    }
    assert_eq!(server.recv_from(&mut [0]).unwrap().1.ip(), one.host.address);

    for damage in [
        "nft flush ruleset",
        PROXY_DOWN,
        "busybox ip rule del pref 90",
        &format!("busybox ip link del {DEVICE}"),
    ] {
        if damage == PROXY_DOWN {
            let [one, ..] = &mut hosts;
            one.keeper = TunnelKeeper::new(one.directory.path(), one.catalog.clone());
        }
        let [one, other, rootless] = &hosts;
        one.run(damage);
        let send_all = || {
            for to in [other.direct(), other.port(20_003), rootless.port(20_003)] {
                for from in [&one.host, &one.container] {
                    let _may_be_dropped = udp(from, 0).send_to(TEXT, to);
                }
            }
        };
        assert!(
            !leaks(send_all),
            "after {damage}: {}",
            one.run("nft list ruleset")
        );
        until(&mut hosts, "the tunnel is repaired", are_linked);
        assert_every_path(&hosts, false);
    }
}
