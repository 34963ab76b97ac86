//! The set-up that the tests of backups, restores and moves share.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::{Cli, TestRepo, command};
use serde_json::{Value, json};

use crate::cluster::{file, text};

/// Runs a script to success, and returns its output.
pub(crate) fn shell(directory: &Path, script: &str) -> Result<String> {
    let output = command("sh")
        .current_dir(directory)
        .args(["-ec", script])
        .output()?;
    ensure!(
        output.status.success(),
        "{script}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}

pub(crate) fn commit_object(repo: &TestRepo, kind: &str, name: &str, spec: Value) -> Result<()> {
    let manifest =
        json!({"apiVersion": "kelson/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    repo.commit_file(&file(name), manifest.to_string(), name)
        .map(drop)
}

/// Encrypts `value-of-NAME` as a secret, and leaves that value in the file NAME of `directory`.
pub(crate) fn create_secret(cli: &Cli, directory: &Path, name: &str) -> Result<()> {
    let path = directory.join(name);
    fs::write(&path, format!("value-of-{name}\n"))?;
    let output = cli
        .command(&["secret", "encrypt", name])
        .stdin(fs::File::open(path)?)
        .output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Commits the BackupStore `offsite`.
pub(crate) fn commit_store(repo: &TestRepo, directory: &Path, secret: &str) -> Result<()> {
    let url = format!("file://{}", directory.display());
    let spec = json!({"url": url, "password": {"secretRef": secret}});
    commit_object(repo, "BackupStore", "offsite", spec)
}

/// The data of the first matching volume, relative to its agent's data directory.
pub(crate) fn volume_data(cli: &Cli, matches: impl Fn(&Value) -> bool) -> Result<PathBuf> {
    let list = cli.json(&["volumes"])?;
    let found = list["items"]
        .as_array()
        .unwrap()
        .iter()
        .find(|it| matches(it));
    let volume = found.with_context(|| format!("no volume matches in {list}"))?;
    let data = if volume["sizeEnforced"] == true {
        "mnt/data"
    } else {
        "data"
    };
    Ok(Path::new("volumes").join(text(volume, "/id")).join(data))
}
