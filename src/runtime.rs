//! Creates the Tokio runtime: single-threaded for a CLI command, multi-threaded for a daemon.

use std::future::Future;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::runtime::Builder;

use crate::exit::Exit;

const COLLECT_INTERVAL: Duration = Duration::from_secs(2);

/// Runs a CLI command until it completes or is interrupted.
///
/// # Errors
/// Those of the command.
pub(crate) fn run_command(command: impl Future<Output = Result<Exit>>) -> Result<Exit> {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let exit = runtime.block_on(async {
        tokio::select! {
            exit = command => exit,
            interrupt = tokio::signal::ctrl_c() => {
                interrupt.context("cannot install the interrupt handler")?;
                Ok(Exit::Interrupted)
            }
        }
    });
    // Do not let a blocked file read delay the exit.
    runtime.shutdown_background();
    exit
}

/// Runs one step of a synchronous command on this thread, and so with its user.
///
/// # Errors
/// Those of the step.
pub(crate) fn block_on<T, E: Into<anyhow::Error>>(
    step: impl Future<Output = Result<T, E>>,
) -> Result<T> {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime
        .context("cannot start the runtime")?
        .block_on(step)
        .map_err(Into::into)
}

/// Runs a daemon, which handles its own signals and logs to stderr.
///
/// # Errors
/// Those of the daemon.
pub(crate) fn run_daemon(process: impl Future<Output = Result<Exit>>) -> Result<Exit> {
    let runtime = Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    runtime.spawn(return_freed_memory());
    let exit = runtime.block_on(process);
    runtime.shutdown_background();
    exit
}

/// mimalloc returns freed memory to the system only during later calls, which an idle process does
/// not make.
async fn return_freed_memory() {
    #[expect(unsafe_code, reason = "any thread may call it at any time")]
    unsafe extern "C" {
        safe fn mi_collect(force: bool);
    }
    loop {
        tokio::time::sleep(COLLECT_INTERVAL).await;
        mi_collect(false);
    }
}
