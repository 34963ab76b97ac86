//! `kelson snapshot`: backs up a cluster to one file, and restores a new cluster from it.

use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use kelson_kernel::backup::{
    BackupError, RecoveryPoint, append_keys, inspect_backup, restore_cluster, save_directory,
    secrets_of_backup, verify_backup,
};
use kelson_kernel::raft::RaftError;
use kelson_model::backup::{BackupReport, BackupRestored, BackupSaved};
use kelson_model::feature::Feature;
use kelson_model::report::API_VERSION;
use kelson_model::request::{FinishRestore, Request};
use kelson_model::text::pluralize;
use kelson_trust::{BackupCa, PinnedSigner};

use super::snapshot_keys::{
    DecryptFlags, EncryptFlags, SealFlag, default_password, encrypt_for, fetch_keys,
    warn_of_lost_secrets,
};
use super::snapshot_store::StoreFlags;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::node_lifecycle::renewal::now as wall;
use crate::output::{Progress, eprint_line, print};
use crate::processes::bootstrap::Bootstrap;
use crate::processes::directory_owner::as_owner;
use crate::processes::log;
use crate::processes::member_endpoint::EndpointFlags;
use crate::processes::recover::ensure_members_down;

const INCLUDE_KEYS: &str = "save with --passphrase-file or --recipient to include them";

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
    ///
    /// It needs the admin role. The snapshot contains specifications, files, components and token
    /// hashes, and only its owner can read the file. If secrets are in use, it exits with 5 unless
    /// it has a passphrase, a recipient or --without-keys.
    Save {
        /// Output file, overwritten if it exists
        file: PathBuf,
        /// Read a stopped member's data directory
        ///
        /// The snapshot then includes log entries that are not known to be committed, because other
        /// members may have committed them. `kelson doctor` shows which survivor has the newest
        /// entry.
        #[arg(long, value_name = "FOLDER")]
        data_dir: Option<PathBuf>,
        #[command(flatten)]
        encrypt: EncryptFlags,
        #[command(flatten)]
        seal: SealFlag,
    },
    /// Verify a snapshot and summarize its contents
    ///
    /// With a passphrase or an identity, it also checks that the keys decrypt. A corrupt or
    /// truncated file exits with 5.
    Inspect {
        /// Snapshot file
        file: PathBuf,
        #[command(flatten)]
        decrypt: DecryptFlags,
    },
    /// Create a new cluster from a snapshot and exit; move agents with `kelson agent join
    /// --take-over`
    ///
    /// The cluster has one member and, without --same-cluster, a new ID and CA. Its indexes and IDs
    /// start above any that the old one could have issued. A snapshot with keys needs
    /// --passphrase-file, --identity or --without-keys. Runs and new singletons wait for
    /// `kelson snapshot finish`.
    Restore(Box<Restore>),
    /// Start the tasks that a restore or recovery holds, once every agent has returned or is down
    ///
    /// It releases the tasks that are held for agents that joined after the backup. Holds for known
    /// agents and unmanaged tasks remain. It needs the admin role.
    Finish,
}

/// The arguments of `snapshot restore`.
#[derive(Debug, Args)]
struct Restore {
    /// Snapshot file
    #[arg(required_unless_present = "from")]
    file: Option<PathBuf>,
    #[command(flatten)]
    store: StoreFlags,
    /// Declare every old node and volume lost, and print a token (`joinToken` in JSON) with which
    /// 1,000 new agents can join for a day
    #[arg(long, conflicts_with_all = ["_strict", "same_cluster"])]
    all_lost: bool,
    /// Data directory of the first member, created if missing; it must be empty, so clear it after
    /// an interrupted run
    #[arg(long, value_name = "FOLDER")]
    data_dir: PathBuf,
    #[command(flatten)]
    endpoint_flags: EndpointFlags,
    /// Public key that must sign upgrade binaries [default: the one in the snapshot's keys]
    #[arg(long, value_name = "SIGNER")]
    signer: Option<PinnedSigner>,
    /// The default: hold all runs and new singletons until `kelson snapshot finish`
    #[arg(long = "strict")]
    _strict: bool,
    #[command(flatten)]
    decrypt: DecryptFlags,
    /// Keep the cluster's ID and CA, so that agents and credentials keep working
    #[arg(long, requires = "decrypt")]
    same_cluster: bool,
    /// Ignore the snapshot's keys
    #[arg(long, conflicts_with = "decrypt")]
    without_keys: bool,
    #[command(flatten)]
    seal: SealFlag,
}

