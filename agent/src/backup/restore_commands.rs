//! Runs the `load` and `mask` commands of a restored volume, at most once.
//!
//! *Guarantees*: they outlast the request, so a new leader gets the outcome of the same run. A run
//! that the agent's death has interrupted counts as failed, since the volume has a part of the
//! data. Success is recorded only once that data is durable.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kelson_model::backup_status::Backup;
use kelson_model::id::{TaskId, VolumeId};
use kelson_model::volume_transfer::RestoreCommands;
use kelson_restic::{Access, Error, Progress, Repository};
use kelson_shim::ExecPurpose;
use kelson_shim::account::Account;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::load::{await_server, load_dump};
use super::task_user::restrict;
use crate::driver::TaskAccess;
use crate::health::run_with_streams;
use crate::layout::Layout;
use crate::volumes::Volumes;

/// The file beside a volume's data that has the outcome. It is empty until there is one.
const OUTCOME: &str = "restore-outcome.json";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The outcome files of the runs in progress.
static RUNNING: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// The exclusive right to run the commands of a volume.
struct Claim(PathBuf);

impl Claim {
    async fn acquire(file: PathBuf) -> Self {
        let try_insert = || {
            let mut running = RUNNING.lock();
            running.insert(file.clone())
        };
        while !try_insert() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Self(file)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut running = RUNNING.lock();
        running.remove(&self.0);
    }
}

/// Runs the commands, or returns the outcome of the run that an earlier request has started.
pub(crate) async fn run_restore_commands(
    (layout, task_user): (&Layout, Option<&Account>),
    (access, backup): (Access, Backup),
    (volume, task): (VolumeId, TaskId),
    commands: RestoreCommands,
    progress: watch::Sender<Progress>,
) -> Result<(), Error> {
    let data = Volumes::new(layout.volumes()).data_path(volume);
    let claim = Claim::acquire(data.with_file_name(OUTCOME)).await;
    match tokio::fs::read(&claim.0).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        recorded => {
            let interrupted =
                "the agent stopped while the data was being loaded; repeat the restore";
            let outcome = serde_json::from_slice::<Result<(), String>>(&recorded?);
            return outcome
                .unwrap_or(Err(interrupted.to_owned()))
                .map_err(Error::failed);
        }
    }
    // Until the first command starts, a failure can be retried.
    let repository = Repository::open(&restrict(access, task_user), &layout.backups()).await?;
    await_server(layout, task).await;
    let layout = layout.clone();
    // It ends with the task, which a failed or cancelled restore stops.
    let run = tokio::spawn(async move {
        record(&claim.0, Vec::new()).await?;
        let outcome = run(&layout, (&repository, &backup), task, &commands, &progress).await;
        let outcome = outcome.map_err(|it| it.to_string());
        record(
            &claim.0,
            serde_json::to_vec(&outcome).map_err(Error::failed)?,
        )
        .await?;
        drop(claim);
        outcome.map_err(Error::failed)
    });
    run.await.map_err(Error::failed)?
}

async fn run(
    layout: &Layout,
    source: (&Repository, &Backup),
    task: TaskId,
    commands: &RestoreCommands,
    progress: &watch::Sender<Progress>,
) -> Result<(), Error> {
    let limit = commands.timeout;
    if let Some(load) = &commands.load {
        load_dump(layout, source, (task, load), limit, progress).await?;
    }
    for mask in &commands.masks {
        let failed = |why| Error::failed(format!("the `mask` command failed: {why}"));
        let task = TaskAccess::open(layout, task).map_err(failed)?;
        let (program, purpose) = (&mask.command, ExecPurpose::Check);
        let masked = run_with_streams(task, program, &mask.args, purpose, limit, [None, None]);
        masked.await.map_err(failed)?;
    }
    Ok(())
}

/// Writes the outcome file durably, after all that the task has written.
async fn record(path: &Path, content: Vec<u8>) -> io::Result<()> {
    let path = path.to_owned();
    spawn_blocking(move || {
        let mut file = File::create(&path)?;
        rustix::fs::syncfs(&file)?;
        file.write_all(&content)?;
        file.sync_all()
    })
    .await?
}
