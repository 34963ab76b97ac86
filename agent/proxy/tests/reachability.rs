//! Probes of real sockets, inside a network namespace of each test's own, and the health path.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kelson_agent_catalog::{Catalog, Ejection, retain_best};
use kelson_agent_network::{Network, Sandbox};
use kelson_agent_proxy::{
    Findings, IngressHealth, Prober, Request, follow_successor, receive, serve_predecessor,
};
use kelson_model::discovery::{
    Change, Endpoint, EndpointPort, Peers, Reachability, ScopedName, Service,
};
use kelson_model::id::TaskId;
use kelson_model::template::Protocol;
use kelson_testkit::{Look, containers, wait_for};
use serde_json::json;
use socket2::SockRef;
use tokio::sync::watch;

fn name(name: &str) -> ScopedName {
    ScopedName {
        namespace: "shop".parse().unwrap(),
        name: name.to_owned(),
    }
}

/// A service with one endpoint and a Route.
fn service(service: &str, at: SocketAddr, reachability: Reachability) -> [Change; 3] {
    let port = EndpointPort {
        container_port: None,
        name: "http".to_owned(),
        protocol: Protocol::Tcp,
        host_port: at.port(),
        service_port: None,
    };
    let endpoint = Endpoint {
        task_address: None,
        task: TaskId(at.port().into()),
        slot: "0".to_owned(),
        generation: 1,
        address: at.ip(),
        ports: vec![port],
        is_ready: true,
        reachability,
        role_port: None,
        probe_port: Some(31_999),
    };
    let route =
        json!({"hosts": ["*"], "rules": [{"path": "/", "service": service, "port": "http"}]});
    [
        Change::PutService(Service {
            names: Default::default(),
            autoscaled: None,
            name: name(service),
            kind: "Service".to_owned(),
            virtual_ip: None,
        }),
        Change::PutEndpoint(name(service), endpoint),
        Change::PutRoute(name(service), serde_json::from_value(route).unwrap()),
    ]
}

fn listen(node: &Sandbox) -> TcpListener {
    let bind = || {
        rustix::thread::move_into_link_name_space(node.namespace.as_fd(), None).unwrap();
        TcpListener::bind((node.address, 20_000)).unwrap()
    };
    std::thread::scope(|scope| scope.spawn(bind).join().unwrap())
}

/// Drops the incoming packets that match, and no others.
fn drop_replies(matching: &str) {
    let chain = format!("chain input {{ type filter hook input priority 0; {matching} drop; }}");
    let script = format!("add table cut; flush table cut; table cut {{ {chain}; }}");
    assert!(Command::new("nft").arg(script).status().unwrap().success());
}

fn eventually<T: PartialEq + std::fmt::Debug>(expected: T, current: impl Fn() -> T) {
    let look = || {
        Ok(match current() {
            it if it == expected => Look::Found(()),
            it => Look::NotYet(format!("{it:?}")),
        })
    };
    wait_for(&format!("{expected:?}"), Duration::from_secs(30), look).unwrap();
}

#[test]
fn probes_distinguish_a_crash_and_an_overload_from_a_lost_node() {
    if !containers::enter() {
        return;
    }
    let lan = Network::new(Path::new("lan"), None, "192.0.2.0/24".parse().unwrap());
    let nodes = [(); 2].map(|()| lan.create().unwrap());
    let ports = nodes
        .each_ref()
        .map(|it| SocketAddr::from((it.address, 20_000)));
    let ([web, db], catalog) = (ports, Catalog::default());
    catalog.apply(service("web", web, Reachability::Reachable));
    catalog.apply(service("db", db, Reachability::Reachable));
    // The second node's firewall opens only the task's own port.
    let closed = format!("ip saddr {} tcp sport != 20000", db.ip());
    drop_replies(&closed);
    let (runtime, (sender, findings)) = (
        tokio::runtime::Runtime::new().unwrap(),
        watch::channel(Findings::default()),
    );
    runtime.spawn(Prober::new(catalog.clone(), None).run(
        watch::channel(Peers::default()).1,
        watch::channel(false).1,
        sender,
    ));
    let ejections = || ports.map(|it| catalog.ejections().get(it));
    eventually([Some(Ejection::Refusing); 2], ejections);
    let [listener, _db] = nodes.each_ref().map(listen);
    eventually([None; 2], ejections);

    // With a full accept queue, Linux drops further SYNs. No probe has taken the only place.
    SockRef::from(&listener).listen(0).unwrap();
    let queued = TcpStream::connect(web).unwrap();
    eventually([Some(Ejection::Silent), None], ejections);
    assert_eq!(listener.accept().unwrap().1, queued.local_addr().unwrap());

    drop_replies("meta l4proto tcp");
    // A sole endpoint keeps its connections until there is another.
    eventually([Some(Ejection::Unanswered); 2], ejections);
    catalog.apply(service(
        "web",
        ([127, 0, 0, 1], 1).into(),
        Reachability::Reachable,
    ));
    eventually(
        [Some(Ejection::Dead), Some(Ejection::Unanswered)],
        ejections,
    );
    eventually(true, || findings.borrow().cut_off_since.is_some());
    catalog.apply(service("db", db, Reachability::Presumed));
    eventually([Some(Ejection::Dead); 2], ejections);
    // A node that the kernel has lost too is no evidence about this one.
    eventually(None, || findings.borrow().cut_off_since);
    drop_replies(&closed);
    eventually([None; 2], ejections);
}

