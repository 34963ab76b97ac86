//! The life cycle of the proxy process.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Stdio};

use kelson_testkit::manifest::service;
use kelson_testkit::processes::{Signal, belonging_to, is_alive, signal};
use kelson_testkit::programs::Package;
use kelson_testkit::{Dev, Look, command, containers, http, wait_for};

use crate::cluster::{Cluster, DEADLINE};

const ROUTE: &str = "apiVersion: kelson/v1
kind: Route
metadata: {name: site, namespace: shop}
spec: {hosts: [localhost], rules: [{path: /, service: web, port: http}]}
";

fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let look = || {
        Ok(if is_so() {
            Look::Found(())
        } else {
            Look::NotYet(String::new())
        })
    };
    wait_for(what, DEADLINE, look).unwrap();
}

fn proxies(data: &Path) -> Vec<u32> {
    let all = belonging_to(data).into_iter();
    all.filter(|it| it.is_kelson("network-proxy"))
        .map(|it| it.pid)
        .collect()
}

fn port(dev: &Dev, listener: &str) -> u16 {
    dev.ready()[listener]
        .as_str()
        .unwrap()
        .parse::<SocketAddr>()
        .unwrap()
        .port()
}

/// Counts the SRV records of `web`, with a single query.
fn targets(dig: &Package, dev: &Dev) -> usize {
    let mut dig = command(dig.file("launcher/dig"));
    dig.args([
        "@127.0.0.1",
        "+short",
        "+tries=1",
        "-p",
        &port(dev, "dns").to_string(),
    ]);
    let output = dig
        .args(["_http._tcp.web.shop.kelson.internal", "SRV"])
        .output()
        .unwrap();
    String::from_utf8_lossy(&output.stdout)
        .matches("kelson-task")
        .count()
}

fn is_routed(dev: &Dev) -> bool {
    let url = format!("http://localhost:{}/", port(dev, "ingress"));
    http::get(&url, DEADLINE).is_ok_and(|it| it.status == 200)
}

/// Starts the agent of a `dev` whose kernel is down.
fn start_agent(dev: &Dev, flags: &[&str]) -> Child {
    let mut agent = dev.command(&["agent", "--kernel", dev.address(), "--data-dir"]);
    agent.arg(dev.data_dir().join("agent")).args(flags);
    agent.stderr(Stdio::piped()).spawn().unwrap()
}

fn kill(mut agent: Child) {
    agent.kill().unwrap();
    agent.wait().unwrap();
}

/// Two members that serve their names over HTTP. Their roles are in the files `ROLES/ORDINAL`.
const ELECTED: &str = r#"apiVersion: kelson/v1
kind: Stateful
metadata: {name: db, namespace: shop}
spec:
  groups: [{name: db, count: 2, primary: {}}]
  minHealthyTime: 100ms
  tasks:
    - name: server
      group: db
      run:
        command: busybox
        args: [httpd, -f, -p, "${HOST}:${PORT}"]
        files: [{path: index.html, content: "${MEMBER}", template: true}]
      ports: [{name: http}]
      volumes: [{name: data, size: 1Mi, path: data}]
      readiness: {tcp: {port: http}}
      roleCheck: {command: sh, args: ["ROLES/${ORDINAL}"], interval: 100ms, failures: 1}
---
apiVersion: kelson/v1
kind: Route
metadata: {name: db, namespace: shop}
spec: {tcp: [{listen: 5432, service: db, port: http, subset: primary}]}
"#;

#[test]
fn a_route_follows_an_election_while_the_kernel_is_down() {
    if !containers::enter() {
        return;
    }
    let ((mut cluster, _), roles) = (
        Cluster::with(&[("web", service("web"))]),
        tempfile::tempdir().unwrap(),
    );
    let check = |member: &str, script: &str| {
        std::fs::write(roles.path().join("next"), script).unwrap();
        std::fs::rename(roles.path().join("next"), roles.path().join(member)).unwrap();
    };
    let primary = || {
        http::get("http://127.0.0.1:5432/", DEADLINE)
            .ok()
            .map(|it| it.body)
    };
    check("0", "echo leader");
    check("1", "printf 'primary 2'");
    let manifest = ELECTED.replace("ROLES", roles.path().to_str().unwrap());
    cluster
        .repo
        .commit_file("kelson/db.yaml", &manifest, "db")
        .unwrap();
    for (command, text) in [
        ("status", "db-1 is the primary"),
        ("tasks", "or `none`: leader"),
    ] {
        until(text, || {
            let output = cluster
                .dev
                .command(&[command, "-A", "-o", "json"])
                .output()
                .unwrap();
            String::from_utf8_lossy(&output.stdout).contains(text)
        });
    }
    until("db-1 serves", || primary().is_some_and(|it| it == "db-1"));
    let mut idle = std::net::TcpStream::connect("127.0.0.1:5432").unwrap();
    idle.set_read_timeout(Some(DEADLINE)).unwrap();
    cluster.dev.stop(Signal::KILL, DEADLINE).unwrap();
    until("the kernel and the agent are down", || {
        !cluster
            .dev
            .processes()
            .iter()
            .any(|it| it.is_kelson("kernel") || it.is_kelson("agent"))
    });
    assert_eq!(primary().unwrap(), "db-1");

    let agent = start_agent(&cluster.dev, &[]);
    check(
        "0",
        "while test -f $0; do echo primary 3; sleep 0.1; done; sleep 600",
    );
    until("the higher epoch wins", || {
        primary().is_some_and(|it| it == "db-0")
    });
    let ended = std::io::Read::read(&mut idle, &mut [0]).unwrap_err();
    assert_eq!(ended.kind(), std::io::ErrorKind::ConnectionReset);
    check("1", "echo follower");
    std::fs::remove_file(roles.path().join("0")).unwrap();
    until("a check that hangs loses the role", || primary().is_none());
    kill(agent);
}

