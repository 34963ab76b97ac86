//! The operations on one repository.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use kelson_model::backup_spec::Retention;
use kelson_model::backup_status::{Backup, BackupList, BackupMethod, BackupProgress, BackupRun};
use kelson_model::id::Digest;
use serde_json::Value;
use tokio::fs;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{ChildStdin, Command};
use tokio::sync::watch::Sender;
use tokio::time::timeout;

use crate::access::Access;
use crate::error::{Error, ErrorKind};
use crate::fstab::missing_mount;
use crate::job::Operation;
use crate::output::{Summary, has_vanished, is_absent, is_unmapped_owner};
use crate::process::{Launcher, Process, STALL_LIMIT, Watch, stalled};
use crate::tags::{OURS, Series, backup_of};

/// The number of scrubs that read all data once.
pub const SCRUB_PARTS: u32 = 30;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// restic's buffers grow with its threads.
const MAX_THREADS: usize = 4;
/// Go's soft limit. The index of a very large repository can exceed it.
const MEMORY_LIMIT: &str = "224MiB";
/// The heap's growth between collections. With restic's 50 %, a backup takes a tenth longer.
const GC_PERCENT: &str = "300";

type Version = [u32; 3];
const OLDEST: Version = [0, 14, 0];
const SPARSE_SINCE: Version = [0, 15, 0];
const JSON_SINCE: Version = [0, 17, 1];

/// A repository whose store answers. It may not exist yet.
#[derive(Debug)]
pub struct Repository {
    access: Access,
    program: PathBuf,
    version: Version,
    /// Holds its cache and temporary files.
    home: PathBuf,
    /// The run that new snapshots belong to.
    pub run: Option<BackupRun>,
}

