//! One policy change on two hosts, from its plan to the connections that it cuts.

use std::io::{ErrorKind, Read as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, ensure};
use kelson_testkit::containers::{self, Container, ImageBuilder, LanCluster, LanHost, in_network};
use serde_json::{Value, json};

#[test]
fn a_rule_for_the_ingress_cuts_the_planned_connections_and_admits_nothing_else() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let hosts = LanHost::create(2)?;
    let cluster = LanCluster::start(&hosts)?;
    let image = ImageBuilder::busybox()?
        .push(&cluster.registry, "web:1")?
        .reference;
    let write = |name: &str, machine: &str, network: Value| {
        let spec = json!({
            "run": {"image": image, "command": "httpd", "args": ["-f", "-h", "/etc"]},
            "ports": [{"name": "http", "containerPort": 80}],
            "health": {"tcp": {"port": "http"}, "interval": "100ms"},
            "update": {"minHealthyTime": "0s"},
            "stop": {"signal": "SIGKILL"},
            "placement": {"constraints": [{"attribute": "machine", "is": machine}]},
            "network": network,
        });
        cluster.write("Service", "default", name, &spec)
    };
    write("web", "machine-0", json!({}))?;
    write("client", "machine-1", json!({}))?;
    let route = json!({"hosts": ["*"], "rules": [{"path": "/", "service": "web", "port": "http"}]});
    cluster.write("Route", "default", "site", &route)?;
    cluster.settle(&cluster.repo.commit("start")?)?;
    let find = |name| Container::list(&cluster.cli, "default", name).map(|mut it| it.remove(0));
    let (web, client) = (find("web")?, find("client")?);
    let dial = || {
        in_network(&client.network, || {
            Ok(TcpStream::connect((web.address, 80))?)
        })
    };
    // Connection tracking still has the closed one.
    drop(dial()?);
    let mut idle = dial()?;

    write(
        "web",
        "machine-0",
        json!({"allowFrom": [{"ingress": true}]}),
    )?;
    let plan = cluster
        .cli
        .json(&["plan", &cluster.repo.path().to_string_lossy()])?;
    let cut = json!({
        "from": "Service default/client", "to": "Service default/web", "port": 80, "protocol": "tcp",
        "count": 2, "message": "no rule in network.allowFrom of Service default/web matches",
    });
    assert_eq!(plan["preview"]["cutConnections"], json!([cut]), "{plan}");
    cluster.settle(&cluster.repo.commit("protect")?)?;
    idle.set_read_timeout(Some(Duration::from_secs(30)))?;
    assert_eq!(
        idle.read(&mut [0]).map_err(|it| it.kind()),
        Err(ErrorKind::ConnectionReset)
    );
    ensure!(dial().is_err());
    for host in &hosts {
        let get =
            |address: String| host.run(&format!("busybox wget -Y off -qO- http://{address}/hosts"));
        get(host.address().to_string())?;
        ensure!(get(web.address.to_string()).is_err());
    }
    assert_eq!(find("web")?.network, web.network);

    let only_own_node = json!({"allowFrom": [{"cidr": format!("{}/32", hosts[1].address())}]});
    write("client", "machine-1", only_own_node)?;
    let mut switched = route.clone();
    switched["rules"][0]["service"] = json!("client");
    cluster.write("Route", "default", "site", &switched)?;
    let reports_hold = |args: &[&str]| {
        let text = cluster.cli.run(args)?.stdout;
        ensure!(
            text.contains(&format!("denies the ingress at {}", hosts[0].address())),
            "{text}"
        );
        Ok(())
    };
    reports_hold(&["plan", &cluster.repo.path().to_string_lossy()])?;
    cluster.repo.commit("switch")?;
    LanCluster::eventually("the switch is held", || reports_hold(&["status"]))?;
    hosts[0].run(&format!(
        "busybox wget -Y off -qO- http://{}/hosts",
        hosts[0].address()
    ))?;

    cluster.write("Route", "default", "site", &route)?;
    write("web", "machine-0", json!({"allowFrom": []}))?;
    cluster.repo.commit("deny the ingress")?;
    LanCluster::eventually("the Route reports the denial", || {
        let why = cluster.cli.run(&["why", "Route/site"])?.stdout;
        ensure!(why.contains("DeniedByPolicy"), "{why}");
        Ok(())
    })?;
    Ok(())
}
