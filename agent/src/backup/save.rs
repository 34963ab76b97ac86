//! Backs up the volumes of one slot as a run.
//!
//! *Flow*: each distinct `before`, the copy or dump of each volume, each distinct `after`,
//! verification. *Guarantees*: if a step fails, all snapshots of the run are removed again, unless
//! only the verification cannot finish.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use kelson_model::backup_spec::{BackupHook, BackupSpec};
use kelson_model::backup_status::{BackupMethod, BackupRun};
use kelson_model::id::TaskId;
use kelson_restic::{
    Access, Error, ErrorKind, Launcher, Progress, Repository, Summary, VolumeBackup,
};
use kelson_shim::storage::BACKUP_ENTRIES;
use rustix::fs::{Mode, fchmod};
use tokio::net::unix::pipe::Receiver;
use tokio::sync::watch;

use super::commands::{Quiescence, run_dump, run_hook};
use super::confinement::Confinement;
use crate::driver::TaskAccess;
use crate::layout::Layout;
use crate::volumes::Volumes;

/// Returns the snapshots in the order of `orders`. Every run lists a slot's volumes in the same
/// order, in which they are locked.
pub(super) async fn back_up(
    layout: Layout,
    access: Access,
    orders: Vec<VolumeBackup>,
    progress: watch::Sender<Progress>,
) -> Result<Vec<Summary>, Error> {
    let (confinement, mut parts) = (Confinement::new().await?, Vec::new());
    for order in orders {
        let data = Volumes::new(layout.volumes()).data_path(order.volume);
        let directory = data.parent().filter(|_| data.is_dir());
        let directory = directory
            .ok_or_else(|| Error::failed(format!("{} is not on this node", order.volume)))?;
        parts.push(Part {
            repository: Repository::for_series(&access, &layout.backups(), &order.series).await?,
            launcher: confinement.launcher(directory, true).await?,
            quiescence: Quiescence::acquire(&layout, order.volume).await,
            data,
            order,
        });
    }
    let mut run = Run {
        layout: &layout,
        parts,
        progress,
    };
    let has_dump = run.parts.iter().any(|it| it.order.spec.dump.is_some());
    let saved = match run.attempt().await {
        Ok(saved) => saved,
        Err(error) if error.kind == ErrorKind::Failed && has_dump => {
            // restic was killed, and only this node can tell that its lock is stale.
            for part in run.parts.iter().filter(|it| it.order.spec.dump.is_some()) {
                if let Err(error) = part.repository.unlock().await {
                    tracing::warn!(%error, "cannot remove the lock of a failed dump");
                }
            }
            return Err(error);
        }
        Err(error) => {
            for part in &run.parts {
                part.repository.repair(error.clone()).await?;
            }
            run.attempt().await?
        }
    };
    // Files that vanish are left out. A deletion renames the volume before it removes any.
    if run.parts.iter().any(|it| !it.data.is_dir()) {
        let error = Error::failed("the volume was moved or deleted during the backup");
        return Err(run.discard(&saved, error).await);
    }
    for (part, summary) in run.parts.iter().zip(&saved) {
        // Verification discards its own snapshot if that is damaged, and otherwise keeps it.
        if let Err(mut error) = part.repository.verify(summary.clone()).await {
            if error.kind == ErrorKind::Damaged {
                let all = run.parts.iter().zip(&saved);
                for (part, other) in all.filter(|it| it.1.id != summary.id) {
                    error = part.repository.discard(other, error).await;
                }
            }
            return Err(error);
        }
    }
    Ok(saved)
}

fn new_run(volumes: usize) -> Option<BackupRun> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    (volumes > 1).then(|| BackupRun {
        id: format!("{:x}", now.unwrap_or_default().as_nanos()),
        volumes,
    })
}

/// One volume of a run.
struct Part<'a> {
    order: VolumeBackup,
    repository: Repository,
    data: PathBuf,
    launcher: Launcher,
    quiescence: Quiescence<'a>,
}

struct Run<'a> {
    layout: &'a Layout,
    parts: Vec<Part<'a>>,
    progress: watch::Sender<Progress>,
}