#[test]
fn an_unreachable_agent_that_misses_a_removal_loses_only_the_traffic_that_others_can_take() {
    let listeners = [(); 4].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let ports = listeners.each_ref().map(|it| it.local_addr().unwrap());
    let ([stale, current, only, db], catalog) = (ports, Catalog::default());
    catalog.apply(service("web", stale, Reachability::Presumed));
    catalog.apply(service("web", current, Reachability::Reachable));
    catalog.apply(service("blog", only, Reachability::Presumed));
    catalog.apply(service("db", db, Reachability::Reachable));
    let [.., crashed] = &listeners;
    SockRef::from(crashed)
        .shutdown(std::net::Shutdown::Both)
        .unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.spawn(Prober::new(catalog.clone(), None).run(
        watch::channel(Peers::default()).1,
        watch::channel(false).1,
        watch::Sender::default(),
    ));
    let ejections = || ports.map(|it| catalog.ejections().get(it));
    eventually([None, None, None, Some(Ejection::Refusing)], ejections);
    catalog.apply([Change::RemoveService(name("db"))]);
    eventually([None; 4], ejections);
    let third = TcpListener::bind("127.0.0.1:0").unwrap();
    catalog.apply(service(
        "web",
        third.local_addr().unwrap(),
        Reachability::Reachable,
    ));
    eventually([Some(Ejection::Avoided), None, None, None], ejections);
    catalog.apply(service("web", stale, Reachability::Reachable));
    eventually([None; 4], ejections);
}

/// Otherwise a Route to a wrong port would be Healthy until `kelson wait` has succeeded.
#[tokio::test(start_paused = true)]
async fn a_closed_port_is_reported_before_the_default_min_healthy_time() {
    let (closed, catalog) = (SocketAddr::from(([127, 0, 0, 1], 1)), Catalog::default());
    catalog.apply(service("web", closed, Reachability::Reachable));
    let (sender, findings) = watch::channel(Findings::default());
    tokio::spawn(Prober::new(catalog, None).run(
        watch::channel(Peers::default()).1,
        watch::channel(false).1,
        sender,
    ));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(findings.borrow().report, None, "it may be starting");
    tokio::time::sleep(Duration::from_secs(2)).await;
    let report = findings.borrow().report.clone().unwrap();
    assert_eq!(report.failed_ports, [(closed.ip(), closed.port())]);
}

#[test]
fn a_refusal_by_network_policy_ejects_the_endpoint_but_is_not_reported() {
    if !containers::enter() {
        return;
    }
    let lan = Network::new(Path::new("lan"), None, "192.0.2.0/24".parse().unwrap());
    let (node, catalog) = (lan.create().unwrap(), Catalog::default());
    let [db, web] = [20_000, 20_001].map(|it| SocketAddr::from((node.address, it)));
    catalog.apply(service("db", db, Reachability::Reachable));
    catalog.apply(service("web", web, Reachability::Reachable));
    let protected = json!({
        "task": TaskId(1), "agent": kelson_model::id::AgentId(2), "node": db.ip(),
        "workload": {"kind": "Service", "namespace": "shop", "name": "db"},
        "ports": [{"name": "http", "protocol": "tcp", "bound": 80, "host": db.port()}],
        "owners": [], "isProtected": true,
    });
    catalog.apply([Change::Policy(
        serde_json::from_value(json!({"putTask": protected})).unwrap(),
    )]);
    let (runtime, (sender, findings)) = (
        tokio::runtime::Runtime::new().unwrap(),
        watch::channel(Findings::default()),
    );
    runtime.spawn(Prober::new(catalog.clone(), None).run(
        watch::channel(Peers::default()).1,
        watch::channel(false).1,
        sender,
    ));
    eventually(Some([false, true]), || {
        let report = findings.borrow().report.clone()?;
        Some([db, web].map(|it| report.fails(it.ip(), it.port())))
    });
    assert_eq!(catalog.ejections().get(db), Some(Ejection::Refusing));
}

