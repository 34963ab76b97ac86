//! Opens one repository, and runs restic on it.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

use kelson_model::backup_status::{BackupList, BackupRun};
use kelson_model::id::Digest;
use serde_json::Value;
use tokio::fs;
use tokio::process::Command;

use crate::access::Access;
use crate::error::{Error, ErrorKind};
use crate::job::Operation;
use crate::output::{is_failed_deletion, unreadable_snapshot};
use crate::process::{Launcher, Process, Watch};
use crate::program::{JSON_SINCE, Version, find_restic};
use crate::store::Store;
use crate::tags::{OURS, backup_of};

/// How long a list may make no progress. It has no limit in all, since a node with an empty cache
/// fetches each snapshot separately.
const LIST_STALL_LIMIT: Duration = Duration::from_secs(60);
/// Shortens that wait. restic's default is 5.
const LIST_CONNECTIONS: &str = "--option=s3.connections=32";
/// restic's buffers grow with its threads.
const MAX_THREADS: usize = 4;
/// Go's soft limit. The index of a very large repository can exceed it.
const MEMORY_LIMIT: &str = "224MiB";
/// The heap's growth between collections. With restic's 50 %, a backup takes a tenth longer.
const GC_PERCENT: &str = "300";

/// A repository whose store answers. It may not exist yet.
#[derive(Debug)]
pub struct Repository {
    pub(crate) access: Access,
    pub(crate) store: Store,
    program: PathBuf,
    pub(crate) version: Version,
    /// Holds its cache and temporary files.
    pub(crate) home: PathBuf,
    /// Its ID, once it is prepared.
    pub(crate) id: OnceLock<String>,
    pub(crate) opened: Instant,
    pub(crate) opened_at: SystemTime,
    /// The run that new snapshots belong to.
    pub run: Option<BackupRun>,
}

impl Repository {
    /// Finds restic and checks that the store answers. Caches are kept below `work`.
    ///
    /// # Errors
    /// A secret is empty, the store is unreachable, or restic is missing.
    pub async fn open(access: &Access, work: &Path) -> Result<Self, Error> {
        Self::in_store(Store::reach(access).await?, work).await
    }

