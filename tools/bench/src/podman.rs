//! Podman with a private, empty image store.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;

/// The same runtime as Kelson's, and nothing that needs systemd.
const SETTINGS: &str = r#"
containers.default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
engine = { runtime = "runc", cgroup_manager = "cgroupfs", events_logger = "none" }
"#;

/// Dropping it removes its containers and images.
pub(crate) struct Podman {
    store: TempDir,
    /// Apart from the store, because Podman limits the length of this path.
    state: TempDir,
}

impl Podman {
    pub(crate) fn new(scratch: &Path) -> Result<Self> {
        let (store, state) = (tempfile::tempdir_in(scratch)?, tempfile::tempdir()?);
        std::fs::write(state.path().join("containers.conf"), SETTINGS)?;
        let podman = Self { store, state };
        // Initializes the store outside the measurement.
        podman.call(&["images"])?;
        Ok(podman)
    }

    /// Starts a container with limits and a published port, after a pull if that is needed.
    pub(crate) fn run(&self, image: &str) -> Result<Duration> {
        rustix::fs::sync();
        let begun = Instant::now();
        self.call(&[
            "run",
            "--detach",
            "--tls-verify=false",
            "--memory=64m",
            "--cpu-shares=1024",
            "--publish=127.0.0.1::80",
            image,
        ])?;
        Ok(begun.elapsed())
    }

    fn call(&self, arguments: &[&str]) -> Result<()> {
        let mut command = kelson_testkit::command("podman");
        command.env("CONTAINERS_CONF", self.state.path().join("containers.conf"));
        command.arg("--root").arg(self.store.path());
        command.arg("--runroot").arg(self.state.path());
        let output = command
            .arg("--storage-driver=overlay")
            .args(arguments)
            .output();
        let output = output.context("cannot run podman; install it")?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "podman {arguments:?}: {error}");
        Ok(())
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        if let Err(error) = self.call(&["rm", "--all", "--force", "--time=0"]) {
            eprintln!("{error:#}");
        }
    }
}
