//! The load of autoscaled services, and connections that wait for a task.

use kelson_model::id::AgentId;
use kelson_model::load::ServiceLoad;
use kelson_model::object::ObjectKey;
use kelson_model::policy_check::{Identity, Owner, PolicyChange};
use kelson_shim::namespaces::Handle;
use serde_json::{Value, json};

use super::*;

fn autoscaled(allowed: Option<Value>) -> Change {
    let policy = allowed.map(|it| json!([{"namespace": "shop"}, {"allowFrom": [it]}]));
    let autoscaled = json!({
        "hasTaskAddresses": policy.is_some(),
        "ports": [{"name": "Tcp", "protocol": "tcp", "bound": 80, "host": 80, "service": 80}],
        "policies": Vec::from_iter(policy),
    });
    let mut change = service(WEB);
    if let Change::PutService(it) = &mut change {
        it.autoscaled = serde_json::from_value(autoscaled).unwrap();
    }
    change
}

#[track_caller]
fn await_load(proxy: &Proxy, mut is_match: impl FnMut(&ServiceLoad) -> bool) {
    let load = proxy.catalog.load();
    let found = async { while !load.next_report().await.services.iter().any(&mut is_match) {} };
    proxy
        .runtime
        .block_on(async { tokio::time::timeout(DEADLINE, found).await })
        .unwrap();
}

