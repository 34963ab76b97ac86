//! Both data planes with real sockets, inside a network namespace of each test's own.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use kelson_agent_catalog::{Catalog, Ejection};
use kelson_agent_network::{Network, PortMapping, PortScope, Published, Sandbox, Subnet};
use kelson_agent_proxy::vip::{Attachment, ServeDns, Settings, VirtualIps};
use kelson_model::discovery::{Change, Endpoint, EndpointPort, ScopedName, Service, Subset};
use kelson_model::id::TaskId;
use kelson_model::template::Protocol;
use kelson_testkit::{Look, containers, wait_for};
use tempfile::TempDir;
use tokio::runtime::Runtime;

#[path = "virtual_ips/host_ports.rs"]
mod host_ports;
#[path = "virtual_ips/scale_to_zero.rs"]
mod scale_to_zero;
#[path = "virtual_ips/task_addresses.rs"]
mod task_addresses;

const DEADLINE: Duration = Duration::from_secs(20);
const LOCAL: Ipv4Addr = Ipv4Addr::LOCALHOST;
const WEB: Ipv4Addr = Ipv4Addr::new(10, 214, 0, 20);
const OTHER: Ipv4Addr = Ipv4Addr::new(10, 214, 0, 21);

fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let look = || {
        Ok(if holds() {
            Look::Found(())
        } else {
            Look::NotYet(String::new())
        })
    };
    wait_for(what, DEADLINE, look).unwrap();
}

fn inside<T: Send>(sandbox: &Sandbox, work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let thread = scope.spawn(|| {
            rustix::thread::move_into_link_name_space(sandbox.namespace.as_fd(), None).unwrap();
            work()
        });
        thread.join().unwrap()
    })
}

/// Answers each datagram with a tag, and each connection with the tag and then an echo.
fn serve(port: u16, tag: u8) {
    let any = (Ipv4Addr::UNSPECIFIED, port);
    let (udp, tcp) = (
        UdpSocket::bind(any).unwrap(),
        TcpListener::bind(any).unwrap(),
    );
    thread::spawn(move || {
        while let Ok((_, client)) = udp.recv_from(&mut [0]) {
            udp.send_to(&[tag], client).unwrap();
        }
    });
    thread::spawn(move || {
        for stream in tcp.incoming().map(Result::unwrap) {
            thread::spawn(move || io::copy(&mut [tag].chain(&stream), &mut &stream));
        }
    });
}

fn dial(address: Ipv4Addr, port: u16) -> io::Result<(u8, TcpStream)> {
    let mut stream = TcpStream::connect_timeout(&(address, port).into(), Duration::from_secs(5))?;
    stream.set_read_timeout(Some(DEADLINE))?;
    let mut tag = [0];
    stream.read_exact(&mut tag)?;
    Ok((tag[0], stream))
}

/// The backends that answer. Missing one of three by chance is less likely than 1 in 10^13.
fn tags(address: Ipv4Addr) -> Vec<u8> {
    Vec::from_iter(
        (0..80)
            .map(|_| dial(address, 80).unwrap().0)
            .collect::<BTreeSet<_>>(),
    )
}

fn is_refused(address: Ipv4Addr, port: u16) -> bool {
    dial(address, port).is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused)
}

fn is_cut(error: io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted
    )
}

fn assert_echoes(mut stream: TcpStream) {
    stream.write_all(b"alive").unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(io::read_to_string(stream).unwrap(), "alive");
}

/// Returns a function that sends one datagram, always from the same socket.
fn udp_flow(address: Ipv4Addr, port: u16) -> impl Fn() -> Option<u8> {
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.connect((address, port)).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(5)))
        .unwrap();
    move || {
        let mut tag = [0];
        socket.send(b"?").and_then(|_| socket.recv(&mut tag)).ok()?;
        Some(tag[0])
    }
}

fn name(address: Ipv4Addr) -> ScopedName {
    ScopedName {
        namespace: "shop".parse().unwrap(),
        name: format!("s{}", address.to_bits()),
    }
}

fn service(address: Ipv4Addr) -> Change {
    Change::PutService(Service {
        name: name(address),
        kind: "Service".to_owned(),
        virtual_ip: Some(address),
        names: Default::default(),
        autoscaled: None,
    })
}