impl Run<'_> {
    async fn attempt(&mut self) -> Result<Vec<Summary>, Error> {
        let run = new_run(self.parts.len());
        for part in &mut self.parts {
            part.repository.run.clone_from(&run);
        }
        let processes = || {
            let orders = self.parts.iter().map(|it| &it.order);
            let quiesced = orders.filter(|it| it.method() == BackupMethod::Quiesced);
            let process = |task| Some(TaskAccess::open(self.layout, task).ok()?.pid());
            Vec::from_iter(quiesced.map(|it| it.task.and_then(process)))
        };
        let (quiesced, mut saved) = (processes(), Vec::new());
        let mut outcome = tokio::select! {
            biased;
            () = self.progress.closed() => Err(Error::failed("the backup was cancelled")),
            outcome = self.quiesce_and_save(&mut saved) => outcome,
        };
        if outcome.is_ok() && processes() != quiesced {
            outcome = Err(Error::failed(
                "the task ended or restarted while it was quiesced",
            ));
        }
        for part in self.parts.iter().rev() {
            if let Err(error) = part.quiescence.resume().await {
                let volume = part.order.volume;
                tracing::warn!(%volume, %error, "cannot resume a task after a backup");
                outcome = Err(match outcome {
                    Ok(()) => error,
                    Err(mut first) => {
                        first.message += &format!("; then {error}");
                        first
                    }
                });
            }
        }
        match outcome {
            Ok(()) => Ok(saved),
            Err(error) => Err(self.discard(&saved, error).await),
        }
    }

    async fn discard(&self, saved: &[Summary], mut cause: Error) -> Error {
        for (part, summary) in self.parts.iter().zip(saved) {
            cause = part.repository.discard(summary, cause).await;
        }
        cause
    }

    async fn quiesce_and_save(&self, saved: &mut Vec<Summary>) -> Result<(), Error> {
        let mut seen = BTreeSet::new();
        let mut is_new = |name: &'static str, (task, hook): &(TaskId, &BackupHook)| {
            seen.insert((name, *task, hook.command.clone(), hook.args.clone()))
        };
        for part in &self.parts {
            let (task, spec) = (part.order.task, &part.order.spec);
            let after = task.zip(spec.after.as_ref());
            if let Some((task, after)) = after.filter(|it| is_new("after", it)) {
                part.quiescence.defer(task, after)?;
            }
        }
        for part in &self.parts {
            let before = part.order.task.zip(part.order.spec.before.as_ref());
            if let Some((task, before)) = before.filter(|it| is_new("before", it)) {
                run_hook(self.layout, task, "before", before).await?;
            }
        }
        for part in &self.parts {
            saved.push(self.save(part).await?);
        }
        Ok(())
    }

    async fn save(&self, part: &Part<'_>) -> Result<Summary, Error> {
        let (order, launcher) = (&part.order, &part.launcher);
        let (repository, progress) = (&part.repository, &self.progress);
        let (spec, tags) = (&order.spec, (&order.series, order.method()));
        let Some(dump) = &spec.dump else {
            let names = Vec::from_iter(
                BACKUP_ENTRIES
                    .into_iter()
                    .filter(|it| launcher.directory.join(it).exists()),
            );
            let exclude = Vec::from_iter(
                spec.exclude
                    .iter()
                    .map(|it| anchored(&launcher.directory, it)),
            );
            return repository
                .save_files(launcher, &names, &exclude, tags, progress)
                .await;
        };
        let task = order
            .task
            .ok_or_else(|| Error::failed("no task is running to take the dump"))?;
        let (reader, writer) = io::pipe()?;
        // So that any user can open /dev/stdout.
        fchmod(&writer, Mode::from_raw_mode(0o666)).map_err(io::Error::from)?;
        let content = (dump.file.as_str(), Receiver::from_owned_fd(reader.into())?);
        let limit = spec.timeout.unwrap_or(BackupSpec::DEFAULT_TIMEOUT);
        let producer = run_dump(self.layout, task, &dump.run, limit, writer.into());
        repository
            .save_stream(launcher, content, producer, tags, progress)
            .await
    }
}

/// restic matches a pattern against whole paths, so `tmp` alone would exclude a volume below /tmp.
fn anchored(directory: &Path, pattern: &str) -> String {
    let [data, _] = BACKUP_ENTRIES;
    // Wildcards stand for the directory, whose name may have characters of the pattern syntax.
    let root = "/*".repeat(directory.components().count().saturating_sub(1));
    let any_depth = if pattern.starts_with('/') { "" } else { "/**/" };
    format!("{root}/{data}{any_depth}{pattern}")
}
