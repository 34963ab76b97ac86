//! Deletes the disk of every host, and restores the application from git, the store and one key.

use std::fs;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use kelson_package_tester::{Host, power_off};
use kelson_testkit::containers::LanHost;
use kelson_testkit::{S3Store, compiled, status};
use serde_json::Value;

use crate::application::{self, check_settled};
use crate::cluster::{AGENTS, Cluster, eventually};
use crate::databases::DATABASES;

const KEY: &str = "the key that is kept in a safe";
const WORKLOADS: [&str; 3] = ["Service/db", "Stateful/sql", "Stateful/kv"];
const MANIFEST: &str = "apiVersion: kelson/v1
kind: BackupStore
metadata: {name: offsite}
spec:
  url: s3://BUCKET/shop
  endpoint: ENDPOINT
  credentials: {accessKey: {secretRef: s3-access}, secretKey: {secretRef: s3-secret}}
  password: {secretRef: backup-key}
---
apiVersion: kelson/v1
kind: Cluster
metadata: {name: backup}
spec:
  backup: {store: offsite, schedule: '@daily', password: {secretRef: cluster-key}}
";

/// Starts a store outside the cluster, and declares it.
pub(crate) fn add_store(cluster: &Cluster) -> Result<S3Store> {
    let store = S3Store::on(LanHost::BRIDGE)?;
    let manifest = MANIFEST
        .replace("BUCKET", &store.bucket)
        .replace("ENDPOINT", &store.endpoint);
    cluster.repo.write("kelson/backup.yaml", manifest)?;
    for (name, value) in [
        ("s3-access", store.access_key.as_str()),
        ("s3-secret", &store.secret_key),
        ("backup-key", "the key of the namespace"),
        ("cluster-key", KEY),
    ] {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, value)?;
        let mut encrypt = cluster.cli.command(&["secret", "encrypt", name]);
        let status = encrypt.stdin(file.reopen()?).status()?;
        ensure!(status.success(), "cannot encrypt {name}: {status}");
    }
    cluster.repo.commit("add the store")?;
    Ok(store)
}

fn contents(cluster: &Cluster) -> Result<Vec<Vec<u64>>> {
    let mut all = vec![application::stored(cluster, "done")?];
    for database in DATABASES {
        all.push(database.stored(cluster)?);
    }
    Ok(all)
}

pub(crate) fn play(cluster: &mut Cluster, store: &S3Store) -> Result<()> {
    let before = contents(cluster)?;
    for object in WORKLOADS.into_iter().chain(["Cluster/backup"]) {
        cluster.cli.ok(&["backup", "create", object, "--wait"])?;
    }
    power_off(cluster.hosts.iter_mut().collect())?;
    cluster.hosts.iter().try_for_each(Host::replace_disk)?;
    let lost = Instant::now();

    let token = restore_control_plane(cluster, store)?;
    let join = format!("join {}:7460 --token {token}", cluster.hosts[0].address);
    for agent in AGENTS {
        cluster.join_agent(agent, &join)?;
    }
    eventually("the workloads wait for their data", || {
        let now = cluster.cli.status()?;
        for name in WORKLOADS {
            let object = status::object(&now, name).context(name)?;
            ensure!(object["reason"] == "RestoreAwaited", "{object}");
        }
        cluster.check_agents()
    })?;
    cluster
        .cli
        .ok(&["backup", "restore", "--all", "--yes", "--wait"])?;

    eventually("the application is healthy", || check_settled(cluster))?;
    for ((name, before), after) in WORKLOADS.iter().zip(before).zip(contents(cluster)?) {
        let after = std::collections::BTreeSet::from_iter(after);
        let missing = before.iter().filter(|it| !after.contains(it)).count();
        ensure!(
            missing == 0 && !before.is_empty(),
            "{name} lacks {missing} of {}",
            before.len()
        );
    }
    for script in ["write", "sql", "kv"] {
        crate::client::write(cluster.ingresses().pop(), script, u32::MAX.into())?;
    }
    println!(
        "all data is served {:.0?} after the loss of every disk",
        lost.elapsed()
    );
    Ok(())
}

/// Returns the join token.
fn restore_control_plane(cluster: &mut Cluster, store: &S3Store) -> Result<String> {
    let S3Store {
        endpoint,
        bucket,
        access_key,
        secret_key,
        ..
    } = store;
    let host = &mut cluster.hosts[0];
    host.power_on()?;
    let (binary, address) = (host.binary(), &host.address);
    let restored = host.run(&format!(
        "echo '{KEY}' >/run/key
        export AWS_ACCESS_KEY_ID={access_key} AWS_SECRET_ACCESS_KEY={secret_key}
        {binary:?} snapshot restore --from s3://{bucket}/shop --endpoint {endpoint} --all-lost \
            --passphrase-file /run/key --data-dir /run/disk/data --listen {address}:7460 -o json"
    ))?;
    fs::copy(
        host.data().join("admin.credentials"),
        cluster.folder.path().join("credentials"),
    )?;
    compiled::share(&host.data())?;
    host.start("")?;
    eventually("the member answers", || cluster.cli.status())?;
    let token = serde_json::from_str::<Value>(&restored)?["joinToken"]
        .as_str()
        .map(String::from);
    token.context("the restore printed no token")
}