impl Repository {
    /// Finds restic and checks that the store answers. Caches are kept below `work`.
    ///
    /// # Errors
    /// A secret is empty, the store is unreachable, or restic is missing.
    pub async fn open(access: &Access, work: &Path) -> Result<Self, Error> {
        access.secrets()?;
        reach(access).await?;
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
            access: access.clone(),
            program,
            version,
            home,
            run: None,
        })
    }

    /// Runs an operation, and returns the backups if it lists them.
    ///
    /// # Errors
    /// It has failed. A repository that does not exist yet counts as empty.
    pub async fn execute(
        access: &Access,
        work: &Path,
        operation: &Operation,
    ) -> Result<BackupList, Error> {
        let run = async {
            if *operation == Operation::List && !reach(access).await? {
                return Ok(BackupList::default());
            }
            let repository = Self::open(access, work).await?;
            match operation {
                Operation::List => return repository.list().await,
                Operation::Probe => repository.probe().await?,
                Operation::Expire(series, keep) => repository.expire(series, *keep).await?,
                Operation::Scrub(number) => repository.scrub(*number).await?,
            }
            Ok(BackupList::default())
        };
        // `reach` has told a missing mount from a new directory.
        match run.await {
            Err(Error {
                kind: ErrorKind::NoRepository,
                ..
            }) if !access.is_used || access.directory().is_some() => Ok(BackupList::default()),
            result => result,
        }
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
            .envs(
                self.access
                    .region
                    .iter()
                    .map(|it| ("AWS_DEFAULT_REGION", it)),
            )
            .env("TMPDIR", &self.home)
            // Retention counts days in the zone of each snapshot.
            .env("TZ", "UTC")
            .env("GOMAXPROCS", threads.min(MAX_THREADS).to_string())
            .env("GOMEMLIMIT", MEMORY_LIMIT)
            .arg("--cache-dir")
            .arg(&self.home)
            .arg("--cleanup-cache");
        if self.access.ca.is_some() {
            command.arg("--cacert").arg(self.home.join("ca.pem"));
        }
        Ok(command)
    }

    /// A command that reports its progress.
    fn transfer(&self, launcher: Option<&Launcher>, verb: &str) -> Result<Command, Error> {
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

    async fn run(&self, arguments: &[&str]) -> Result<Process, Error> {
        let (mut process, _) = Process::spawn(self.command(None)?.args(arguments), Stdio::null())?;
        process
            .finish(Watch::default())
            .await
            .map_err(|it| self.locate(it))?;
        Ok(process)
    }

    /// Runs a command that needs a lock, if necessary after removing the stale ones.
    async fn run_locked(&self, arguments: &[&str]) -> Result<(), Error> {
        match self.run(arguments).await {
            Err(error) if error.kind == ErrorKind::Locked => {
                self.repair(error).await?;
                self.run(arguments).await.map(drop)
            }
            result => result.map(drop),
        }
    }

    /// Tells a full store from a full cache.
    fn locate(&self, mut error: Error) -> Error {
        if error.kind == ErrorKind::Full && error.message.contains(&*self.home.to_string_lossy()) {
            error.kind = ErrorKind::TargetFull;
        }
        error
    }

    async fn probe(&self) -> Result<(), Error> {
        self.run(&["cat", "config", "--no-lock"]).await.map(drop)
    }

    /// Creates the repository unless it is known to exist.
    ///
    /// # Errors
    /// It can be neither opened nor created.
    pub async fn prepare(&self) -> Result<(), Error> {
        if !self.access.is_used
            && let Err(error) = self.probe().await
        {
            self.repair(error).await?;
        }
        Ok(())
    }

    /// Removes the locks of this node's dead processes, and any that are 30 minutes old.
    ///
    /// # Errors
    /// The store fails.
    pub async fn unlock(&self) -> Result<(), Error> {
        self.run(&["unlock"]).await.map(drop)
    }

    /// Removes the cause of a failed write, so that it can be repeated once: creates a missing
    /// repository, or removes the locks of dead processes.
    ///
    /// # Errors
    /// `error`, if it has another cause.
    pub async fn repair(&self, error: Error) -> Result<(), Error> {
        match error.kind {
            ErrorKind::Locked => self.unlock().await,
            ErrorKind::NoRepository => self.run(&["init"]).await.map(drop),
            _ => Err(error),
        }
    }

    /// The backups of all clusters, oldest first, with an error if any snapshot is unreadable.
    ///
    /// # Errors
    /// The repository cannot be read.
    pub async fn list(&self) -> Result<BackupList, Error> {
        let listed = self
            .run(&["snapshots", "--json", "--no-lock", "--tag", OURS])
            .await?;
        // restic skips a snapshot that it cannot read, which may be the newest or the only one.
        let is_skipped =
            |it: &&String| it.starts_with("Ignoring ") || it.contains("could not load snapshot");
        let skipped = listed
            .warnings
            .iter()
            .filter(is_skipped)
            .find(|it| !is_absent(it));
        let errors = Vec::from_iter(skipped.map(|warning| {
            let mut error = Error::classify(std::slice::from_ref(warning));
            if error.kind == ErrorKind::Damaged {
                error.message += "; move that file out of the folder `snapshots`";
            }
            error.to_string()
        }));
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

    /// Saves entries of the launcher's directory. [`Self::verify`] completes the backup.
    ///
    /// # Errors
    /// The store fails, or a file that still exists cannot be read.
    pub async fn save_files(
        &self,
        launcher: &Launcher,
        names: &[&str],
        exclude: &[String],
        (series, method): (&Series, BackupMethod),
        progress: &Sender<BackupProgress>,
    ) -> Result<Summary, Error> {
        let mut command = self.transfer(Some(launcher), "backup")?;
        command.args(["--host", &series.cluster, "--tag", &series.tags(method)]);
        command
            .args(exclude.iter().map(|it| format!("--exclude={it}")))
            .arg("--")
            .args(names);
        let (mut process, _) = Process::spawn(&mut command, Stdio::null())?;
        let watch = Watch {
            progress: Some(progress),
            tolerates: Some(has_vanished),
            ..Watch::default()
        };
        let result = process.finish(watch).await;
        self.saved(process, result).await
    }

    /// Saves a stream as one file, if `producer` succeeds. [`Self::verify`] completes the backup.
    /// The launcher must kill restic if this process dies.
    ///
    /// # Errors
    /// The store or the producer fails, or the stream is empty.
    pub async fn save_stream(
        &self,
        launcher: &Launcher,
        (name, content): (&str, impl AsyncRead + Unpin),
        producer: impl Future<Output = Result<(), Error>>,
        (series, method): (&Series, BackupMethod),
        progress: &Sender<BackupProgress>,
    ) -> Result<Summary, Error> {
        let mut command = self.transfer(Some(launcher), "backup")?;
        command.args(["--host", &series.cluster, "--tag", &series.tags(method)]);
        command
            .arg("--stdin")
            .arg(format!("--stdin-filename={name}"));
        let spawned = Process::spawn(&mut command, Stdio::piped())?;
        // Closing the input commits the snapshot, so it is declared first and dropped last.
        let mut input = spawned.1;
        let mut process = spawned.0;
        let feed = async {
            let (length, ()) = tokio::try_join!(copy(content, input.as_mut()), producer)?;
            if length == 0 {
                return Err(Error::failed(
                    "the dump wrote nothing to its standard output",
                ));
            }
            input.take();
            Ok(())
        };
        let watch = Watch {
            progress: Some(progress),
            ..Watch::default()
        };
        let result = tokio::try_join!(process.finish(watch), feed).map(drop);
        self.saved(process, result).await
    }

    /// Saves an open file under a name. restic reads it directly, so the caller's death cannot
    /// truncate it. [`Self::verify`] completes the backup.
    ///
    /// # Errors
    /// The store fails.
    pub async fn save_file(
        &self,
        (name, content): (&str, std::fs::File),
        (series, method): (&Series, BackupMethod),
        progress: &Sender<BackupProgress>,
    ) -> Result<Summary, Error> {
        let mut command = self.transfer(None, "backup")?;
        command.args(["--host", &series.cluster, "--tag", &series.tags(method)]);
        command
            .arg("--stdin")
            .arg(format!("--stdin-filename={name}"));
        let (mut process, _) = Process::spawn(&mut command, content.into())?;
        let result = process
            .finish(Watch {
                progress: Some(progress),
                ..Watch::default()
            })
            .await;
        self.saved(process, result).await
    }

    async fn saved(&self, process: Process, result: Result<(), Error>) -> Result<Summary, Error> {
        let (summary, has_file_error) = (process.summary.clone(), process.has_file_error);
        drop(process);
        let error = match result {
            Ok(()) if summary.id.is_empty() => Error::failed("restic reported no snapshot"),
            Ok(()) => return Ok(summary),
            Err(error)
                if has_file_error
                    && matches!(error.kind, ErrorKind::Denied | ErrorKind::Failed) =>
            {
                Error::failed(format!("cannot read the volume: {}", error.message))
            }
            Err(error) => self.locate(error),
        };
        Err(self.discard(&summary, error).await)
    }

    /// Reads the index and all directory trees back from the store, and checks that every pack of
    /// data is there with its size.
    ///
    /// # Errors
    /// The check has failed, and the snapshot is discarded.
    pub async fn verify(&self, summary: Summary) -> Result<Summary, Error> {
        match self.run(&["check", "--quiet", "--no-lock"]).await {
            Ok(_) => Ok(summary),
            Err(error) => Err(self.discard(&summary, error).await),
        }
    }

    /// Removes a snapshot that is no valid backup. Returns `cause`, with a note if it remains.
    pub async fn discard(&self, summary: &Summary, mut cause: Error) -> Error {
        let id = &summary.id;
        if !id.is_empty()
            && let Err(error) = self.run_locked(&["forget", "--quiet", id]).await
        {
            tracing::warn!(id, %error, "cannot remove the snapshot of a failed backup");
            cause.message +=
                &format!("; its snapshot remains: remove it with `restic forget {id}`");
        }
        cause
    }

    /// Whether a restore leaves holes where files have zeros.
    pub fn restores_holes(&self) -> bool {
        self.version >= SPARSE_SINCE
    }

    /// Writes a backup's files to `target`, below the launcher's directory. Each block is
    /// authenticated as it is read.
    ///
    /// # Errors
    /// The backup cannot be read or written. `target` may then hold a part of it.
    pub async fn restore(
        &self,
        launcher: &Launcher,
        backup: &Backup,
        target: &str,
        progress: &Sender<BackupProgress>,
    ) -> Result<(), Error> {
        progress.send_replace(BackupProgress {
            done: 0,
            total: backup.size.unwrap_or_default().0,
        });
        let mut command = self.transfer(Some(launcher), "restore")?;
        command.args(self.restores_holes().then_some("--sparse"));
        command.args(["--no-lock", "--target", target, "--", &backup.id]);
        let (mut process, _) = Process::spawn(&mut command, Stdio::null())?;
        let tolerates: fn(&str) -> bool = if launcher.is_single_user {
            is_unmapped_owner
        } else {
            |_| false
        };
        let watch = Watch {
            progress: Some(progress),
            counts_writes: self.version < JSON_SINCE,
            tolerates: Some(tolerates),
        };
        process.finish(watch).await.map_err(|mut error| {
            let has = |phrases: &[&str]| phrases.iter().any(|it| error.message.contains(it));
            match error.kind {
                ErrorKind::Full => error.kind = ErrorKind::TargetFull,
                ErrorKind::Failed if has(&["lchown "]) => error.message += "; the node lacks that owner: use a root agent, or one with more subordinate IDs",
                ErrorKind::Failed if is_absent(&error.message) || has(&[ "unexpected EOF", "circuit breaker"]) => error.kind = ErrorKind::Damaged,
                _ => {}
            }
            error
        })
    }

    async fn expire(&self, series: &Series, keep: Retention) -> Result<(), Error> {
        let Retention {
            last,
            hourly,
            daily,
            weekly,
            monthly,
            yearly,
        } = keep;
        let counts = [
            ("last", last.max(1)),
            ("hourly", hourly),
            ("daily", daily),
            ("weekly", weekly),
            ("monthly", monthly),
            ("yearly", yearly),
        ];
        let (flags, selector) = (
            counts.map(|(name, count)| format!("--keep-{name}={count}")),
            series.selector(),
        );
        // A volume's path changes when it moves, so the selected snapshots are one group.
        let mut arguments = vec!["forget", "--quiet", "--group-by=", "--tag", &selector];
        arguments.extend(flags.iter().map(String::as_str));
        self.run_locked(&arguments).await
    }

    async fn scrub(&self, number: u32) -> Result<(), Error> {
        let part = format!(
            "--read-data-subset={}/{SCRUB_PARTS}",
            number % SCRUB_PARTS + 1
        );
        self.run(&["check", "--quiet", "--no-lock", &part]).await?;
        self.run_locked(&["prune", "--quiet"]).await
    }
}

/// Returns the number of bytes. If restic has exited, its own error ends the backup.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    to: Option<&mut ChildStdin>,
) -> Result<usize, Error> {
    let to = to.ok_or_else(|| Error::failed("restic has no input"))?;
    let (mut buffer, mut length) = (Vec::with_capacity(256 << 10), 0);
    while from.read_buf(&mut buffer).await? > 0 {
        let write = async {
            if to.write_all(&buffer).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        timeout(STALL_LIMIT, write).await.map_err(|_| stalled())?;
        length += buffer.len();
        buffer.clear();
    }
    Ok(length)
}

/// Checks that the store answers, and returns whether the repository may exist.
async fn reach(access: &Access) -> Result<bool, Error> {
    let unreachable = |why: String| Error::new(ErrorKind::Unreachable, why);
    let check = async {
        if let Some(server) = access.server() {
            let connected = TcpStream::connect(&server).await;
            connected.map_err(|error| unreachable(format!("{server}: {error}")))?;
        }
        let Some(directory) = access.directory() else {
            return Ok(true);
        };
        let (user, is_used) = (access.user.clone(), access.is_used);
        let inspected = tokio::task::spawn_blocking(move || {
            let check = || has_repository(&directory, is_used);
            user.map_or_else(check, |it| it.inspect(&check))
        });
        inspected.await.map_err(Error::failed)?
    };
    let silent = |_| {
        unreachable(format!(
            "{} did not answer within {CONNECT_TIMEOUT:?}",
            access.location
        ))
    };
    timeout(CONNECT_TIMEOUT, check).await.map_err(silent)?
}

/// Tells a repository from a new directory, and both from a missing mount. Blocks.
fn has_repository(directory: &Path, is_used: bool) -> Result<bool, Error> {
    let unreachable = |why: String| Error::new(ErrorKind::Unreachable, why);
    let failed = |error: std::io::Error| {
        let kind = match error.kind() {
            std::io::ErrorKind::PermissionDenied => ErrorKind::Denied,
            _ => ErrorKind::Unreachable,
        };
        Error::new(kind, format!("{}: {error}", directory.display()))
    };
    if let Some(point) = missing_mount(directory) {
        return Err(unreachable(format!(
            "{} is in /etc/fstab, but is not mounted",
            point.display()
        )));
    }
    if directory.join("config").try_exists().map_err(failed)? {
        return Ok(true);
    }
    if is_used && !directory.try_exists().map_err(failed)? {
        return Err(unreachable(format!(
            "{} is missing; to start a new repository, create that directory",
            directory.display()
        )));
    }
    // A new repository in its place would make the old one harder to recover.
    if let Ok(mut snapshots) = directory.join("snapshots").read_dir()
        && snapshots.next().transpose().map_err(failed)?.is_some()
    {
        return Err(Error::new(
            ErrorKind::Damaged,
            format!("{}/config is missing", directory.display()),
        ));
    }
    Ok(false)
}

async fn find_restic() -> Result<(PathBuf, Version), Error> {
    let missing = |why: String| Error::new(ErrorKind::NotInstalled, why);
    let path = std::env::var_os("PATH").unwrap_or("/usr/local/bin:/usr/bin".into());
    let program = std::env::split_paths(&path)
        .map(|it| it.join("restic"))
        .find(|it| it.is_absolute() && it.is_file());
    let program = program.ok_or_else(|| missing("it is not on PATH".to_owned()))?;
    let output = Command::new(&program)
        .arg("version")
        .env_clear()
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await;
    let output = output.map_err(|error| missing(format!("{}: {error}", program.display())))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut numbers = text
        .split(|it: char| !it.is_ascii_digit())
        .filter_map(|it| it.parse().ok());
    let version: Version = std::array::from_fn(|_| numbers.next().unwrap_or(0));
    match version >= OLDEST {
        true => Ok((program, version)),
        false => Err(missing(format!(
            "{} reports \"{}\"",
            program.display(),
            text.trim()
        ))),
    }
}
