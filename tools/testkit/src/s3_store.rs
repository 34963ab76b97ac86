//! An S3 server: one SeaweedFS process, from `weed` on `PATH`.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::{Look, PortRange, command, wait_for};

/// A store with one bucket, which is stopped and deleted when it is dropped.
#[derive(Debug)]
pub struct S3Store {
    /// `http://HOST:PORT`.
    pub endpoint: String,
    /// The ID of its only key.
    pub access_key: String,
    /// The secret of that key.
    pub secret_key: String,
    /// An existing bucket.
    pub bucket: String,
    host: Ipv4Addr,
    ports: PortRange,
    process: Option<Child>,
    directory: TempDir,
}

impl S3Store {
    /// Starts one on loopback.
    ///
    /// # Errors
    /// `weed` or `curl` is missing, or the server does not start.
    pub fn start() -> Result<Self> {
        Self::on(Ipv4Addr::LOCALHOST)
    }

    /// Starts one on another address of the test's network namespace.
    ///
    /// # Errors
    /// As for [`Self::start`].
    pub fn on(host: Ipv4Addr) -> Result<Self> {
        let ports = PortRange::take()?;
        let mut store = Self {
            endpoint: format!("http://{host}:{}", ports.nth(0)),
            access_key: "test-access-key".to_owned(),
            secret_key: "test-secret-key".to_owned(),
            bucket: "backups".to_owned(),
            host,
            ports,
            process: None,
            directory: TempDir::with_prefix("kelson-s3-")?,
        };
        store.restart()?;
        Ok(store)
    }

    /// Kills it, and keeps its content.
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Starts it again, and returns once it accepts writes.
    ///
    /// # Errors
    /// As for [`Self::start`].
    pub fn restart(&mut self) -> Result<()> {
        self.stop();
        let log = self.directory.path().join("log");
        let mut weed = command("setpriv");
        weed.args([
            "--pdeathsig",
            "KILL",
            "weed",
            "-logtostderr",
            "server",
            "-s3",
            "-dir=.",
        ])
        .args([
            "-ip=127.0.0.1",
            "-master.peers=none",
            "-master.telemetry=false",
        ])
        .args([
            "-s3.port.iceberg=0",
            "-s3.domainName=s3.test",
            "-volume.max=100",
            "-volume.minFreeSpace=100MiB",
        ])
        .arg(format!("-s3.ip.bind={}", self.host));
        for (index, role) in ["s3", "master", "volume", "filer"].iter().enumerate() {
            weed.arg(format!("-{role}.port={}", self.ports.nth(2 * index)));
            weed.arg(format!(
                "-{role}.port.grpc={}",
                self.ports.nth(2 * index + 1)
            ));
        }
        weed.env("AWS_ACCESS_KEY_ID", &self.access_key)
            .env("AWS_SECRET_ACCESS_KEY", &self.secret_key)
            .current_dir(self.directory.path())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?);
        let mut probe = command("curl");
        probe
            .args([
                "-fsS",
                "-m10",
                "--noproxy",
                "*",
                "--aws-sigv4",
                "aws:amz:us-east-1:s3",
            ])
            .args([
                "-H",
                "x-amz-content-sha256: UNSIGNED-PAYLOAD",
                "-XPUT",
                "-d",
                "ready",
            ])
            .args(["-H", "Content-Type: text/plain"])
            .arg(format!("-u{}:{}", self.access_key, self.secret_key))
            // A write creates the bucket.
            .arg(format!("{}/{}/.ready", self.endpoint, self.bucket));
        let process = self.process.insert(weed.spawn()?);
        wait_for(
            "the S3 store accepts writes",
            Duration::from_secs(120),
            || {
                ensure!(
                    process.try_wait()?.is_none(),
                    "{}",
                    fs::read_to_string(&log)?
                );
                let output = probe.output()?;
                Ok(match output.status.success() {
                    true => Look::Found(()),
                    false => Look::NotYet(String::from_utf8_lossy(&output.stderr).into_owned()),
                })
            },
        )
    }
}

impl Drop for S3Store {
    fn drop(&mut self) {
        self.stop();
    }
}
