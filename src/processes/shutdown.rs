//! Detects a shutdown request: a signal, or the death of the supervising `dev`.

use std::io::Read as _;

use anyhow::{Context as _, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

/// Why a process shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShutdownReason {
    /// SIGINT or SIGTERM.
    Signal,
    /// SIGUSR1, for a process that watches it: another will start in its place.
    Restart,
    /// The supervisor has died or closed the pipe.
    Orphaned,
}

/// Waits for shutdown requests.
pub(crate) struct ShutdownSignals {
    interrupt: Signal,
    terminate: Signal,
    restart: Option<Signal>,
    orphaned: Option<oneshot::Receiver<()>>,
}

impl ShutdownSignals {
    /// Installs the signal handlers. With `is_supervised`, EOF on stdin also requests a shutdown:
    /// `dev` holds the other end of that pipe, which closes however `dev` dies.
    ///
    /// # Errors
    /// The handlers cannot be installed.
    pub(crate) fn watch(is_supervised: bool) -> Result<Self> {
        let install = |kind| signal(kind).context("cannot install signal handlers");
        let orphaned = if is_supervised {
            let (sender, receiver) = oneshot::channel();
            // A detached thread, because reading stdin cannot be cancelled.
            std::thread::Builder::new()
                .name("orphaned".to_owned())
                .spawn(move || {
                    let mut stdin = std::io::stdin().lock();
                    let mut buffer = [0_u8; 64];
                    while matches!(stdin.read(&mut buffer), Ok(read) if read > 0) {}
                    // The receiver is gone if the process is already exiting.
                    let _is_received = sender.send(());
                })
                .context("cannot watch the parent process")?;
            Some(receiver)
        } else {
            None
        };
        Ok(Self {
            interrupt: install(SignalKind::interrupt())?,
            terminate: install(SignalKind::terminate())?,
            restart: None,
            orphaned,
        })
    }

    /// Also watches the signal with which the agent's unit restarts it.
    ///
    /// # Errors
    /// The handler cannot be installed.
    pub(crate) fn with_restart(mut self) -> Result<Self> {
        let restart = signal(SignalKind::user_defined1());
        self.restart = Some(restart.context("cannot install signal handlers")?);
        Ok(self)
    }

    /// Consumes a pending request, if any. It would be lost by an exec of another binary.
    pub(crate) fn is_pending(&mut self) -> bool {
        futures_util::FutureExt::now_or_never(self.next()).is_some()
    }

    /// Waits for the next shutdown request.
    pub(crate) async fn next(&mut self) -> ShutdownReason {
        let orphaned = async {
            match &mut self.orphaned {
                Some(receiver) => drop(receiver.await),
                None => std::future::pending().await,
            }
        };
        let restart = async {
            match &mut self.restart {
                Some(signal) => signal.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // `kelson setup` sends SIGUSR1 just before it stops the unit.
            biased;
            _ = restart => ShutdownReason::Restart,
            _ = self.interrupt.recv() => ShutdownReason::Signal,
            _ = self.terminate.recv() => ShutdownReason::Signal,
            () = orphaned => {
                self.orphaned = None;
                ShutdownReason::Orphaned
            }
        }
    }
}
