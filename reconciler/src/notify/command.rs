//! Delivers a notification by running a command.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::delivery_error::DeliveryError::{self, Permanent, Transient};

/// The command's only environment variable.
const PATH: &str = "/usr/local/bin:/usr/bin:/bin";
/// The exit code that requests a retry: sendmail's `EX_TEMPFAIL`.
const TRY_AGAIN: i32 = 75;

/// Kills the command's process group on drop, unless the command has exited.
struct ProcessGuard(Child);

impl Drop for ProcessGuard {
    fn drop(&mut self) {
        // The child has an ID until it is reaped, and until then the ID cannot be reused.
        let id = self.0.id().and_then(|id| i32::try_from(id).ok());
        if let Some(group) = id.and_then(Pid::from_raw) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Runs the command in its directory, with one JSON line on stdin. Its output may contain secrets
/// and is discarded.
pub(super) async fn run(
    program: &Path,
    json: String,
    time_limit: Duration,
) -> Result<(), DeliveryError> {
    let started = Command::new(program)
        .current_dir(program.parent().unwrap_or(program))
        .env_clear()
        .env("PATH", PATH)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn();
    let spawn_error = |error| Transient(format!("its command cannot be started: {error}"));
    let mut running = ProcessGuard(started.map_err(spawn_error)?);
    let stdin = running.0.stdin.take();
    let exit = async {
        if let Some(mut stdin) = stdin {
            // The command is not required to read its input.
            let _ = stdin.write_all((json + "\n").as_bytes()).await;
        }
        running.0.wait().await
    };
    match timeout(time_limit, exit).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) if status.code() == Some(TRY_AGAIN) => {
            Err(Transient("its command requested a retry".to_owned()))
        }
        Ok(Ok(status)) => Err(Permanent(format!("its command failed with {status}"))),
        Ok(Err(error)) => Err(Permanent(format!("cannot wait for its command: {error}"))),
        Err(_) => Err(Permanent(format!(
            "its command was killed after {time_limit:?}"
        ))),
    }
}
