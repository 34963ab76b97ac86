//! The task network across three hosts, seen by an unmodified application and by an outsider.

use std::collections::BTreeSet;
use std::net::{IpAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::{self, Container, ImageBuilder, LanCluster, LanHost, in_network};
use kelson_testkit::programs::Package;
use serde_json::json;

fn connects(from: LanHost, address: impl Into<IpAddr>, port: u64) -> bool {
    let target = (address.into(), u16::try_from(port).unwrap()).into();
    in_network(&from.namespace(), || {
        Ok(TcpStream::connect_timeout(&target, Duration::from_secs(2))?)
    })
    .is_ok()
}

#[test]
fn a_redis_cluster_forms_and_an_outsider_reaches_only_published_ports() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let hosts = LanHost::create(4)?;
    let (cluster, outsider) = (LanCluster::start(&hosts[..3])?, hosts[3]);
    let redis = Package::find("redis-server")?.context("Redis is unavailable")?;
    let image = ImageBuilder::busybox()?
        .program(redis.file("usr/bin/redis-server"), "/bin/redis-server")?
        .program(redis.file("usr/bin/redis-cli"), "/bin/redis-cli")?
        .push(&cluster.registry, "redis:1")?
        .reference;
    for (name, publish, instances) in [
        ("redis", "cluster", 3),
        ("local", "loopback", 1),
        ("public", "node", 1),
    ] {
        let arguments = ["--cluster-enabled", "yes", "--protected-mode", "no"];
        let spec = json!({
            "instances": instances,
            "network": {"aliases": [format!("{name}_alias")]},
            "run": {"image": image, "command": "redis-server", "args": arguments},
            "ports": [{"name": "redis", "containerPort": 6379, "publish": publish}],
            "health": {"tcp": {"port": "redis"}},
            "placement": {"constraints": [{"attribute": "machine", "unique": true}]},
        });
        cluster.write("Service", "default", name, &spec)?;
    }
    cluster.settle(&cluster.repo.commit("deploy")?)?;

    let (servers, client) = (
        Container::list(&cluster.cli, "default", "redis")?,
        Container::list(&cluster.cli, "default", "public")?.remove(0),
    );
    let run = |script: &str| {
        cluster.cli.ok(&[
            "exec",
            client.task["id"].as_str().unwrap(),
            "--",
            "timeout",
            "60",
            "sh",
            "-ec",
            script,
        ])
    };
    let peers: Vec<_> = servers
        .iter()
        .map(|it| format!("{}:6379", it.address))
        .collect();
    run(&format!(
        "redis-cli --cluster create {} --cluster-yes",
        peers.join(" ")
    ))?;
    for server in &servers {
        let ask = |command| run(&format!("redis-cli -h {} {command}", server.address));
        LanCluster::eventually("the Redis Cluster is up", || {
            ensure!(ask("cluster info")?.contains("cluster_state:ok"));
            Ok(())
        })?;
        let known = ask("cluster nodes")?;
        assert!(peers.iter().all(|it| known.contains(it)), "{known}");
    }
    // These keys belong to three different servers, and each value fills many packets.
    let lengths = run("for key in a b c; do
        redis-cli -c -h redis setrange $key 999999 x >/dev/null; redis-cli -c -h redis get $key | wc -c
    done")?;
    assert_eq!(Vec::from_iter(lengths.split_whitespace()), ["1000001"; 3]);
    let seen = run("for it in $(seq 12); do redis-cli -h redis_alias client info; done")?;
    let sources = seen
        .split(' ')
        .filter_map(|it| it.strip_prefix("addr=")?.split(':').next());
    assert_eq!(
        BTreeSet::from_iter(sources),
        [&*client.address.to_string()].into()
    );

    for name in ["redis", "local", "public"] {
        let server = Container::list(&cluster.cli, "default", name)?.remove(0);
        let node = *hosts
            .iter()
            .find(|it| server.task["address"] == it.address().to_string())
            .unwrap();
        let port = server.task["ports"]["redis"].as_u64().unwrap();
        assert_eq!(
            connects(outsider, node.address(), port),
            name == "public",
            "{name}"
        );
        assert!(
            hosts[..3]
                .iter()
                .all(|it| connects(*it, node.address(), port)),
            "{name}"
        );
        if name != "public" {
            assert_eq!(
                connects(node, [127, 0, 0, 1], port),
                name == "local",
                "{name}"
            );
        }
        outsider.run(&format!(
            "ip route add {} via {}",
            server.address,
            node.address()
        ))?;
        assert!(!connects(outsider, server.address, 16379), "{name}");
    }
    Ok(())
}

#[test]
fn only_the_cluster_reaches_a_dynamic_port_by_default() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let hosts = LanHost::create(3)?;
    let (mut cluster, outsider) = (LanCluster::start(&hosts[..2])?, hosts[2]);
    let image = ImageBuilder::busybox()?.push(&cluster.registry, "web:1")?;
    let listen = ["httpd", "-f", "-p", "${PORT}"];
    let busybox = containers::tool("busybox")?;
    let process = json!({"command": busybox, "args": listen});
    let container = json!({"image": image.reference, "command": "busybox", "args": listen});
    let mut on_host = container.clone();
    on_host["network"] = "host".into();
    let cases = [
        ("container", &container, json!({}), false),
        ("host", &on_host, json!({}), false),
        ("process", &process, json!({}), false),
        ("opened", &process, json!({"publish": "node"}), true),
        ("fixed", &process, json!({"port": 8001}), true),
        (
            "closed",
            &process,
            json!({"port": 8002, "publish": "cluster"}),
            false,
        ),
    ];
    for (name, run, mut port, _) in cases.clone() {
        port["name"] = "http".into();
        let spec = json!({
            "run": run,
            "ports": [port],
            "readiness": {"tcp": {"port": "http"}},
            "placement": {"constraints": [{"attribute": "machine", "is": "machine-0"}]},
        });
        cluster.write("Service", "default", name, &spec)?;
    }
    cluster.settle(&cluster.repo.commit("deploy")?)?;
    let mut ports = Vec::new();
    for (name, _, _, is_open) in cases {
        let tasks = cluster.cli.json(&["tasks", name, "--live"])?;
        let port = tasks["items"][0]["ports"]["http"].as_u64().unwrap();
        assert_eq!(
            connects(outsider, hosts[0].address(), port),
            is_open,
            "{name}"
        );
        assert!(connects(hosts[1], hosts[0].address(), port), "{name}");
        ports.push(port);
    }

    // A process is also closed over IPv6, and after a firewall reload without its agent.
    let server = std::net::Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
    hosts[0].run(&format!("ip address add {server}/64 dev eth0 nodad"))?;
    outsider.run("ip address add 2001:db8::2/64 dev eth0 nodad")?;
    cluster.members.kill_agent(0)?;
    hosts[0].run("nft flush ruleset")?;
    for address in [IpAddr::from(server), hosts[0].address().into()] {
        assert!(connects(outsider, address, ports[3]), "{address}");
        assert!(!connects(outsider, address, ports[2]), "{address}");
    }
    Ok(())
}

