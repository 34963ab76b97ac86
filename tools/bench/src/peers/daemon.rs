//! Runs a peer's server in a PID namespace, so that its tasks cannot outlive it or the benchmark.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::http::Client;
use kelson_testkit::{Look, processes, wait_for};
use tempfile::TempDir;

/// The deadline for startup, for shutdown and for one request.
pub(super) const DEADLINE: Duration = Duration::from_secs(60);
const LOG_LINES: usize = 20;
/// Hides the host's cgroups in the server's mount namespace: a killed Nomad would leave its own.
const WRAPPER: &str =
    r#"if mountpoint -q /sys/fs/cgroup; then umount --lazy /sys/fs/cgroup; fi; exec "$@""#;

/// The working directory of some daemons. Dropping it waits until their processes are gone.
pub(super) struct Directory(TempDir);

impl Directory {
    pub(super) fn new(scratch: &Path) -> Result<Self> {
        Ok(Self(tempfile::tempdir_in(scratch.canonicalize()?)?))
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Err(error) = processes::kill_all(self.path(), DEADLINE) {
            eprintln!("{error:#}");
        }
    }
}

/// A server that is killed, with all its descendants, when it is dropped.
pub(super) struct Daemon {
    name: &'static str,
    wrapper: Child,
    log: PathBuf,
}

impl Daemon {
    /// Starts `binaries/name` without the caller's environment. It dies with the calling thread.
    pub(super) fn start(
        binaries: &Path,
        name: &'static str,
        arguments: &[&str],
        directory: &Directory,
    ) -> Result<Self> {
        // The first line is a header.
        ensure!(
            fs::read_to_string("/proc/thread-self/net/route")?
                .lines()
                .count()
                <= 1,
            "refusing to start {name}: this network namespace has routes"
        );
        let log = directory.path().join(format!("{name}.log"));
        let output = File::create(&log)?;
        let wrapper = kelson_testkit::command("setpriv")
            .args(["--pdeathsig=KILL", "unshare", "--pid", "--kill-child"])
            .args(["--mount-proc", "sh", "-ec", WRAPPER, "sh"])
            .arg(binaries.join(name))
            .args(arguments)
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .env("CHECKPOINT_DISABLE", "1")
            .current_dir(directory.path())
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .context("cannot run setpriv; install util-linux")?;
        Ok(Self { name, wrapper, log })
    }

    /// The process id of `unshare`, which is not part of the peer.
    pub(super) fn wrapper_pid(&self) -> u32 {
        self.wrapper.id()
    }

    /// Polls a URL until it returns 200 with a body that `is_ready` accepts.
    pub(super) fn wait_until_ready(
        &self,
        client: &Client,
        url: &str,
        is_ready: impl Fn(&str) -> bool,
    ) -> Result<()> {
        let ready = wait_for(&format!("{url} reports ready"), DEADLINE, || {
            let is_alive = processes::is_alive(self.wrapper_pid());
            ensure!(is_alive, "{} has exited", self.name);
            Ok(match client.get(url, DEADLINE) {
                Ok(response) if response.status == 200 && is_ready(&response.body) => {
                    Look::Found(())
                }
                other => Look::NotYet(format!("{other:?}")),
            })
        });
        ready.with_context(|| self.log_tail())
    }

    /// The end of the server's log, for an error message.
    pub(super) fn log_tail(&self) -> String {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let skipped = log.lines().count().saturating_sub(LOG_LINES);
        let lines: Vec<&str> = log.lines().skip(skipped).collect();
        format!("the log of {} ends with:\n{}", self.name, lines.join("\n"))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        drop(self.wrapper.kill());
        drop(self.wrapper.wait());
    }
}

/// Posts JSON, and fails unless the server accepts it.
pub(super) fn post(client: &Client, url: &str, json: &str) -> Result<()> {
    let response = client
        .post(url, json, DEADLINE)
        .with_context(|| format!("POST {url} failed"))?;
    ensure!(
        matches!(response.status, 200 | 201),
        "POST {url} returned {}: {}",
        response.status,
        response.body
    );
    Ok(())
}
