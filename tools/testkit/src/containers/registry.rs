//! Debian's `docker-registry` on a loopback port.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::tools::tool;
use crate::{Look, command, wait_for};

/// [`Registry::CREDENTIALS`], hashed with bcrypt.
const HTPASSWD: &str = "user:$2y$04$KelsonTestRegistrySale7q4KBHgcoBrDoYpExjlIeuMcdydqWcK\n";

/// A registry, which is stopped when it is dropped.
#[derive(Debug)]
pub struct Registry {
    directory: TempDir,
    address: String,
    auth: Value,
    tls: Value,
    process: Option<Child>,
}

impl Registry {
    /// The login of a private registry.
    pub const CREDENTIALS: &str = "user:password";

    /// Starts one without authentication.
    pub fn start() -> Result<Self> {
        Self::on(Ipv4Addr::LOCALHOST)
    }

    /// The same, on another address of the test's network namespace.
    pub fn on(host: Ipv4Addr) -> Result<Self> {
        Self::new(host, Value::Null, Value::Null)
    }

    /// Starts one with basic authentication.
    pub fn private() -> Result<Self> {
        Self::new(
            Ipv4Addr::LOCALHOST,
            json!({"htpasswd": {"realm": "test", "path": "htpasswd"}}),
            Value::Null,
        )
    }

    /// Starts one that serves HTTPS with these PEM files.
    pub fn with_tls(certificate: &Path, key: &Path) -> Result<Self> {
        Self::new(
            Ipv4Addr::LOCALHOST,
            Value::Null,
            json!({"certificate": certificate, "key": key}),
        )
    }

    fn new(host: Ipv4Addr, auth: Value, tls: Value) -> Result<Self> {
        let (directory, address) = (TempDir::new()?, format!("{host}:0"));
        let mut registry = Self {
            directory,
            address,
            auth,
            tls,
            process: None,
        };
        registry.restart()?;
        Ok(registry)
    }

    /// `127.0.0.1:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The value of a pull secret for it.
    pub fn pull_secret(&self) -> String {
        format!("{} {}", self.address, Self::CREDENTIALS)
    }

    /// Kills it, and keeps its content.
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Starts it again at the same address.
    pub fn restart(&mut self) -> Result<()> {
        self.stop();
        let directory = self.directory.path();
        let config = json!({
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": directory.join("data")}},
            "auth": self.auth,
            "http": {"addr": self.address, "tls": self.tls},
        });
        fs::write(directory.join("config.yml"), format!("{config:#}"))?;
        fs::write(directory.join("htpasswd"), HTPASSWD)?;
        let process = command(tool("docker-registry")?)
            .args(["serve", "config.yml"])
            .current_dir(directory)
            .stdout(Stdio::null())
            .stderr(File::create(directory.join("log"))?)
            .spawn()?;
        let process = self.process.insert(process);
        self.address = wait_for("the registry listens", Duration::from_secs(60), || {
            let log = fs::read_to_string(directory.join("log"))?;
            ensure!(process.try_wait()?.is_none(), "it has exited: {log}");
            let rest = log.split_once("listening on ").map(|it| it.1);
            Ok(match rest.and_then(|it| it.split_once(['"', ','])) {
                Some((address, _)) => Look::Found(address.to_owned()),
                None => Look::NotYet(log),
            })
        })?;
        Ok(())
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.stop();
    }
}
