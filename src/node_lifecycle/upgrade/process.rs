//! Switches this process between the installed binary and one on trial, and rolls back a failed
//! trial.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use kelson_model::cluster::ReplacementOrder;
use kelson_model::text;
use kelson_model::time::ClusterTime;
use kelson_trust::TrustDirectory;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, WaitOptions, waitpid};
use tracing::{info, warn};

use super::started_binary::{self, StartedBinary};
use super::store::{BinaryStore, Trial, UpgradeRecord};
use super::watchdog;

/// This process's executable, even if its path has been replaced.
pub(super) const CURRENT_EXE: &str = "/proc/self/exe";
/// How often children inherited from the previous binary are reaped.
const REAP_INTERVAL: Duration = Duration::from_secs(2);

/// A shared handle to this process's upgrade state.
#[derive(Debug, Clone)]
pub(crate) struct RunningBinary {
    pub(super) store: BinaryStore,
    data_dir: PathBuf,
    path: PathBuf,
    /// Locked while the trial ends, so that it ends only once.
    trial: Arc<Mutex<Option<Trial>>>,
}

impl RunningBinary {
    /// Executes the binary installed in `data_dir`. Returns if this is that binary, this one is on
    /// trial, or none is installed.
    ///
    /// # Errors
    /// A thread cannot be started, or the executable's path is unknown.
    pub(crate) fn enter(data_dir: &Path) -> Result<Self> {
        let running = Self {
            store: BinaryStore::new(data_dir),
            data_dir: data_dir.to_owned(),
            path: std::env::current_exe().context("cannot find the path of this binary")?,
            trial: Arc::default(),
        };
        let store = &running.store;
        // Without a pinned signer, the binary is upgraded manually.
        let is_managed = !matches!(TrustDirectory::new(data_dir).signer(), Ok(None));
        let UpgradeRecord {
            installed, trial, ..
        } = if is_managed {
            store.read()
        } else {
            UpgradeRecord::default()
        };
        match trial {
            Some(trial) if is_current_exe(&store.file(&trial.digest)) => {
                running.start_trial(trial)?
            }
            trial => {
                if let Some(trial) = trial {
                    running.record_failure(
                        &trial,
                        "its process exited during the verification period",
                    );
                }
                if let Some(installed) = installed.filter(|it| !is_current_exe(&store.file(it))) {
                    let why = match store.contains(&installed) {
                        true => {
                            warn!(
                                started = %running.path.display(),
                                %installed,
                                "the binary installed through git runs in place of this one; to \
                                 upgrade, change the Cluster manifest"
                            );
                            let version = kelson_kernel::version();
                            let own = format!("{version} {}", running.path.display());
                            let variables = [(started_binary::VARIABLE, own)];
                            exec_with(&store.file(&installed), &variables).to_string()
                        }
                        false => "its file is gone or damaged".to_owned(),
                    };
                    warn!(%installed, why, "cannot run the installed binary; continuing with this one");
                }
            }
        }
        reap_children()?;
        Ok(running)
    }

    /// Forgets the installed binary when a data directory moves to another cluster.
    ///
    /// # Errors
    /// The record cannot be written.
    pub(crate) fn forget(data_dir: &Path) -> Result<()> {
        BinaryStore::new(data_dir).clear()
    }

    /// Finishes the process. It executes the new binary if there is an upgrade order, or the
    /// previous one if this binary failed on trial.
    ///
    /// # Errors
    /// The error in `ended`, or a failure to execute.
    pub(crate) fn leave(&self, ended: Result<Option<ReplacementOrder>>) -> Result<()> {
        match ended {
            Ok(None) => Ok(()),
            Ok(Some(order)) => Err(self.exec_new_binary(&order)),
            Err(error) => {
                self.roll_back(&format!("{error:#}"));
                Err(error)
            }
        }
    }

    /// Executes this binary again, keeping the PID and the arguments. Returns only on failure.
    pub(crate) fn restart(&self) -> anyhow::Error {
        // A package upgrade may have replaced the file.
        exec(if is_current_exe(&self.path) {
            &self.path
        } else {
            Path::new(CURRENT_EXE)
        })
    }

    /// Forgets the installed binary, and executes the started one. Returns only on failure.
    pub(super) fn return_to(&self, started: &StartedBinary) -> Result<()> {
        let record = self.store.read();
        self.store.clear()?;
        let error = exec(&started.path);
        self.store.write(&record)?;
        Err(error)
    }

