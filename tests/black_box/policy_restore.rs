//! Network policy on two hosts after a restore from an older backup.

use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::{self, Container, ImageBuilder, LanCluster, LanHost, in_network};
use kelson_trust::{AgeKey, Keyring};
use serde_json::{Value, json};

#[test]
fn unmanaged_tasks_keep_their_lists_and_their_peers() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let hosts = LanHost::create(2)?;
    let mut cluster = LanCluster::start(&hosts)?;
    let image = ImageBuilder::busybox()?
        .push(&cluster.registry, "web:1")?
        .reference;
    let spec = |machine: &str, instances: u32, network: Value| {
        json!({
            "instances": instances,
            "run": {"image": image, "command": "httpd", "args": ["-f"]},
            "ports": [{"name": "http", "containerPort": 80}],
            "update": {"minHealthyTime": "0s"},
            "placement": {"constraints": [{"attribute": "machine", "is": machine}]},
            "network": network,
        })
    };
    let cli = cluster.cli.clone();
    let run = |line: &str| cli.ok(&Vec::from_iter(line.split(' ')));
    let find = |namespace: &str, name: &str| {
        LanCluster::eventually("it runs", || {
            Container::list(&cli, namespace, name)?
                .pop()
                .context("no task")
        })
    };
    cluster.write("Service", "data", "other", &spec("machine-1", 1, json!({})))?;
    cluster.settle(&cluster.repo.commit("before the backup")?)?;
    let (key, mut ring) = (AgeKey::generate(), Keyring::default());
    ring.add(key.clone());
    std::fs::write(cli.folder().join("key"), ring.to_text().expose())?;
    run(&format!(
        "snapshot save backup --recipient {}",
        key.public()
    ))?;
    let from = json!({"allowFrom": [{"namespace": "shop"}]});
    let to = json!({"allowTo": [{"namespace": "data", "workload": "Service/db", "ports": [80]}]});
    cluster.write("Service", "data", "db", &spec("machine-0", 1, from))?;
    cluster.write("Service", "shop", "web", &spec("machine-1", 1, to))?;
    cluster.settle(&cluster.repo.commit("after the backup")?)?;
    let (db, web, other) = (
        find("data", "db")?,
        find("shop", "web")?,
        find("data", "other")?,
    );

    let addresses = cluster.members.addresses();
    let address = addresses.split(',').next().context("no member")?;
    (0..2).try_for_each(|it| cluster.members.kill(it))?;
    std::fs::write(
        cli.folder().join("seal"),
        "the seal of the restored member of this test",
    )?;
    std::fs::remove_dir_all(cli.folder().join("a"))?;
    run(&format!(
        "snapshot restore backup --identity key --same-cluster --data-dir a --seal seal --listen {address}"
    ))?;
    cluster.members.run_with(0, &["--seal", "seal"])?;
    cluster.members.wait_listening(0)?;
    // Only the restored catalog has these tasks. A single instance would be held.
    cluster.write("Service", "shop", "late", &spec("machine-1", 2, json!({})))?;
    cluster.repo.commit("after the restore")?;
    let late = find("shop", "late")?;
    let dial = |from: &Container, to: &Container| {
        let (to, limit) = ((to.address, 80).into(), Duration::from_secs(3));
        in_network(&from.network, || {
            Ok(TcpStream::connect_timeout(&to, limit)?)
        })
    };
    LanCluster::eventually("db serves its clients", || {
        dial(&late, &db).and_then(|_| dial(&web, &db))
    })?;
    ensure!(dial(&other, &db).is_err() && dial(&web, &other).is_err());
    Ok(())
}