/// An endpoint behind port 80 for TCP and UDP. Its host port is also its task and slot.
fn endpoint(service: Ipv4Addr, at: impl Into<SocketAddr>, is_ready: bool) -> Change {
    let at = at.into();
    let port = |protocol| EndpointPort {
        name: format!("{protocol:?}"),
        protocol,
        host_port: at.port(),
        service_port: Some(80),
        container_port: None,
    };
    let endpoint = Endpoint {
        task: TaskId(at.port().into()),
        slot: at.port().to_string(),
        generation: 1,
        address: at.ip(),
        ports: vec![port(Protocol::Tcp), port(Protocol::Udp)],
        is_ready,
        reachability: Default::default(),
        role_port: None,
        probe_port: None,
        task_address: None,
    };
    Change::PutEndpoint(name(service), endpoint)
}

fn snapshot(service_address: Ipv4Addr) -> [Change; 3] {
    let [a, b, ..] = service_address.octets();
    let synced = Change::Synced {
        index: 1,
        is_complete: true,
        range: (Ipv4Addr::new(a, b, 0, 0), 16),
    };
    [Change::Reset, service(service_address), synced]
}

/// A namespace whose link has been renamed. It reaches this host at 192.0.2.1.
fn other_host() -> Sandbox {
    let lan = Network::new(Path::new("lan"), None, "192.0.2.0/24".parse().unwrap());
    let remote = lan.create().unwrap();
    lan.restore([].into()).unwrap();
    let link = format!("busybox ip link set kelson{:08x}", remote.address.to_bits());
    sh(&format!(
        "{link} down; {link} name lan; busybox ip link set lan up"
    ));
    remote
}

struct Proxy {
    ips: VirtualIps,
    runtime: Runtime,
    catalog: Catalog,
    directory: Arc<TempDir>,
}

impl Proxy {
    fn new(host: Ipv4Addr, service: Ipv4Addr) -> Self {
        let catalog = Catalog::default();
        catalog.apply(snapshot(service));
        Self::start(host, catalog, Arc::new(tempfile::tempdir().unwrap()))
    }

    fn start(host: Ipv4Addr, catalog: Catalog, directory: Arc<TempDir>) -> Self {
        // In place of DNS, it answers with the tag 53.
        let dns: ServeDns = Arc::new(|udp, tcp| {
            Box::pin(async {
                let udp = tokio::net::UdpSocket::from_std(udp).unwrap();
                let (tcp, mut query) = (tokio::net::TcpListener::from_std(tcp).unwrap(), [0]);
                loop {
                    tokio::select! {
                        Ok((_, client)) = udp.recv_from(&mut query) => udp.send_to(&[53], client).await,
                        Ok((client, _)) = tcp.accept() => client.into_std().unwrap().write(&[53]),
                    }
                    .unwrap();
                }
            })
        });
        let settings = Settings {
            data_dir: directory.path().into(),
            address: Some(host),
        };
        let runtime = Runtime::new().unwrap();
        let ips = runtime.block_on(async { VirtualIps::start(settings, catalog.clone(), dns) });
        Self {
            ips,
            runtime,
            catalog,
            directory,
        }
    }

    fn apply(&self, changes: impl IntoIterator<Item = Change>) {
        self.catalog.apply(changes);
        // Unlike `ensure`, it also waits on a slow machine.
        self.name_server();
        assert_eq!(self.ips.problems(), [""; 0]);
    }

    fn name_server(&self) -> Ipv4Addr {
        self.runtime
            .block_on(self.ips.attach(Attachment::Host))
            .unwrap()
    }
}

/// Runs a test with nftables, and then without `nft`. Its argument indicates which.
fn with_both_planes(test: impl Fn(bool)) {
    if containers::enter() {
        (1..=3).for_each(|tag| serve(8000 + u16::from(tag), tag));
        test(true);
        assert_eq!(sh("nft list ruleset; busybox ip route"), "");
        containers::hide_nft().unwrap();
        test(false);
        assert_eq!(sh("busybox ip route"), "");
    }
}

#[test]
fn only_the_connections_through_the_name_of_a_deposed_primary_end() {
    with_both_planes(|_| {
        let elect = |slot| {
            let election = kelson_model::roles::Election {
                candidates: vec![8001, 8002],
                primary: Some(slot),
                ..Default::default()
            };
            Change::PutSubset(
                name(WEB),
                Subset {
                    label: "primary".to_owned(),
                    virtual_ip: Some(OTHER),
                    slots: Vec::new(),
                    includes_unready: false,
                    election: Some(election.into()),
                },
            )
        };
        let proxy = Proxy::new(LOCAL, WEB);
        proxy.apply([endpoint(WEB, (LOCAL, 8001), true), elect(8001)]);
        let [reader, early, mut writer] = [WEB, OTHER, OTHER].map(|it| dial(it, 80).unwrap().1);
        proxy.apply([endpoint(WEB, (LOCAL, 8002), true)]);
        assert_echoes(early);
        proxy.apply([elect(8002)]);
        assert_eq!(tags(OTHER), [2]);
        eventually("the connection ends", || writer.write_all(b"x").is_err());
        assert_echoes(reader);
        proxy.runtime.block_on(proxy.ips.remove());
    });
}