    /// The timestamp of the order that put this binary on trial, if any.
    pub(super) fn on_trial(&self) -> Option<ClusterTime> {
        self.trial().as_ref().map(|trial| trial.given)
    }

    /// Ends the trial and records this binary as installed.
    pub(super) fn install(&self) -> Result<()> {
        let mut trial = self.trial();
        self.store.write(&UpgradeRecord {
            installed: trial.as_ref().map(|trial| trial.digest.clone()),
            ..UpgradeRecord::default()
        })?;
        *trial = None;
        info!("installed this binary");
        Ok(())
    }

    fn trial(&self) -> MutexGuard<'_, Option<Trial>> {
        self.trial.lock()
    }

    /// Enforces the trial's deadline on a dedicated thread, since the rest of a new binary may
    /// hang.
    fn start_trial(&self, trial: Trial) -> Result<()> {
        let (own, timeout) = (self.clone(), trial.patience);
        *self.trial() = Some(trial);
        spawn("trial", move || {
            std::thread::sleep(Duration::from_millis(timeout.0));
            own.roll_back(&format!("the cluster did not confirm it within {timeout}"));
        })
    }

    /// Records the trial before anything is shut down for it.
    pub(super) fn record_trial(&self, order: &ReplacementOrder) -> Result<()> {
        self.store.write(&UpgradeRecord {
            trial: Some(self.trial_of(order)),
            ..self.store.read()
        })
    }

    fn trial_of(&self, order: &ReplacementOrder) -> Trial {
        Trial {
            digest: order.program.name.digest.clone(),
            given: order.given,
            patience: order.patience,
            former: self.path.clone(),
        }
    }

    /// Executes the new binary. Returns only if neither it nor the current one can be started.
    fn exec_new_binary(&self, order: &ReplacementOrder) -> anyhow::Error {
        let trial = self.trial_of(order);
        let why = match watchdog::start(&self.data_dir, trial.patience) {
            Ok(()) => exec(&self.store.file(&trial.digest)),
            Err(error) => error,
        };
        self.record_failure(&trial, &format!("{why:#}"));
        exec(&trial.former)
    }

    /// Executes the previous binary if this one is on trial.
    fn roll_back(&self, why: &str) {
        if let Some(trial) = &*self.trial() {
            self.record_failure(trial, why);
            let error = exec(&trial.former);
            warn!(error = %format!("{error:#}"), "cannot restore the previous binary");
        }
    }

    fn record_failure(&self, trial: &Trial, why: &str) {
        warn!(program = %trial.digest, why, "the new binary failed verification");
        let record = UpgradeRecord {
            trial: None,
            failed: Some((trial.given, text::message(why))),
            untold: Some(trial.digest.clone()),
            ..self.store.read()
        };
        if let Err(error) = self.store.write(&record) {
            warn!(error = %format!("{error:#}"), "cannot record the upgrade state");
        }
    }
}

/// Whether a file is the one that this process runs.
pub(super) fn is_current_exe(file: &Path) -> bool {
    let name = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    name(file).is_some_and(|file| Some(file) == name(Path::new(CURRENT_EXE)))
}

/// Replaces the process image, keeping its PID, arguments and children. Returns only on failure.
fn exec(program: &Path) -> anyhow::Error {
    exec_with(program, &[])
}

fn exec_with(program: &Path, variables: &[(&str, String)]) -> anyhow::Error {
    info!(program = %program.display(), "restarting with this binary");
    let arguments = std::env::args_os().skip(1);
    let error = Command::new(program)
        .args(arguments)
        .envs(variables.iter().cloned())
        .exec();
    anyhow::anyhow!("cannot start {}: {error}", program.display())
}

/// Reaps children inherited from the previous binary, such as shims. Nothing else waits for them,
/// so they would remain as zombies.
fn reap_children() -> Result<()> {
    let own = std::process::id();
    let listed = std::fs::read_to_string(format!("/proc/{own}/task/{own}/children"));
    let listed = listed.unwrap_or_default();
    let pid = |text: &str| Pid::from_raw(text.parse().ok()?);
    let mut children: Vec<Pid> = listed.split_whitespace().filter_map(pid).collect();
    if children.is_empty() {
        return Ok(());
    }
    spawn("reaper", move || {
        while !children.is_empty() {
            std::thread::sleep(REAP_INTERVAL);
            children.retain(|it| matches!(waitpid(Some(*it), WaitOptions::NOHANG), Ok(None)));
        }
    })
}

/// Starts a detached thread.
fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<()> {
    let spawned = std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(work);
    spawned.map(drop).context("cannot start a thread")
}