    async fn in_store(store: Store, work: &Path) -> Result<Self, Error> {
        let access = store.access.clone();
        let (program, version) = find_restic().await?;
        // restic would share a cache by the repository's ID, which a tenant can choose.
        let home = work.join(Digest::of(access.repository().as_bytes()).hex());
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&home)
            .await?;
        let home = fs::canonicalize(home).await?;
        if let Some(ca) = &access.ca
            && fs::read_to_string(home.join("ca.pem")).await.ok().as_ref() != Some(ca)
        {
            fs::write(home.join("ca.pem"), ca).await?;
        }
        Ok(Self {
            access,
            store,
            id: OnceLock::new(),
            opened: Instant::now(),
            opened_at: SystemTime::now(),
            program,
            version,
            home,
            run: None,
        })
    }

    /// Runs an operation, and returns the backups if it lists them.
    ///
    /// # Errors
    /// It has failed, or the repository is not the expected one. A new one counts as empty.
    pub async fn execute(
        access: &Access,
        work: &Path,
        operation: &Operation,
    ) -> Result<BackupList, Error> {
        let store = Store::reach(access).await?;
        // A node without restic can still start a new volume.
        if *operation == Operation::List && store.is_empty_directory() {
            store.check_is_new().await?;
            return Ok(BackupList::default());
        }
        let repository = Self::in_store(store, work).await?;
        let checks_password = *operation == Operation::Probe;
        if repository.identify(checks_password).await?.is_some() {
            match operation {
                Operation::List => return repository.list().await,
                Operation::Probe => {}
                Operation::Expire(series, keep) => repository.expire(series, *keep).await?,
                Operation::Scrub(number) => repository.scrub(*number).await?,
            }
        }
        Ok(BackupList::default())
    }

    pub(crate) fn command(&self, launcher: Option<&Launcher>) -> Result<Command, Error> {
        let plain = Launcher {
            directory: self.home.clone(),
            ..Launcher::default()
        };
        let wrapper = self.access.user.as_ref().map(|it| it.wrapper(&self.home));
        let mut command = launcher
            .unwrap_or(&plain)
            .command(&wrapper.unwrap_or_default(), &self.program);
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        command
            .envs(self.access.secrets()?)
            .env("RESTIC_REPOSITORY", self.access.repository())
            .env("TMPDIR", &self.home)
            // Retention counts days in the zone of each snapshot.
            .env("TZ", "UTC")
            .env("GOMAXPROCS", threads.min(MAX_THREADS).to_string())
            .env("GOMEMLIMIT", MEMORY_LIMIT)
            .arg("--cache-dir")
            .arg(&self.home)
            .arg("--cleanup-cache");
        self.store.configure(&mut command);
        if self.access.ca.is_some() {
            command.arg("--cacert").arg(self.home.join("ca.pem"));
        }
        Ok(command)
    }

    /// A command that reports its progress.
    pub(crate) fn transfer(
        &self,
        launcher: Option<&Launcher>,
        verb: &str,
    ) -> Result<Command, Error> {
        let mut command = self.command(launcher)?;
        command
            .env("RESTIC_PROGRESS_FPS", "1")
            .env("GOGC", GC_PERCENT)
            .arg(verb)
            .args((self.version >= JSON_SINCE).then_some("--json"));
        if let Some(run) = self.run.as_ref().filter(|_| verb == "backup") {
            command.arg(format!("--tag=run={}/{}", run.id, run.volumes));
        }
        Ok(command)
    }

    pub(crate) async fn run(&self, arguments: &[&str]) -> Result<Process, Error> {
        self.run_with(arguments, Watch::default()).await
    }

    pub(crate) async fn run_with(
        &self,
        arguments: &[&str],
        watch: Watch<'_>,
    ) -> Result<Process, Error> {
        let (mut process, _) = Process::spawn(self.command(None)?.args(arguments), Stdio::null())?;
        process.finish(watch).await.map_err(|it| self.locate(it))?;
        Ok(process)
    }

    /// Runs a command that needs a lock, if necessary after removing the stale ones. Returns its
    /// warnings.
    pub(crate) async fn run_locked(&self, arguments: &[&str]) -> Result<Vec<String>, Error> {
        let mut process = match self.run(arguments).await {
            Err(error) if error.kind == ErrorKind::Locked => {
                self.unlock().await?;
                self.run(arguments).await?
            }
            result => result?,
        };
        // `prune`, and some versions of `forget`, succeed although the store refuses to delete.
        match process.warnings.iter().any(|it| is_failed_deletion(it)) {
            true => Err(Error::classify(&process.warnings)),
            false => Ok(std::mem::take(&mut process.warnings)),
        }
    }

    /// Tells a full store from a full cache.
    pub(crate) fn locate(&self, mut error: Error) -> Error {
        if error.kind == ErrorKind::Full && error.message.contains(&*self.home.to_string_lossy()) {
            error.kind = ErrorKind::TargetFull;
        }
        error
    }

    /// Removes the locks of this node's dead processes, and any that are 30 minutes old.
    ///
    /// # Errors
    /// The store fails.
    pub async fn unlock(&self) -> Result<(), Error> {
        self.run(&["unlock"]).await.map(drop)
    }

    /// Removes the cause of a failed write, so that it can be repeated once: removes the locks
    /// of dead processes, or rebuilds a damaged index.
    ///
    /// # Errors
    /// `error`, if it has another cause.
    pub async fn repair(&self, error: Error) -> Result<(), Error> {
        match error.kind {
            ErrorKind::Locked => self.unlock().await,
            ErrorKind::Damaged => self.rebuild_index(error).await,
            _ => Err(error),
        }
    }

    /// The backups of all clusters, oldest first, with an error if any snapshot is unreadable.
    ///
    /// # Errors
    /// The repository cannot be read.
    pub async fn list(&self) -> Result<BackupList, Error> {
        let watch = Watch {
            stall_limit: Some(LIST_STALL_LIMIT),
            ..Watch::default()
        };
        let arguments = [
            "snapshots",
            "--json",
            "--no-lock",
            "--tag",
            OURS,
            LIST_CONNECTIONS,
        ];
        let listed = self.run_with(&arguments, watch).await?;
        let errors = Vec::from_iter(unreadable_snapshot(&listed.warnings).map(|it| it.to_string()));
        let snapshots: Option<Vec<Value>> =
            serde_json::from_slice(&listed.output).map_err(|error| {
                Error::failed(format!("cannot read restic's list of snapshots: {error}"))
            })?;
        let mut backups = Vec::from_iter(
            snapshots
                .iter()
                .flatten()
                .filter_map(|it| backup_of(it, &self.access)),
        );
        backups.sort_by_key(|it| it.time);
        Ok(BackupList {
            items: backups,
            errors,
        })
    }
}