#[test]
fn traffic_reaches_exactly_the_ready_endpoints() {
    with_both_planes(|_| {
        let proxy = Proxy::new(LOCAL, WEB);
        // A wildcard listener must not capture the virtual IP.
        let _unrelated = TcpListener::bind("0.0.0.0:80").unwrap();
        assert!(!proxy.ips.is_routed(WEB) && sh("busybox ip route").is_empty());
        assert!(proxy.runtime.block_on(proxy.ips.ensure()));
        eventually("a lookup routes the address", || proxy.ips.is_routed(WEB));
        assert!(is_refused(WEB, 80) && is_refused(OTHER, 80));
        let (flow, mut open) = (udp_flow(WEB, 80), Vec::new());
        for ready in [&[1][..], &[1, 2, 3], &[2, 3], &[1, 3], &[2], &[3]] {
            proxy.apply(
                [1, 2, 3]
                    .map(|it| endpoint(WEB, (LOCAL, 8000 + u16::from(it)), ready.contains(&it))),
            );
            assert_eq!(tags(WEB), ready);
            eventually("the UDP flow moves", || {
                flow().is_some_and(|it| ready.contains(&it))
            });
            open.push(dial(WEB, 80).unwrap().1);
        }
        let member = Subset {
            election: None,
            label: "first".to_owned(),
            virtual_ip: Some(OTHER),
            slots: vec!["8001".to_owned()],
            includes_unready: true,
        };
        proxy.apply([Change::PutSubset(name(WEB), member)]);
        assert_eq!(tags(OTHER), [1]);
        // Only a member's address serves a host port, and only that member's.
        assert_eq!(dial(OTHER, 8001).unwrap().0, 1);
        assert!(is_refused(WEB, 8001) && is_refused(WEB, 8003) && is_refused(OTHER, 8003));
        proxy.apply([Change::RemoveService(name(WEB))]);
        eventually("all are refused", || {
            is_refused(WEB, 80) && is_refused(OTHER, 80) && is_refused(OTHER, 8001)
        });
        open.into_iter().for_each(assert_echoes);
        // A failed update would have been covered up by a second installation.
        let state = std::fs::read_to_string(proxy.directory.path().join("vip/state.json"));
        assert!(state.unwrap().contains(r#""installations":1,"#));
        proxy.runtime.block_on(proxy.ips.remove());
    });
}

#[test]
fn connections_to_a_lost_node_are_reset_and_draining_ones_continue() {
    with_both_planes(|_| {
        let proxy = Proxy::new(LOCAL, WEB);
        let [mut lost, draining] = [8001, 8002].map(|port| {
            proxy.apply([endpoint(WEB, (LOCAL, port), true)]);
            let (_, stream) = dial(WEB, 80).unwrap();
            proxy.apply([
                endpoint(WEB, (LOCAL, port), false),
                endpoint(WEB, (LOCAL, 8003), port == 8002),
            ]);
            if port == 8001 {
                eventually("it has no backend", || is_refused(WEB, 80));
            }
            stream
        });
        let mut change = endpoint(WEB, (LOCAL, 8001), false);
        if let Change::PutEndpoint(_, endpoint) = &mut change {
            endpoint.reachability = kelson_model::discovery::Reachability::Unreachable;
        }
        proxy.apply([change]);
        eventually("the connection is reset", || {
            let echoed = lost
                .write_all(b"?")
                .and_then(|()| lost.read_exact(&mut [0]));
            echoed.is_err_and(is_cut)
        });
        assert_echoes(draining);
        // The cleanup does not depend on the data directory.
        std::fs::remove_dir_all(proxy.directory.path()).unwrap();
        proxy.runtime.block_on(proxy.ips.remove());
    });
}

#[test]
fn only_a_dead_endpoint_loses_its_connections_and_ejecting_all_fails_open() {
    with_both_planes(|_| {
        let proxy = Proxy::new(LOCAL, WEB);
        let eject = |port: u16, cause| {
            proxy
                .catalog
                .set_ejections([(&name(WEB), (LOCAL, port).into(), cause)]);
            assert!(proxy.runtime.block_on(proxy.ips.flush()));
        };
        let mut presumed = endpoint(WEB, (LOCAL, 8001), false);
        if let Change::PutEndpoint(_, endpoint) = &mut presumed {
            endpoint.reachability = kelson_model::discovery::Reachability::Presumed;
        }
        proxy.apply([presumed, endpoint(WEB, (LOCAL, 8002), true)]);
        assert_eq!(tags(WEB), [1, 2]);
        let dial_to = |tag| {
            (0..80)
                .map(|_| dial(WEB, 80).unwrap())
                .find(|it| it.0 == tag)
                .unwrap()
                .1
        };
        let (overloaded, mut dead) = (dial_to(1), dial_to(2));
        eject(8001, Some(Ejection::Silent));
        assert_eq!(tags(WEB), [2]);
        eject(8002, Some(Ejection::Dead));
        assert!(dead.read(&mut [0]).is_err_and(is_cut));
        assert_eq!(tags(WEB), [1]);
        assert_echoes(overloaded);
        eject(8002, None);
        assert_eq!(tags(WEB), [2]);
        proxy.runtime.block_on(proxy.ips.remove());
    });
}

#[test]
fn the_relay_reports_service_ports_beyond_its_share_of_open_files() {
    if !containers::enter() {
        return;
    }
    containers::hide_nft().unwrap();
    sh(&format!(
        "prlimit --nofile=400 --pid {}",
        std::process::id()
    ));
    serve(8001, 1);
    let proxy = Proxy::new(LOCAL, WEB);
    let nth = |index| Ipv4Addr::from_bits(WEB.to_bits() + index);
    let all = (0..=50).map(nth);
    proxy
        .catalog
        .apply(all.flat_map(|it| [service(it), endpoint(it, (LOCAL, 8001), true)]));
    proxy.name_server();
    assert!(
        proxy
            .ips
            .problems()
            .concat()
            .contains("only 100 service ports")
    );
    assert!(dial(WEB, 80).is_ok() && is_refused(nth(50), 80));
    proxy.apply([Change::RemoveService(name(WEB))]);
    assert!(dial(nth(50), 80).is_ok());
}

#[test]
fn a_handover_keeps_connections_and_a_restart_keeps_the_name_server() {
    with_both_planes(|has_nft| {
        let old = Proxy::new(LOCAL, WEB);
        old.apply([endpoint(WEB, (LOCAL, 8001), true)]);
        let (server, (_, open)) = (old.name_server(), dial(WEB, 80).unwrap());
        let successor = || Proxy::start(LOCAL, old.catalog.clone(), Arc::clone(&old.directory));
        let (new, ips) = (successor(), old.ips.clone());
        let drained = old.runtime.spawn(async move { ips.hand_over().await });
        assert_eq!(new.name_server(), server);
        assert_echoes(open);
        old.runtime.block_on(drained).unwrap();
        assert_eq!((tags(WEB), new.ips.repairs()), (vec![1], 0));

        drop(new);
        assert_eq!(dial(WEB, 80).is_ok(), has_nft);
        let restarted = successor();
        eventually("it resumes by itself", || restarted.ips.is_routed(WEB));
        assert_eq!(tags(WEB), [1]);
        assert_eq!(
            (udp_flow(server, 53)(), dial(server, 53).unwrap().0),
            (Some(53), 53)
        );
        drop(restarted);
        kelson_agent_proxy::vip::remove(old.directory.path()).unwrap();
    });
}

#[test]
fn changed_rules_and_routes_are_restored_beside_another_cluster() {
    with_both_planes(|has_nft| {
        let (proxy, other) = (Proxy::new(LOCAL, WEB), Proxy::new(LOCAL, OTHER));
        proxy.apply([endpoint(WEB, (LOCAL, 8001), true)]);
        let table = "$(nft list tables | sort | head -1 | cut -d' ' -f2-)";
        let mut changes = vec!["busybox ip route del 10.214.0.0/16".to_owned()];
        if has_nft {
            changes.push("nft flush ruleset".to_owned());
            changes.push(format!("nft insert rule {table} unserved_output drop"));
            changes.push(format!("nft flush map {table} tcp_backends"));
        }
        for (count, change) in (1..).zip(&changes) {
            sh(change);
            eventually(change, || proxy.ips.repairs() == count);
            assert_eq!(tags(WEB), [1]);
        }
        other.apply([endpoint(OTHER, (LOCAL, 8002), true)]);
        proxy.apply([]);
        assert_eq!([tags(WEB), tags(OTHER)], [[1], [2]]);
        assert_eq!(
            kelson_agent_proxy::vip::repairs(proxy.directory.path()),
            changes.len() as u64
        );
        for one in [proxy, other] {
            one.runtime.block_on(one.ips.remove());
        }
    });
}

#[test]
fn a_range_that_overlaps_a_route_is_withheld_until_it_changes() {
    with_both_planes(|_| {
        sh("busybox ip route add 10.214.7.0/24 dev lo");
        let proxy = Proxy::new(LOCAL, WEB);
        assert_eq!(udp_flow(proxy.name_server(), 53)(), Some(53));
        assert!(!proxy.runtime.block_on(proxy.ips.ensure()) && !proxy.ips.is_routed(WEB));
        assert!(
            proxy
                .ips
                .problems()
                .concat()
                .contains("route to 10.214.7.0/24")
        );
        assert!(!sh("busybox ip route").contains("/16"));
        for moved in [215, 216].map(|it| Ipv4Addr::new(10, it, 0, 20)) {
            proxy.apply(
                snapshot(moved)
                    .into_iter()
                    .chain([endpoint(moved, (LOCAL, 8001), true)]),
            );
            assert_eq!(tags(moved), [1]);
        }
        assert!(!sh("busybox ip route").contains("10.215."));
        proxy.runtime.block_on(proxy.ips.remove());
        sh("busybox ip route del 10.214.7.0/24");
    });
}

#[test]
fn containers_and_the_host_reach_containers_processes_and_other_hosts() {
    if !containers::enter() {
        return;
    }
    let remote = other_host();
    inside(&remote, || serve(8001, 3));
    serve(8002, 2);
    for host in [LOCAL, Ipv4Addr::new(192, 0, 2, 1)] {
        // The second agent publishes its ports at all local addresses.
        let network = Network::new(
            Path::new("agent"),
            (host == LOCAL).then_some(host),
            Subnet::default(),
        );
        let [server, client] = [(); 2].map(|()| network.create().unwrap());
        inside(&server, || serve(80, 1));
        let proxy = Proxy::new(host, WEB);
        proxy.apply([endpoint(WEB, (host, 8001), true)]);
        let ports = [false, true].map(|is_udp| PortMapping {
            is_udp,
            host: 8001,
            container: 80,
            scope: PortScope::Node,
        });
        network
            .publish(
                1,
                Published {
                    address: server.address,
                    ports: ports.into(),
                },
            )
            .unwrap();
        eventually("the later port mapping is noticed", || {
            dial(WEB, 80).is_ok()
        });
        assert_eq!(inside(&server, || udp_flow(WEB, 80)()), Some(1));
        proxy.apply([endpoint(WEB, (host, 8002), true), service(OTHER)]);
        proxy.apply([endpoint(OTHER, (remote.address, 8001), true)]);
        let name_server = proxy.name_server();
        let check = || {
            assert_eq!(tags(WEB), [1, 2]);
            assert!(is_refused(WEB, 81));
            assert_eq!(udp_flow(name_server, 53)(), Some(53));
            assert!(host == LOCAL || tags(OTHER) == [3]);
        };
        check();
        inside(&server, check);
        inside(&client, check);
        assert!(inside(&remote, || is_refused(WEB, 80)
            && is_refused(name_server, 53)));
        assert!(!network.repair().unwrap() && proxy.ips.repairs() == 0);
        proxy.runtime.block_on(proxy.ips.remove());
    }
}

#[test]
fn ten_thousand_services_are_updated_without_a_rebuild() {
    if !containers::enter() {
        return;
    }
    serve(8001, 1);
    serve(8002, 2);
    let proxy = Proxy::new(LOCAL, WEB);
    let all = (0..10_000).map(|it| Ipv4Addr::from_bits(WEB.to_bits() + it));
    proxy.apply(
        all.clone()
            .flat_map(|it| [service(it), endpoint(it, (LOCAL, 8001), true)]),
    );
    for address in all.step_by(1111) {
        proxy.apply([endpoint(address, (LOCAL, 8002), true)]);
        assert_eq!(tags(address), [1, 2]);
    }
    let state = std::fs::read_to_string(proxy.directory.path().join("vip/state.json"));
    assert!(state.unwrap().contains(r#""installations":1,"#));
}