pub(crate) async fn run(arguments: &Snapshot, context: &Context) -> Result<Exit> {
    match &arguments.verb {
        SnapshotAction::Save {
            file,
            data_dir,
            encrypt,
            seal,
        } => {
            encrypt.check_output(file)?;
            let (part, recipients) = (partial_path(file), encrypt.recipients()?);
            let saved = async {
                let saved = match data_dir {
                    Some(data_dir) => save_offline(data_dir, &part)?,
                    None => save(&part, context).await?,
                };
                // Read after the state, so that no secret in it has a newer key.
                let read_keys = async || match data_dir {
                    Some(data_dir) => seal.read_keys(data_dir),
                    None => fetch_keys(context).await,
                };
                let keys = match &recipients {
                    Some(recipients) => Some(read_keys().await?.encrypt(recipients)?),
                    None if encrypt.without_keys => None,
                    None => match default_password(&part)? {
                        Some(password) => Some(encrypt_for(&read_keys().await?, &password)?),
                        None => None,
                    },
                };
                if let Some(keys) = keys {
                    append_keys(&part, &keys)
                        .with_context(|| format!("cannot write {}", part.display()))?;
                }
                anyhow::Ok(saved)
            }
            .await;
            if saved.is_err() {
                // A partial file is useless.
                drop(std::fs::remove_file(&part));
            }
            let saved = saved?;
            kelson_atomic_file::rename(&part, file)
                .with_context(|| format!("cannot write {}", file.display()))?;
            // This fails only if the cluster is newer than this binary.
            if let Ok(found) = secrets_of_backup(file) {
                warn_of_lost_secrets(&found, INCLUDE_KEYS);
            }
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
        SnapshotAction::Inspect { file, decrypt } => {
            let found = secrets_of_backup(file).map_err(to_failure)?;
            if decrypt.keys(&found)?.is_some() {
                eprint_line("the keys can be decrypted");
            }
            warn_of_lost_secrets(&found, INCLUDE_KEYS);
            let report = inspect_backup(file).map_err(to_failure)?;
            print(context.format(), &report, |_| show(&report))?;
        }
        SnapshotAction::Restore(arguments) => {
            let restored = restore(arguments).await?;
            if !Feature::StartHolds.is_in(restored.before.cluster_version) {
                eprint_line(
                    "warning: a snapshot below cluster version 3 holds no tasks; \
                     rejoin the agents that were added after the backup first",
                );
            }
            if arguments.same_cluster {
                eprint_line(
                    "warning: starting this member supersedes all others, and undoes locks and \
                     revocations made after the snapshot; to back out, delete its data directory",
                );
            }
            eprint_line(match arguments.all_lost {
                true => "join the new agents, then run `kelson backup restore --all --yes --wait`",
                false => "once every agent has rejoined or is down, run `kelson snapshot finish`",
            });
            for digest in &restored.missing {
                eprint_line(&format!(
                    "{digest} is not in the snapshot; git may still have it"
                ));
            }
            print(context.format(), &restored, |_| {
                let BackupRestored {
                    cluster, before, ..
                } = &restored;
                let token = restored
                    .join_token
                    .as_ref()
                    .map(|it| format!("join token for agents, valid for a day:\n{it}\n"));
                format!(
                    "cluster {cluster}: restored from cluster {} as of {}\n{}",
                    before.cluster,
                    before.taken_at,
                    token.unwrap_or_default()
                )
            })?;
        }
    }
    Ok(Exit::Success)
}

/// An unusable file or data directory is a refusal; anything else is a local setup error.
pub(crate) fn to_failure(error: BackupError) -> anyhow::Error {
    if let BackupError::Raft(RaftError::InUse { .. }) = error {
        return Failure::usage(error.to_string())
            .with_hint("stop the member first")
            .into();
    }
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
    let to = create(part)?;
    as_owner(data_dir, || {
        save_directory(data_dir, wall(), to).map_err(to_failure)
    })
}

async fn restore(arguments: &Restore) -> Result<BackupRestored> {
    let Restore { data_dir, seal, .. } = arguments;
    log::start()?;
    let downloaded;
    let file = match &arguments.file {
        Some(file) => file,
        None => {
            downloaded = arguments
                .store
                .download(arguments.decrypt.passphrase_file.as_deref())
                .await?;
            &downloaded.0
        }
    };
    if arguments.all_lost
        && !Feature::Backups.is_in(verify_backup(file).map_err(to_failure)?.0.cluster_version)
    {
        let failure = Failure::usage("this snapshot is too old for --all-lost");
        return Err(failure
            .with_hint("omit it, and run `kelson agents gone` for each node")
            .into());
    }
    let mut found = secrets_of_backup(file).map_err(to_failure)?;
    found.keys.take_if(|_| arguments.without_keys);
    let (keyring, ca) = arguments
        .decrypt
        .keys(&found)?
        .map(|it| (it.keyring, it.ca))
        .unzip();
    if keyring.is_none() && found.keys.is_some() {
        let hint = "pass --passphrase-file or --identity, or --without-keys to restore no secrets";
        return Err(Failure::usage("this snapshot's keys are encrypted")
            .with_hint(hint)
            .into());
    }
    let ca = ca.flatten();
    if arguments.same_cluster && ca.is_none() {
        return Err(Failure::usage("a development cluster has no CA; omit --same-cluster").into());
    }
    let signer = arguments
        .signer
        .clone()
        .or_else(|| ca.as_ref()?.signer.clone());
    let bootstrap = Bootstrap::begin(data_dir, &arguments.endpoint_flags, "snapshot restore")?;
    let seal_file = keyring.as_ref().and(seal.seal.clone());
    if let Some(keyring) = keyring {
        seal.keyring_in(data_dir)?.save(&keyring)?;
    }
    let mut join_token = None;
    let begun = if let Some(ca) = ca.filter(|_| arguments.same_cluster) {
        let point = RecoveryPoint::of_backup(file, data_dir).map_err(to_failure)?;
        ensure_members_down(&point, &ca.bundle).await?;
        let address = bootstrap.address();
        if point
            .state
            .active_members()
            .all(|it| it.description.address != address)
        {
            eprint_line(&format!(
                "warning: agents do not know {address}; start them once with --kernel {address}"
            ));
        }
        let begun = point
            .write_log(&data_dir.join("raft"), address, wall())
            .map_err(to_failure)?;
        bootstrap.finish_recovery(begun.head.member, BackupCa { signer, ..ca })?;
        begun
    } else {
        let begun =
            restore_cluster(file, data_dir, bootstrap.address(), wall()).map_err(to_failure)?;
        join_token = bootstrap
            .finish(signer, seal_file, arguments.all_lost)
            .await?;
        begun
    };
    warn_of_lost_secrets(
        &found,
        "copy an old member's `secret-keys` and seal before you start this one",
    );
    Ok(BackupRestored {
        api_version: API_VERSION.to_owned(),
        kind: "ArchiveRestored".to_owned(),
        cluster: begun.cluster.to_string(),
        before: begun.head,
        skipped: begun.skipped,
        missing: begun.missing,
        join_token,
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
        format!(
            "keys: {}",
            if report.keys {
                "included, encrypted"
            } else {
                "not included"
            }
        ),
    ];
    let missing = report.missing.iter();
    lines
        .extend(missing.map(|digest| format!("omitted because it could not be fetched: {digest}")));
    lines.join("\n") + "\n"
}