#[test]
fn a_connection_waits_for_a_task_and_counts_until_it_closes() {
    with_both_planes(|has_nft| {
        let (proxy, port) = (Proxy::new(LOCAL, WEB), 8010 + u16::from(has_nft));
        proxy.apply([autoscaled(None)]);
        assert!(is_refused(WEB, 81));
        let client = thread::spawn(|| dial(WEB, 80).unwrap().1);
        await_load(&proxy, |it| it.held == 1);
        // Without a readiness check, a task is ready before it listens.
        proxy.apply([endpoint(WEB, (LOCAL, port), true)]);
        serve(port, 1);
        let open = client.join().unwrap();
        await_load(&proxy, |it| {
            it.held == 0
                && it
                    .tasks
                    .iter()
                    .any(|it| it.0 == TaskId(port.into()) && it.1.in_flight == 1)
        });
        assert_echoes(open);
        await_load(&proxy, |it| it.total.in_flight == 0);

        let mut begun = 0;
        (0..5).for_each(|_| assert_echoes(dial(WEB, 80).unwrap().1));
        await_load(&proxy, |it| {
            begun += it.total.begun;
            begun >= 5
        });
        assert_eq!(begun, 5);

        proxy.apply([endpoint(WEB, (LOCAL, port), false)]);
        let client = thread::spawn(|| dial(WEB, 80).unwrap_err().kind());
        await_load(&proxy, |it| it.held == 1);
        proxy.apply([service(WEB)]);
        assert!(matches!(
            client.join().unwrap(),
            ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset
        ));
        let state = std::fs::read_to_string(proxy.directory.path().join("vip/state.json"));
        assert!(state.unwrap().contains(r#""installations":1,"#));
        proxy.runtime.block_on(proxy.ips.remove());
    });
}

#[test]
fn an_older_connection_counts_and_a_held_one_survives_a_handover() {
    with_both_planes(|_| {
        let old = Proxy::new(LOCAL, WEB);
        old.apply([endpoint(WEB, (LOCAL, 8001), true)]);
        let open = dial(WEB, 80).unwrap().1;
        old.apply([autoscaled(None), endpoint(WEB, (LOCAL, 8001), false)]);
        await_load(&old, |it| it.total.in_flight == 1);
        assert_echoes(open);
        let client = thread::spawn(|| dial(WEB, 80).unwrap().1);
        await_load(&old, |it| it.held == 1);
        let (new, ips) = (
            Proxy::start(LOCAL, old.catalog.clone(), Arc::clone(&old.directory)),
            old.ips.clone(),
        );
        let drained = old.runtime.spawn(async move { ips.hand_over().await });
        new.name_server();
        new.apply([endpoint(WEB, (LOCAL, 8002), true)]);
        assert_echoes(client.join().unwrap());
        old.runtime.block_on(drained).unwrap();
        new.runtime.block_on(new.ips.remove());
    });
}

#[test]
fn only_a_container_that_policy_allows_is_held_and_it_keeps_its_address() {
    if !containers::enter() {
        return;
    }
    let (network, proxy) = (
        Network::new(Path::new("agent"), None, Subnet::default()),
        Proxy::new(LOCAL, WEB),
    );
    let (server, confinement) = (
        network.create().unwrap(),
        Owner::Namespace(name(WEB).namespace),
    );
    let [allowed, unlisted, confined] =
        [(1, "front"), (2, "other"), (3, "front")].map(|(id, workload)| {
            let sandbox = network.create().unwrap();
            let handle = Handle::Network.path(&proxy.directory.path().join(format!("tasks/{id}")));
            std::fs::create_dir_all(handle.parent().unwrap()).unwrap();
            std::os::unix::fs::symlink(
                kelson_shim::proc::descriptor_path(&sandbox.namespace),
                handle,
            )
            .unwrap();
            let identity = Identity {
                task: TaskId(id),
                workload: ObjectKey::new("Service", name(WEB).namespace, workload),
                agent: AgentId(1),
                node: None,
                address: Some(sandbox.address.into()),
                ports: Vec::new(),
                owners: (id == 3).then(|| confinement.clone()).into_iter().collect(),
                is_protected: false,
            };
            proxy.apply([Change::Policy(PolicyChange::PutTask(identity.into()))]);
            sandbox
        });
    let nothing = serde_json::from_value(json!({"allowTo": []})).unwrap();
    proxy.apply([
        Change::Policy(PolicyChange::PutPolicy(confinement, nothing)),
        autoscaled(Some(json!({"workload": "Service/front"}))),
    ]);
    assert!(is_refused(WEB, 80));
    for denied in [&unlisted, &confined] {
        assert!(inside(denied, || is_refused(WEB, 80)));
    }
    assert_eq!(proxy.catalog.load().counters().map(|it| it.1), [0; 3]);

    let listener = inside(&server, || TcpListener::bind("0.0.0.0:8001").unwrap());
    let connect = || {
        // Drops the client's own retransmissions, so that only the proxy's can succeed.
        sh("echo 99 > /proc/sys/net/ipv4/ip_default_ttl
            nft 'table ip once { chain out { type filter hook output priority 0; tcp flags == syn ip ttl 99 numgen inc mod 99 != 0 drop; }; }'");
        TcpStream::connect_timeout(&(WEB, 80).into(), DEADLINE).unwrap()
    };
    let open = thread::scope(|scope| {
        let client = scope.spawn(|| inside(&allowed, connect));
        await_load(&proxy, |it| it.held == 1);
        proxy.apply([endpoint(WEB, (server.address, 8001), true)]);
        client.join().unwrap()
    });
    listener.set_nonblocking(true).unwrap();
    eventually("the server sees the client", || {
        listener
            .accept()
            .is_ok_and(|it| it.1 == open.local_addr().unwrap())
    });
    proxy.runtime.block_on(proxy.ips.remove());
}

#[test]
fn the_relay_divides_held_connections_among_the_tasks_that_start_for_them() {
    if !containers::enter() {
        return;
    }
    containers::hide_nft().unwrap();
    (1..=2).for_each(|tag| serve(8000 + u16::from(tag), tag));
    let (proxy, mut service) = (Proxy::new(LOCAL, WEB), autoscaled(None));
    if let Change::PutService(it) = &mut service {
        let pacing = &mut it.autoscaled.as_mut().unwrap().pacing;
        (pacing.per_task, pacing.max_tasks) = (1, 2);
    }
    proxy.apply([service]);
    let clients = [(); 4].map(|()| thread::spawn(|| dial(WEB, 80).unwrap()));
    for (held, port) in [(4, 8001), (3, 8002)] {
        await_load(&proxy, |it| (it.held, it.total.in_flight) == (held, 4));
        proxy.apply([endpoint(WEB, (LOCAL, port), true)]);
    }
    let mut tags = clients.map(|it| it.join().unwrap()).map(|it| it.0);
    tags.sort_unstable();
    assert_eq!(tags, [1, 1, 2, 2]);
    proxy.runtime.block_on(proxy.ips.remove());
}
