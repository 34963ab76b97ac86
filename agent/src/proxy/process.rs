//! Starts and stops proxy processes.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use kelson_agent_proxy::{Directory, Launch, MODE, StartError, request_stop};
use kelson_shim::proc;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use crate::isolation::Isolation;

/// The agent's own code, even if its file was replaced since.
const EXECUTABLE: &str = "/proc/self/exe";
const START_TIMEOUT: Duration = Duration::from_secs(60);
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Identifies this executable. Two builds can have the same version.
pub(super) fn build() -> String {
    let identify = |it: std::fs::Metadata| format!("{}-{}-{}", it.ino(), it.size(), it.mtime());
    std::fs::metadata(EXECUTABLE)
        .map(identify)
        .unwrap_or_default()
}

/// Starts a proxy, which replaces a running one, and waits until it serves.
pub(super) async fn start(
    root: &Path,
    launch: &Launch,
    isolation: Isolation,
) -> Result<(), StartError> {
    let mut child = tokio::process::Command::new(EXECUTABLE)
        .arg0("kelson")
        .arg(MODE)
        .arg(root)
        .current_dir("/")
        .env_remove("KELSON_TOKEN")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Directory::of(root).open_log()?)
        .spawn()?;
    let parts = child.id().zip(child.stdin.take().zip(child.stdout.take()));
    let (pid, (mut stdin, stdout)) = parts.ok_or_else(|| io::Error::other("it has no pipes"))?;
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || isolation.place_shim(pid)).await {
        tracing::warn!(%error, "cannot move the proxy into the task unit");
    }
    let exchange = async move {
        stdin.write_all(&serde_json::to_vec(launch)?).await?;
        drop(stdin);
        let line = BufReader::new(stdout).lines().next_line().await?;
        let line = line.ok_or_else(|| io::Error::other("it exited; see proxy/proxy.log"))?;
        io::Result::Ok(serde_json::from_str(&line)?)
    };
    match tokio::time::timeout(START_TIMEOUT, exchange).await {
        Ok(outcome) => outcome?,
        Err(_) => {
            child.start_kill()?;
            Err(StartError::Other(format!(
                "it was not ready within {START_TIMEOUT:?}"
            )))
        }
    }
}

/// Returns the proxies of a data directory, including draining ones.
fn running(root: &Path) -> impl Iterator<Item = u32> {
    proc::pids().into_iter().filter(move |pid| {
        let arguments = proc::command_line(*pid);
        matches!(arguments.as_slice(), [_, mode, dir] if mode == MODE && Path::new(dir) == root)
    })
}

fn to_pid(pid: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(pid).ok()?)
}

/// Reaps the proxies that are children from before a self-upgrade, once they exit.
pub(super) fn reap_inherited(root: &Path) {
    let children = proc::children_of_self();
    if children.is_empty() {
        return;
    }
    for pid in running(root)
        .filter(|it| children.contains(it))
        .filter_map(to_pid)
    {
        let wait = move || rustix::io::retry_on_intr(|| waitpid(Some(pid), WaitOptions::empty()));
        if let Err(error) = std::thread::Builder::new().spawn(wait) {
            tracing::warn!(%error, "cannot wait for the previous proxy");
        }
    }
}

/// Kills all proxies of a data directory. Blocks.
pub(super) fn kill(root: &Path) {
    let deadline = Instant::now() + KILL_TIMEOUT;
    for process in running(root).filter_map(proc::identify) {
        if let Some(pid) = to_pid(process.pid) {
            let _ = kill_process(pid, Signal::KILL);
        }
        while proc::is_alive(process) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        if proc::is_alive(process) {
            tracing::warn!(pid = process.pid, "cannot kill a proxy");
        }
    }
}

/// Stops all proxies of a data directory. Blocks.
pub(crate) fn stop(root: &Path) {
    if let Err(error) = request_stop(root) {
        tracing::debug!(%error, "no proxy confirmed the stop");
    }
    kill(root);
}