/// A proxy that reconnects gets only the node records that have changed.
#[test]
fn routes_to_other_nodes_outlast_a_restart_of_all_members() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let mut cluster = LanCluster::start(&LanHost::create(2)?)?;
    let image = ImageBuilder::busybox()?
        .push(&cluster.registry, "web:1")?
        .reference;
    let deploy = |cluster: &LanCluster, name: &str, host: u8| {
        let machine = json!({"attribute": "machine", "is": format!("machine-{host}")});
        let spec = json!({
            "run": {"image": image, "command": "httpd", "args": ["-f"]},
            "ports": [{"name": "http", "containerPort": 80}],
            "placement": {"constraints": [machine]},
        });
        cluster.write("Service", "default", name, &spec)?;
        cluster.settle(&cluster.repo.commit(name)?)?;
        anyhow::Ok(Container::list(&cluster.cli, "default", name)?.remove(0))
    };
    let (client, server) = (
        deploy(&cluster, "client", 0)?,
        deploy(&cluster, "server", 1)?,
    );
    let target = (server.address, 80).into();
    let connect = || {
        in_network(&client.network, || {
            Ok(TcpStream::connect_timeout(
                &target,
                Duration::from_secs(10),
            )?)
        })
    };
    LanCluster::eventually("the server listens", connect)?;

    for member in 0..2 {
        cluster.members.kill(member)?;
    }
    for member in 0..2 {
        cluster.members.run(member)?;
    }
    cluster.members.settle()?;
    deploy(&cluster, "later", 1)?;
    let id = client.task["id"].as_str().unwrap();
    LanCluster::eventually("the client's proxy has a new stream", || {
        connect().unwrap();
        let name = "later.default.kelson.internal";
        cluster
            .cli
            .ok(&["exec", id, "--", "nslookup", "-type=a", name])
    })?;
    connect().map(drop)
}
