//! The commands that a backup runs inside a task.
//!
//! *Guarantees*: once `before` has been started, `after` runs at least once, even if the backup is
//! cancelled or the agent dies. The next backup of the volume waits for it.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use kelson_model::backup_spec::BackupHook;
use kelson_model::id::{TaskId, VolumeId};
use kelson_model::quantity::Millis;
use kelson_restic::Error;
use kelson_shim::ExecPurpose;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use crate::driver::TaskAccess;
use crate::health::run_with_streams;
use crate::layout::Layout;

/// The limit of `before` and of `after`.
const HOOK_TIMEOUT: Millis = Millis(10 * 60_000);
/// Ends the name of the file with a volume's pending `after` command.
const PENDING: &str = ".after";

/// Runs `before` or `after`.
pub(super) async fn run_hook(
    layout: &Layout,
    task: TaskId,
    name: &str,
    hook: &BackupHook,
) -> Result<(), Error> {
    let failed = |why| Error::failed(format!("the `{name}` command failed: {why}"));
    let task = TaskAccess::open(layout, task).map_err(failed)?;
    run_with_streams(
        task,
        &hook.command,
        &hook.args,
        ExecPurpose::Hook,
        HOOK_TIMEOUT,
        [None, None],
    )
    .await
    .map_err(failed)
}

/// Runs `dump`. Its descendants end with it, so `output` is then closed.
pub(super) async fn run_dump(
    layout: &Layout,
    task: TaskId,
    dump: &BackupHook,
    limit: Millis,
    output: OwnedFd,
) -> Result<(), Error> {
    let failed = |why| Error::failed(format!("the `dump` command failed: {why}"));
    let task = TaskAccess::open(layout, task).map_err(failed)?;
    run_with_streams(
        task,
        &dump.command,
        &dump.args,
        ExecPurpose::Check,
        limit,
        [None, Some(output)],
    )
    .await
    .map_err(failed)
}

/// The exclusive right to quiesce the user of a volume.
pub(super) struct Quiescence<'a> {
    layout: &'a Layout,
    file: PathBuf,
    _lock: OwnedMutexGuard<()>,
}

impl<'a> Quiescence<'a> {
    /// Waits for the volume's previous backup, and resumes the task if that was interrupted.
    pub(super) async fn acquire(layout: &'a Layout, volume: VolumeId) -> Self {
        static LOCKS: Mutex<BTreeMap<PathBuf, Weak<tokio::sync::Mutex<()>>>> =
            Mutex::new(BTreeMap::new());
        let file = layout.backups().join(format!("{volume}{PENDING}"));
        let lock = {
            let mut locks = LOCKS.lock();
            locks.retain(|_, it| it.strong_count() > 0);
            let lock = locks.get(&file).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(file.clone(), Arc::downgrade(&lock));
            lock
        };
        let this = Self {
            layout,
            file,
            _lock: lock.lock_owned().await,
        };
        if let Err(error) = this.resume().await {
            tracing::warn!(%volume, %error, "cannot resume a task after an interrupted backup");
        }
        this
    }

    /// Records the command that resumes a task. It need not be synced: no task survives the node.
    pub(super) fn defer(&self, task: TaskId, after: &BackupHook) -> Result<(), Error> {
        let record = serde_json::to_vec(&(task, after)).map_err(Error::failed)?;
        Ok(std::fs::write(&self.file, record)?)
    }

    /// Runs the recorded command, if there is one.
    pub(super) async fn resume(&self) -> Result<(), Error> {
        let record = match tokio::fs::read(&self.file).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            read => read?,
        };
        let resumed = match serde_json::from_slice::<(TaskId, BackupHook)>(&record) {
            Ok((task, after)) => run_hook(self.layout, task, "after", &after).await,
            Err(error) => Err(Error::failed(format!("{}: {error}", self.file.display()))),
        };
        tokio::fs::remove_file(&self.file).await?;
        resumed
    }
}

/// Resumes the tasks that were quiesced when the agent last stopped.
pub(crate) fn resume_interrupted(layout: &Layout) {
    for entry in std::fs::read_dir(layout.backups())
        .into_iter()
        .flatten()
        .flatten()
    {
        let name = entry.file_name();
        if let Some(volume) = name
            .to_str()
            .and_then(|it| it.strip_suffix(PENDING)?.parse().ok())
        {
            let layout = layout.clone();
            tokio::spawn(async move { drop(Quiescence::acquire(&layout, volume).await) });
        }
    }
}