/// Another ingress, which answers one health check.
fn ingress(body: &'static str) -> [SocketAddr; 1] {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut stream = listener.accept().unwrap().0;
        assert!(stream.read(&mut [0; 256]).unwrap() > 0);
        write!(stream, "HTTP/1.0 200 OK\r\n\r\n{body}\n").unwrap();
    });
    [address]
}

#[tokio::test]
async fn the_health_path_fails_only_for_causes_of_its_own_node() {
    let catalog = &Catalog::default();
    let synced = IngressHealth {
        catalog,
        is_synced: true,
        is_starting: false,
        cut_off_for: None,
        others: &[],
    };
    let stale = IngressHealth {
        is_synced: false,
        ..synced
    };
    let cut_off = |seconds, base| IngressHealth {
        cut_off_for: Some(Duration::from_secs(seconds)),
        ..base
    };
    assert!(stale.check().await.unwrap_err().contains("no catalog"));
    let [web, blog] = [1, 2].map(|it| SocketAddr::from(([127, 0, 0, 1], it)));
    catalog.apply(service("web", web, Reachability::Reachable));
    catalog.apply(service("blog", blog, Reachability::Reachable));
    catalog.apply([Change::Synced {
        index: 1,
        is_complete: true,
        range: ([10, 214, 0, 0].into(), 16),
    }]);
    let (current, outdated) = (synced.check().await.unwrap(), stale.check().await.unwrap());
    assert!(cut_off(60, stale).check().await.is_ok() && cut_off(1, synced).check().await.is_ok());
    assert!(cut_off(60, synced).check().await.is_err());
    let starting = |base| IngressHealth {
        is_starting: true,
        ..base
    };
    assert!(starting(stale).check().await.is_err() && starting(synced).check().await.is_ok());

    catalog.set_ejections([(&name("blog"), blog, Some(Ejection::Refusing))]);
    assert!(cut_off(0, synced).check().await.is_err());
    assert!(cut_off(60, stale).check().await.is_ok());
    catalog.subscribe(&name("blog"));
    assert!(cut_off(0, stale).check().await.is_err());
    for (body, is_ok) in [(outdated, true), (current, false)] {
        let health = IngressHealth {
            others: &ingress(body),
            ..stale
        };
        assert_eq!(health.check().await.is_ok(), is_ok);
    }
    catalog.set_ejections([(&name("web"), web, Some(Ejection::Refusing))]);
    assert!(synced.check().await.is_ok() && stale.check().await.is_err());
}

#[test]
fn an_overload_of_most_endpoints_is_not_moved_to_the_rest() {
    let (silent, dead) = (Some(Ejection::Silent), Some(Ejection::Dead));
    for (mut all, kept) in [
        (vec![None, silent, dead], 1),
        (vec![None, silent, silent, dead], 3),
        (vec![None, dead, dead], 1),
    ] {
        retain_best(&mut all, |it| *it);
        assert_eq!(all.len(), kept);
    }
}

#[tokio::test]
async fn a_draining_proxy_reports_load_and_learns_endpoints_through_its_successor() {
    let (old, new, directory) = (
        Catalog::default(),
        Catalog::default(),
        tempfile::tempdir().unwrap(),
    );
    let [mut web, endpoint, _] = service(
        "web",
        ([127, 0, 0, 1], 20_000).into(),
        Reachability::Reachable,
    );
    if let Change::PutService(it) = &mut web {
        it.autoscaled = Some(Box::default());
    }
    old.apply([web.clone()]);
    new.apply([web]);
    std::fs::create_dir(directory.path().join("proxy")).unwrap();
    let (control, catalog) = (
        tokio::net::UnixListener::bind(directory.path().join("proxy/control")).unwrap(),
        new.clone(),
    );
    tokio::spawn(async move {
        let mut stream = control.accept().await?.0;
        assert!(matches!(receive(&mut stream).await?, Request::Drain));
        serve_predecessor(stream, &catalog).await
    });
    let meter = old.meter(&name("web"));
    let _request = (meter.begin(None), meter.hold(Default::default()));
    let link = tokio::spawn(follow_successor(directory.path().into(), old.clone()));
    let exchange = async {
        let load = new.load().next_report().await.services.remove(0);
        assert_eq!((load.held, load.total.in_flight), (1, 1));
        new.apply([endpoint]);
        while old.service(&name("web")).unwrap().endpoints.is_empty() {
            meter.changed().await;
        }
        link.abort();
        while !new.load().next_report().await.services.is_empty() {}
    };
    tokio::time::timeout(Duration::from_secs(20), exchange)
        .await
        .unwrap();
}
