//! Backs an imported project up as the manual's first example does, and loses every disk.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::LanCluster;
use kelson_testkit::processes::Signal;
use kelson_testkit::{Dev, TestRepo, programs};
use tempfile::TempDir;

use crate::project::await_healthy;

/// A cluster that has nothing but git, the key of its secrets and the store from the first one.
pub(crate) struct Recovered {
    pub(crate) dev: Dev,
    _store: TempDir,
}

/// Backs up `volumes`, and restores them in a new cluster. `dumped` is that of the database.
pub(crate) fn lose_every_disk(
    mut dev: Dev,
    project: &TestRepo,
    dumped: &str,
    volumes: &[&str],
) -> Result<Recovered> {
    let (store, deploy) = (TempDir::new()?, project.path().join("deploy"));
    let password = store.path().join("password");
    fs::write(&password, "the password of the store")?;
    let encrypted = dev
        .command(&["secret", "encrypt", "backup-key"])
        .stdin(fs::File::open(password)?)
        .output()?;
    ensure!(encrypted.status.success(), "{encrypted:?}");
    let declared = format!(
        "{{apiVersion: kelson/v1, kind: BackupStore, metadata: {{name: offsite}},
          spec: {{url: 'file://{}', password: {{secretRef: backup-key}}}}}}",
        store.path().join("store").display()
    );
    fs::write(deploy.join("kelson/store.yaml"), declared)?;
    let guide = fs::read_to_string(programs::workspace()?.join("docs/guides/backups.md"))?;
    let mut lines = guide.lines().map(str::trim);
    let example = lines.find(|it| it.starts_with("backup: {store: offsite"));
    let example = example.context("the guide has no example")?;
    let mut folders = fs::read_dir(deploy.join("kelson"))?.flatten();
    let imported = folders.find(|it| it.path().join("import.lock").exists());
    let overlay = imported
        .context("nothing is imported")?
        .path()
        .join("overlay.yaml");
    let patches =
        format!("  patches: [{{target: {{kind: Volume}}, merge: {{spec: {{{example}}}}}}}]\n");
    fs::write(&overlay, fs::read_to_string(&overlay)? + &patches)?;
    project.git(&["-C", "deploy", "add", "--all"])?;
    project.git(&["-C", "deploy", "commit", "--message", "Back the volumes up"])?;
    await_healthy(&dev)?;
    for name in volumes.iter().chain([&dumped]) {
        let created = dev.json(&["backup", "create", &format!("Volume/{name}"), "--wait"])?;
        let method = if *name == dumped { "dump" } else { "live" };
        assert_eq!(created["items"][0]["last"]["method"], method, "{created}");
    }

    dev.stop(Signal::INT, Duration::from_secs(60))?;
    drop(dev);
    let dev = Dev::builder().repo(&deploy).start()?;
    LanCluster::eventually("the database waits for its data", || {
        let status = dev.run(&["status"])?;
        ensure!(status.stdout.contains("RestoreAwaited"), "{status}");
        Ok(())
    })?;
    dev.ok(&["backup", "restore", "--all", "--yes", "--wait"])?;
    await_healthy(&dev)?;
    Ok(Recovered { dev, _store: store })
}