#[test]
fn names_and_routes_survive_the_kernel_the_agent_a_handover_and_a_crash() {
    let Some(dig) = Package::find("dig").unwrap() else {
        return;
    };
    if !containers::enter() {
        return;
    }
    let (mut cluster, _) = Cluster::with(&[("web", service("web").instances(2))]);
    cluster
        .repo
        .commit_file("kelson/route.yaml", ROUTE, "route")
        .unwrap();
    let serves = |dev: &Dev| is_routed(dev) && targets(&dig, dev) == 2;
    until("the proxy serves", || serves(&cluster.dev));
    let data = cluster.dev.data_dir().to_owned();
    let first = proxies(&data);
    cluster.dev.stop(Signal::KILL, DEADLINE).unwrap();
    let dev = &cluster.dev;
    until("the kernel and the agent are down", || {
        !dev.processes()
            .iter()
            .any(|it| it.is_kelson("kernel") || it.is_kelson("agent"))
    });
    assert!(serves(dev));

    let _taken = TcpListener::bind("127.0.0.1:81").unwrap();
    let refused = start_agent(dev, &["--ingress", "127.0.0.1:81"])
        .wait_with_output()
        .unwrap();
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(
        message.contains("choose another address with --ingress"),
        "{message}"
    );
    assert!(!refused.status.success() && is_alive(first[0]) && serves(dev));

    let agent = start_agent(dev, &["--proxy-metrics", "127.0.0.1:82"]);
    until("the first proxy has handed over", || {
        assert!((0..20).all(|_| is_routed(dev)) && serves(dev));
        !is_alive(first[0])
    });
    let metrics = http::get("http://127.0.0.1:82/metrics", DEADLINE).unwrap();
    assert!(metrics.body.contains("kelson_proxy_is_synced 0\n"));

    let catalog = data.join("agent/proxy/catalog.jsonl");
    let torn = std::fs::read_to_string(&catalog).unwrap() + "[{\"removeSer";
    std::fs::write(catalog, torn).unwrap();
    let second = proxies(&data)[0];
    assert!(signal(second, Signal::KILL));
    until("a new proxy serves on the same ports", || {
        !is_alive(second) && serves(dev)
    });
    kill(agent);

    let third = proxies(&data)[0];
    let agent = start_agent(dev, &["--proxy-metrics", "0.0.0.0:82"]);
    until("the port has moved to the wildcard address", || {
        !is_alive(third) && http::get("http://127.0.0.2:82/metrics", DEADLINE).is_ok()
    });
    kill(agent);

    assert!(signal(proxies(&data)[0], Signal::KILL));
    let mut rival = None;
    until("another program has the port", || {
        rival = TcpListener::bind("0.0.0.0:82").ok();
        rival.is_some()
    });
    let agent = start_agent(dev, &[]);
    until("the other listeners work", || serves(dev));
    drop(rival);
    until("the port is taken back", || {
        http::get("http://127.0.0.1:82/metrics", DEADLINE).is_ok()
    });
    kill(agent);

    std::fs::rename(data.join("agent"), data.join("gone")).unwrap();
    until("the unreachable proxy has exited", || {
        proxies(&data).is_empty()
    });
}

#[test]
fn an_adopted_proxy_gets_changes_and_its_problems_reach_the_status() {
    let Some(dig) = Package::find("dig").unwrap() else {
        return;
    };
    let (cluster, _) = Cluster::with(&[("web", service("web"))]);
    let (dev, before) = (&cluster.dev, proxies(cluster.dev.data_dir()));
    let obstacle = dev.data_dir().join("agent/proxy/catalog.jsonl.new");
    until("the catalog cannot be rewritten", || {
        std::fs::create_dir(&obstacle).is_ok()
    });
    assert!(signal(dev.agent().unwrap().pid, Signal::KILL));
    cluster.commit("web", &service("web").instances(2));
    until("DNS has both tasks", || targets(&dig, dev) == 2);
    assert_eq!(proxies(dev.data_dir()), before);
    let is_reported = || {
        dev.ok(&["status"])
            .unwrap()
            .contains("cannot save the service catalog")
    };
    until("the problem is reported", is_reported);
    std::fs::remove_dir(obstacle).unwrap();
    until("the problem is over", || !is_reported());
    let agents = dev.json(&["agents"]).unwrap();
    assert_eq!(agents["items"][0]["proxy"]["dns"], dev.ready()["dns"]);
    for (flag, value) in [
        ("--dns", "53"),
        ("--dns", "none"),
        ("--dns-upstream", "none,127.0.0.1"),
        ("--dns-mesos-domain", "a..b"),
        ("--ingress-trusted-proxy", "10.0.0.0/33"),
    ] {
        let refused = dev.run(&["dev", flag, value]).unwrap();
        assert!(refused.stderr.contains(flag), "{refused:?}");
    }
}
