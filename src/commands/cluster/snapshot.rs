//! `kelson snapshot`: backs up a cluster to one file, and restores a new cluster from it.

use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use kelson_kernel::backup::{
    BackupError, inspect_backup, restore_cluster, save_directory, verify_backup,
};
use kelson_model::backup::{BackupReport, BackupRestored, BackupSaved};
use kelson_model::report::API_VERSION;
use kelson_model::request::{FinishRestore, Request};
use kelson_model::text::pluralize;
use kelson_node_lifecycle::renewal::now as wall;
use kelson_trust::PinnedSigner;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Progress, eprint_line, print};
use crate::processes::bootstrap::Bootstrap;
use crate::processes::log;
use crate::processes::member_endpoint::EndpointFlags;

/// The arguments of `snapshot`.
#[derive(Debug, Args)]
pub(crate) struct Snapshot {
    #[command(subcommand)]
    verb: SnapshotAction,
}

/// What to do with snapshots of a cluster.
#[derive(Debug, Subcommand)]
enum SnapshotAction {
    /// Save a consistent snapshot of the cluster state
    Save {
        /// Output file, overwritten if it exists
        file: PathBuf,
        /// Read a stopped member's data directory, for recovery after quorum loss
        #[arg(long, value_name = "FOLDER")]
        data_dir: Option<PathBuf>,
    },
    /// Verify a snapshot and summarize its contents
    Inspect {
        /// Snapshot file
        file: PathBuf,
    },
    /// Create a new cluster from a snapshot and exit; move agents with `kelson agent join
    /// --take-over`
    Restore {
        /// Snapshot file
        file: PathBuf,
        /// Data directory of the first member, created if missing
        #[arg(long, value_name = "FOLDER")]
        data_dir: PathBuf,
        #[command(flatten)]
        endpoint_flags: EndpointFlags,
        /// Public key that must sign upgrade binaries [default: none]
        #[arg(long, value_name = "SIGNER")]
        signer: Option<PinnedSigner>,
        /// Hold all runs and new singletons until `kelson snapshot finish`, in case they run on an
        /// agent that joined after the backup
        #[arg(long)]
        strict: bool,
    },
    /// Start the tasks that a restore still holds; run it once every agent has rejoined or is down
    Finish,
}

pub(crate) async fn run(arguments: &Snapshot, context: &Context) -> Result<Exit> {
    match &arguments.verb {
        SnapshotAction::Save { file, data_dir } => {
            let part = partial_path(file);
            let saved = match data_dir {
                Some(data_dir) => save_offline(data_dir, &part),
                None => save(&part, context).await,
            };
            if saved.is_err() {
                // A partial file is useless.
                drop(std::fs::remove_file(&part));
            }
            let saved = saved?;
            kelson_atomic_file::rename(&part, file)
                .with_context(|| format!("cannot write {}", file.display()))?;
            for digest in &saved.missing {
                eprint_line(&format!("cannot fetch {digest}; the snapshot omits it"));
            }
            if saved.unsure > 0 {
                eprint_line(&format!(
                    "the snapshot includes {} entries that this member did not know to be \
                     committed",
                    saved.unsure
                ));
            }
            print(context.format(), &saved, |_| {
                format!(
                    "{}: cluster {} up to entry {}\n",
                    file.display(),
                    saved.head.cluster,
                    saved.head.index
                )
            })?;
        }
        SnapshotAction::Finish => {
            let finish = FinishRestore { object: None };
            let client = context.client().await?;
            client
                .submit(Request::FinishRestore(finish.clone()))
                .await?;
            print(context.format(), &finish, |_| {
                "tasks no longer wait for agents that joined after the backup\n".to_owned()
            })?;
        }
        SnapshotAction::Inspect { file } => {
            let report = inspect_backup(file).map_err(to_failure)?;
            print(context.format(), &report, |_| show(&report))?;
        }
        SnapshotAction::Restore {
            file,
            data_dir,
            endpoint_flags,
            signer,
            strict,
        } => {
            let restored =
                restore(file, data_dir, endpoint_flags, signer.as_ref(), *strict).await?;
            if *strict && restored.before.cluster_version < 3 {
                eprint_line(
                    "warning: --strict has no effect on a snapshot below cluster version 3; \
                     rejoin the agents that were added after the backup first",
                );
            }
            eprint_line("once every agent has rejoined or is down, run `kelson snapshot finish`");
            for digest in &restored.missing {
                eprint_line(&format!(
                    "{digest} is not in the snapshot; git may still have it"
                ));
            }
            print(context.format(), &restored, |_| {
                let BackupRestored {
                    cluster, before, ..
                } = &restored;
                format!(
                    "cluster {cluster}: restored from cluster {} as of {}\n",
                    before.cluster, before.taken_at
                )
            })?;
        }
    }
    Ok(Exit::Success)
}

