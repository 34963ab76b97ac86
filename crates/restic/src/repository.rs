//! Opens one repository, and runs restic on it.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::{Instant, SystemTime};

use kelson_model::backup_status::{BackupList, BackupRun};
use kelson_model::id::Digest;
use tokio::fs;
use tokio::process::Command;

use crate::access::Access;
use crate::error::{Error, ErrorKind};
use crate::job::Operation;
use crate::output::is_failed_deletion;
use crate::process::{Launcher, Process, Watch};
use crate::program::{JSON_SINCE, Version, find_restic};
use crate::store::Store;

/// restic's buffers grow with its threads.
const MAX_THREADS: usize = 4;
/// Go's soft limit. The index of a very large repository can exceed it.
const MEMORY_LIMIT: &str = "224MiB";
/// The heap's growth between collections. With restic's 50 %, a backup takes a tenth longer.
const GC_PERCENT: &str = "300";

/// A repository whose store answers. It may not exist yet.
#[derive(Debug, Clone)]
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
        let (program, version) = find_restic().await?;
        Ok(Self {
            access: store.access.clone(),
            home: create_home(&store.access, work).await?,
            store,
            id: OnceLock::new(),
            opened: Instant::now(),
            opened_at: SystemTime::now(),
            program,
            version,
            run: None,
        })
    }

    /// The repository in a volume's folder. It may not exist.
    pub(crate) async fn below(&self, name: &str) -> Result<Self, Error> {
        let mut own = self.clone();
        own.access.volume = Some(name.to_owned());
        own.store.access.volume = Some(name.to_owned());
        own.home = create_home(&own.access, self.home.parent().unwrap_or(&self.home)).await?;
        Ok(own)
    }

    /// A repository with the same password in a directory within the cache.
    pub(crate) fn at(&self, directory: &Path) -> Self {
        let mut copy = self.clone();
        copy.access.location = format!("file://{}", directory.display());
        (copy.store.access, copy.store.bucket) = (copy.access.clone(), None);
        copy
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
            repository.forget_accepted_losses().await?;
            match operation {
                Operation::List => return repository.list().await,
                Operation::Probe => repository.distribute_keys().await?,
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
}

/// Creates the folder of a repository's cache. restic would share one by the repository's ID, which
/// a tenant can choose.
async fn create_home(access: &Access, work: &Path) -> Result<PathBuf, Error> {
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
    Ok(home)
}
