//! Containers with assigned addresses.

use kelson_agent_network::NetworkError;
use kelson_model::agent::PortRange;
use kelson_model::id::AgentId;
use kelson_model::task_network::{Block, NetworkView, Node};

use super::*;

pub(super) fn node(agent: u64, address: Ipv4Addr, blocks: Vec<Block>) -> Change {
    Change::PutNode(Node {
        agent: AgentId(agent),
        name: format!("node-{agent}"),
        address: address.into(),
        host: agent.to_string(),
        blocks,
        is_routed: true,
        is_ready: true,
        public_key: None,
        ports: PortRange {
            first: 8000,
            last: 9000,
        },
        static_ports: Vec::new(),
    })
}

fn task(sandbox: &Sandbox, id: u16, has_ports: bool, is_ready: bool) -> Change {
    let mut change = endpoint(WEB, (LOCAL, id), is_ready);
    if let Change::PutEndpoint(_, it) = &mut change {
        it.task_address = Some(sandbox.address.into());
        it.ports.retain(|_| has_ports);
        it.ports
            .iter_mut()
            .for_each(|port| port.container_port = Some(8080));
    }
    change
}

#[test]
fn a_virtual_ip_keeps_the_client_address_and_serves_undeclared_ports_of_ready_groups() {
    if !containers::enter() {
        return;
    }
    let network = Network::new(Path::new("agent"), None, Subnet::default());
    let [server, client] =
        [2, 3].map(|it| network.create_at(Some([10, 216, 0, it].into())).unwrap());
    let declared = inside(&server, || TcpListener::bind("0.0.0.0:8080").unwrap());
    inside(&server, || serve(7000, 7));
    let proxy = Proxy::new(LOCAL, WEB);
    let view = NetworkView {
        settings: Default::default(),
        id: 1,
        agent: AgentId(1),
    };
    proxy.apply([
        node(1, LOCAL, vec![Block::of(server.address.into())]),
        Change::Network(view),
        task(&server, 8001, false, true),
        task(&server, 8002, true, false),
    ]);
    assert!(
        inside(&client, || is_refused(WEB, 7000)),
        "only the sidecar is ready"
    );
    proxy.apply([task(&server, 8002, true, true)]);
    for (from, seen) in [
        (&client, client.address),
        (&server, Subnet::default().gateway()),
    ] {
        inside(from, || {
            let _open = TcpStream::connect_timeout(&(WEB, 80).into(), DEADLINE).unwrap();
            assert_eq!(declared.accept().unwrap().1.ip(), seen);
            assert_eq!(udp_flow(WEB, 7000)(), Some(7));
            assert_echoes(dial(WEB, 7000).unwrap().1);
        });
    }
    assert_eq!(
        sh("cat /proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait"),
        "3600\n"
    );
    let (_, mut of_host) = dial(WEB, 7000).unwrap();
    proxy
        .catalog
        .set_ejections([(&name(WEB), (LOCAL, 8002).into(), Some(Ejection::Dead))]);
    assert!(of_host.read(&mut [0]).is_err_and(is_cut));
}

#[test]
fn an_address_passes_only_to_the_same_agent_and_its_mtu_fits_the_uplink() {
    if !containers::enter() {
        return;
    }
    let remote = other_host();
    sh("busybox ip link set lan mtu 1400; busybox ip route add default dev lan");
    let [own, other] =
        ["own", "other"].map(|it| Network::new(Path::new(it), None, Subnet::default()));
    let address = Ipv4Addr::new(10, 216, 0, 2);
    let [_previous, current] = [(); 2].map(|()| own.create_at(Some(address)).unwrap());
    assert!(matches!(
        other.create_at(Some(address)),
        Err(NetworkError::AddressInUse(..))
    ));
    inside(&remote, || serve(80, 2));
    inside(&current, || {
        serve(80, 1);
        assert!(sh("busybox ip link show eth0").contains("mtu 1340 "));
        assert_eq!(dial(remote.address, 80).unwrap().0, 2);
    });
    assert_eq!(dial(address, 80).unwrap().0, 1);
}
