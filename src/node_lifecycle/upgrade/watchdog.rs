//! `kelson watch-trial`: runs the previous binary as a watchdog that kills a new binary whose trial
//! has timed out.
//!
//! A binary on trial rolls itself back, but only if its startup gets that far. *Guarantees:* the
//! watchdog does not depend on the new binary, writes nothing, and exits with the trial or its
//! parent. *Assumes:* a service manager restarts the process, which then detects the failed trial.
//! *Caveats:* a container's PID 1 cannot be killed from inside.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use kelson_model::quantity::Millis;
use rustix::process::{Pid, Signal, getppid, kill_process};

use super::process::{CURRENT_EXE, is_current_exe};
use super::store::BinaryStore;

/// The first argument of a watcher.
pub(crate) const WATCH_TRIAL: &str = "watch-trial";
/// Extra time before the kill, so that a working binary can roll back by itself.
const GRACE: Millis = Millis(10_000);
/// Interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Starts the watchdog before the exec. The new binary inherits and reaps it.
pub(super) fn start(data_dir: &Path, timeout: Millis) -> Result<()> {
    let started = Command::new(CURRENT_EXE)
        .arg0("kelson")
        .arg(WATCH_TRIAL)
        .arg(data_dir)
        .arg(std::process::id().to_string())
        .arg(timeout.0.saturating_add(GRACE.0).to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn();
    started.map(drop).context("cannot start its watcher")
}

/// Kills the parent if it is still on trial after `millis`. `start_log` is called only then, before
/// the kill is logged.
pub(crate) fn watch_trial(
    data_dir: &Path,
    parent: &OsStr,
    millis: &OsStr,
    start_log: fn(),
) -> Option<ExitCode> {
    let id: i32 = parent.to_str()?.parse().ok()?;
    let timeout = Duration::from_millis(millis.to_str()?.parse().ok()?);
    let (parent, store, started_at) = (
        Pid::from_raw(id)?,
        BinaryStore::new(data_dir),
        Instant::now(),
    );
    let order = || store.read().trial.map(|trial| trial.given);
    let watched = order();
    while watched.is_some() && order() == watched && getppid() == Some(parent) {
        if started_at.elapsed() < timeout {
            std::thread::sleep(POLL_INTERVAL);
            continue;
        }
        // It may have rolled back on a disk that was too full to record that.
        if !is_current_exe(Path::new(&format!("/proc/{id}/exe"))) {
            let killed = kill_process(parent, Signal::KILL);
            start_log();
            tracing::warn!(
                ?killed,
                "killing the new binary, which hung during verification"
            );
        }
        break;
    }
    Some(ExitCode::SUCCESS)
}
