//! The members of a StatefulSet find each other by their Kubernetes names, on undeclared ports.

use anyhow::{Result, ensure};
use kelson_testkit::containers::{LanCluster, LanHost};
use kelson_testkit::{Cli, programs};
use serde_json::{Value, json};

use crate::images::Recipe;
use crate::project::{await_healthy, curl, enter, prepare};

const IMAGES: &[Recipe] = &[Recipe {
    name: "rabbitmq",
    packages: "rabbitmq-server",
    configure: |it| {
        it.cmd(&["rabbitmq-server"])
            .env("HOME=/var/lib/rabbitmq")
            .volume("/var/lib/rabbitmq")
    },
}];
const QUEUE: &str = "queues/%2F/orders";

fn api(host: LanHost, method: &str, path: &str, body: &Value) -> Result<Value> {
    let url = format!("http://guest:guest@{}:30672/api/{path}", host.address());
    let answer = curl(&url, &["-X", method, "--json", &body.to_string()])?;
    Ok(serde_json::from_str(&answer).unwrap_or_default())
}

fn publish(host: LanHost, text: &str) -> Result<()> {
    let message = json!({"routing_key": "orders", "properties": {}, "payload": text, "payload_encoding": "string"});
    let answer = api(host, "POST", "exchanges/%2F/amq.default/publish", &message)?;
    ensure!(answer["routed"] == true, "{answer}");
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite applications"]
fn slow_application_keeps_a_quorum_queue_when_its_leader_is_lost() -> Result<()> {
    if !enter(IMAGES)? {
        return Ok(());
    }
    let hosts = LanHost::create(3)?;
    let cluster = LanCluster::start(&hosts)?;
    let project = prepare("rabbitmq", "rabbitmq.yaml", IMAGES, &cluster.registry)?;
    let file = project.path().join("rabbitmq.yaml");
    let members = &cluster.members;
    let cli = Cli::new(
        programs::kelson()?,
        Some(members.addresses()),
        cluster.repo.path(),
    )
    .with_credentials(members.credentials());
    cluster.repo.write(
        "secrets/recipients",
        cli.ok(&["secret", "keys", "--public"])?,
    )?;
    eprintln!(
        "{}",
        cli.ok(&["import", file.to_str().unwrap(), "--out", "rabbitmq"])?
    );
    cluster.repo.commit("import")?;
    await_healthy(&cli)?;

    let (lost, kept) = (hosts[2], hosts[0]);
    let get = |path| api(lost, "GET", path, &json!({}));
    api(
        lost,
        "PUT",
        QUEUE,
        &json!({"durable": true, "arguments": {"x-queue-type": "quorum"}}),
    )?;
    LanCluster::eventually("the queue has three replicas", || {
        let queue = get(QUEUE)?;
        ensure!(
            queue["online"].as_array().map(Vec::len) == Some(3),
            "{queue}"
        );
        Ok(())
    })?;
    assert_eq!(get(QUEUE)?["leader"], get("overview")?["node"]);
    publish(lost, "before")?;

    lost.disconnect()?;
    LanCluster::eventually("the queue accepts messages again", || {
        publish(kept, "after")
    })?;
    let fetch = json!({"count": 2, "ackmode": "ack_requeue_false", "encoding": "auto"});
    let messages = api(kept, "POST", &format!("{QUEUE}/get"), &fetch)?;
    assert_eq!(
        [&messages[0]["payload"], &messages[1]["payload"]],
        ["before", "after"]
    );
    Ok(())
}