/// An unusable file or data directory is a refusal; anything else is a local setup error.
fn to_failure(error: BackupError) -> anyhow::Error {
    let exit = match &error {
        BackupError::Damaged { .. } | BackupError::Directory(_) => Exit::Refused,
        _ => Exit::Usage,
    };
    Failure::new(exit, error.to_string()).into()
}

/// The temporary path of a snapshot until it is complete.
fn partial_path(file: &Path) -> PathBuf {
    let mut name = file.file_name().unwrap_or_default().to_owned();
    name.push(".part");
    file.with_file_name(name)
}

/// Creates a file that only its owner can read, since specifications may be confidential.
fn create(path: &Path) -> Result<File> {
    let mut options = OpenOptions::new();
    let opened = options
        .create(true)
        .truncate(true)
        .write(true)
        .mode(0o600)
        .open(path);
    opened.with_context(|| format!("cannot write {}", path.display()))
}

async fn save(part: &Path, context: &Context) -> Result<BackupSaved> {
    let client = context.client().await?;
    let (progress, mut received) = (Progress::start("Saving the snapshot"), 0);
    let mut chunks = client.stream("/v1/snapshot", &[]).await?;
    let failed = || format!("cannot write {}", part.display());
    let mut out = BufWriter::new(create(part)?);
    while let Some(chunk) = chunks.chunk().await? {
        out.write_all(&chunk).with_context(failed)?;
        received += chunk.len();
        progress.set(format!("Saving the snapshot: {} MiB", received >> 20));
    }
    let out = out.into_inner().with_context(failed)?;
    out.sync_all().with_context(failed)?;
    let (head, end) = verify_backup(part).map_err(to_failure)?;
    Ok(BackupSaved::new(head, end.missing, 0))
}

fn save_offline(data_dir: &Path, part: &Path) -> Result<BackupSaved> {
    save_directory(data_dir, wall(), create(part)?).map_err(to_failure)
}

async fn restore(
    file: &Path,
    data_dir: &Path,
    flags: &EndpointFlags,
    signer: Option<&PinnedSigner>,
    is_strict: bool,
) -> Result<BackupRestored> {
    log::start()?;
    let bootstrap = Bootstrap::begin(data_dir, flags, "snapshot restore")?;
    let begun = restore_cluster(file, data_dir, bootstrap.address(), wall(), is_strict)
        .map_err(to_failure)?;
    bootstrap.finish(signer).await?;
    Ok(BackupRestored {
        api_version: API_VERSION.to_owned(),
        kind: "ArchiveRestored".to_owned(),
        cluster: begun.cluster.to_string(),
        before: begun.head,
        skipped: begun.skipped,
        missing: begun.missing,
    })
}

fn show(report: &BackupReport) -> String {
    let BackupReport { head, .. } = report;
    let mut lines = vec![
        format!("cluster {}, up to entry {}", head.cluster, head.index),
        format!(
            "as of {}, saved by {}, kelson {}",
            head.taken_at, head.member, head.version
        ),
        format!(
            "{}, {}, {}, {}",
            pluralize(report.objects, "object"),
            pluralize(report.tasks, "task"),
            pluralize(report.agents, "agent"),
            pluralize(report.sources, "source")
        ),
        format!("files and components: {}", report.blobs),
    ];
    let missing = report.missing.iter();
    lines
        .extend(missing.map(|digest| format!("omitted because it could not be fetched: {digest}")));
    lines.join("\n") + "\n"
}
