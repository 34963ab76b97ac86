//! A blocked tunnel port, between a protected server and its clients.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};

use kelson_agent_catalog::Changed;
use kelson_agent_network::{Netns, Sandbox};
use kelson_agent_proxy::{Enforcer, TunnelKeeper};
use kelson_model::discovery::Change;
use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_model::policy_check::{Identity, Owner, PolicyChange};
use kelson_testkit::containers;
use serde_json::json;

use crate::hosts::{Host, TIMEOUT, are_linked, exchange, inside, linked, until};

/// Lets the second host's container admit the first host's, but not its neighbor there.
fn protect([client, server]: &[Host; 2], neighbor: &Sandbox) -> Enforcer {
    let identity = |id, name: &str, host: &Host, container: &Sandbox| Identity {
        task: TaskId(id),
        workload: ObjectKey::new("Service", "shop".parse().unwrap(), name),
        agent: host.node.agent,
        node: Some(host.node.address),
        address: Some(container.address.into()),
        ports: Vec::new(),
        owners: [].into(),
        is_protected: false,
    };
    let mut db = identity(1, "db", server, &server.container);
    let owner = Owner::Template(db.workload.clone(), 0);
    (db.owners, db.is_protected) = ([owner.clone()].into(), true);
    let policy = json!({"allowFrom": [{"workload": "Service/web"}]});
    let changes = [
        PolicyChange::PutPolicy(owner, serde_json::from_value(policy).unwrap()),
        PolicyChange::PutTask(db.into()),
        PolicyChange::PutTask(identity(2, "web", client, &client.container).into()),
        PolicyChange::PutTask(identity(3, "other", client, neighbor).into()),
    ];
    let synced = Change::Synced {
        index: 1,
        is_complete: true,
        range: ([10, 214, 0, 0].into(), 16),
    };
    let (catalog, mut watch) = (server.catalog.clone(), server.catalog.watch());
    catalog.apply(changes.into_iter().map(Change::Policy).chain([synced]));
    let enforcer = Enforcer::new(server.directory.path(), Some(Netns::default()), catalog);
    inside(&server.host, || {
        enforcer.enforce(Changed::default(), &mut watch).unwrap()
    });
    enforcer
}

fn block(host: &Host, hook: &str, port: u16) {
    let chain =
        format!("chain {hook} {{ type filter hook {hook} priority 0; udp dport {port} drop; }}");
    host.run(&format!("nft 'table cut {{ {chain}; }}'"));
}

#[test]
fn a_blocked_port_changes_no_verdict_and_cuts_no_connection() {
    if !containers::enter() {
        return;
    }
    let mut hosts = linked::<2>();
    let neighbor = inside(&hosts[0].host, || {
        hosts[0]
            .network
            .create_at(Some([10, 216, 0, 3].into()))
            .unwrap()
    });
    let _enforcer = protect(&hosts, &neighbor);
    let dial = |from: &Sandbox, to| inside(from, || TcpStream::connect_timeout(&to, TIMEOUT));
    let held = dial(&hosts[0].container, hosts[1].direct()).unwrap();
    let accepted = hosts[1].server.accept().unwrap().0;
    accepted.set_read_timeout(Some(TIMEOUT)).unwrap();
    let check = |[one, other]: &[Host; 2]| {
        let path = one.path_to(other).unwrap();
        assert_eq!(
            exchange(&one.container, path, &other.server),
            one.container.address
        );
        for denied in [&neighbor, &one.host] {
            for to in [path, other.port(20_000)] {
                assert_eq!(
                    dial(denied, to).unwrap_err().kind(),
                    ErrorKind::ConnectionRefused
                );
            }
        }
        (&held).write_all(b"x").unwrap();
        (&accepted).read_exact(&mut [0]).unwrap();
    };
    check(&hosts);

    for hook in ["input", "output"] {
        block(&hosts[1], hook, 7461);
        until(&mut hosts, "the port is reported", |it| {
            it[0].reason().is_some()
        });
        check(&hosts);
        assert_eq!(hosts[0].reason().unwrap(), "UsingFallbackPort");

        // Successors stay on the fallback port before any probe.
        for host in &mut hosts {
            host.keeper = TunnelKeeper::new(host.directory.path(), host.catalog.clone());
            inside(&host.host, || host.keeper.reconcile(false));
        }
        check(&hosts);
        until(&mut hosts, "both report it again", |it| {
            it.iter().all(|it| it.reason().is_some())
        });
        hosts[1].run("nft delete table cut");
        until(&mut hosts, "the tunnel is back on its port", are_linked);
    }
    block(&hosts[1], "input", 20_099);
    check(&hosts);
}

#[test]
fn a_task_on_the_fallback_port_gets_only_its_own_packets() {
    if !containers::enter() {
        return;
    }
    let [one, other] = linked();
    let bind = |at: &Sandbox, port: u16| {
        let socket = inside(at, || UdpSocket::bind(("0.0.0.0", port)).unwrap());
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket
    };
    let (sender, task) = (bind(&one.host, 600), bind(&other.host, 20_099));
    task.connect(one.port(600)).unwrap();
    for payload in [&[8, 0, 0, 0, 0, 0, 7, 0], b"ordinary"] {
        sender.send_to(payload, other.port(20_099)).unwrap();
    }
    let mut received = [0; 8];
    task.recv(&mut received).unwrap();
    assert_eq!(&received, b"ordinary");
}
