//! Manages the bare repository that holds the fetched objects of one source.
//!
//! Its directory contains `git/`, and `incoming/` during a fetch. Each has a file lock that is
//! released when its holder exits, so the next holder may clean up partial work.
//!
//! *Guarantees.* Every commit in `git/` has its complete history and files there.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kelson_model::id::Revision;
use kelson_model::quantity::Millis;

use super::directories::entries;
use super::error::RemoteError;
use super::subprocess::Subprocess;
use crate::source::READABLE_FORMATS;

/// The mirror's branch that points to the selected commit.
pub const TRACKING_BRANCH: &str = "followed";

const KEEP_REFS: &str = "refs/keep/";
const MAX_KEPT: usize = 100;
/// Each fetch adds a pack, and each pack makes reading slower.
const MAX_PACKS: usize = 50;
const LOCAL_TIMEOUT: Millis = Millis(600_000);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Applied to every git invocation, overriding the member's configuration.
const BASE_CONFIG: [&str; 5] = [
    "core.hooksPath=/dev/null",
    "core.fsync=all",
    "gc.auto=0",
    "maintenance.auto=false",
    "repack.writeBitmaps=false",
];

#[derive(Debug)]
pub(super) struct GitMirror {
    directory: PathBuf,
    git_dir: PathBuf,
}

/// The fetch lock and its temporary object directory. Objects that were not admitted are deleted on
/// drop.
pub(super) struct Quarantine {
    objects: PathBuf,
    _lock: File,
}

impl GitMirror {
    pub(super) async fn open(directory: &Path) -> Result<Self, RemoteError> {
        let directory = std::path::absolute(directory).map_err(RemoteError::at(directory))?;
        let git_dir = directory.join("git");
        let mirror = Self { directory, git_dir };
        mirror.lock_for_write().await?;
        Ok(mirror)
    }

    /// The bare repository in a mirror's directory, if there is one.
    pub(super) fn existing(directory: &Path) -> Option<PathBuf> {
        Some(directory.join("git")).filter(|it| it.join("HEAD").exists())
    }

    /// Adds the objects of another repository as an alternate, with the end of its history if it is
    /// shallow.
    pub(super) fn borrow_objects(&self, git_dir: &Path) -> Result<(), RemoteError> {
        let (info, shallow) = (self.git_dir.join("objects/info"), git_dir.join("shallow"));
        let objects = format!("{}\n", git_dir.join("objects").display());
        std::fs::create_dir_all(&info)
            .and_then(|()| std::fs::write(info.join("alternates"), objects))
            .and_then(|()| match shallow.exists() {
                true => std::fs::copy(&shallow, self.git_dir.join("shallow")).map(drop),
                false => Ok(()),
            })
            .map_err(RemoteError::at(&info))
    }

    pub(super) fn path(&self) -> &Path {
        &self.git_dir
    }

    /// A git command for this repository, run in `directory`. It inherits only the `GIT_…`
    /// variables that `keep_env` accepts.
    pub(super) fn git_in(&self, directory: &Path, keep_env: impl Fn(&str) -> bool) -> Subprocess {
        Subprocess::new("git", directory)
            .without_env(|name| {
                name.starts_with("GIT_") && name != "GIT_EXEC_PATH" && !keep_env(name)
            })
            .env("GIT_DIR", &self.git_dir)
            .env("GIT_NO_REPLACE_OBJECTS", "1")
            .args(BASE_CONFIG.iter().flat_map(|setting| ["-c", setting]))
    }

    /// A git command for local work, without the member's configuration.
    pub(super) fn git(&self) -> Subprocess {
        self.git_in(&self.directory, |_| false)
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .env("GIT_CONFIG_NOSYSTEM", "1")
    }

    /// Runs a git command and returns its stdout.
    pub(super) async fn output_of(git: Subprocess) -> Result<Vec<u8>, RemoteError> {
        let result = git.run("work on the mirror", LOCAL_TIMEOUT).await?;
        match result.is_ok {
            true => Ok(result.output),
            false => Err(RemoteError::Local(result.error_message())),
        }
    }

    async fn lock(&self, name: &str) -> Result<File, RemoteError> {
        let made = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory);
        made.map_err(RemoteError::at(&self.directory))?;
        let path = self.directory.join(name);
        let file = File::create(&path).map_err(RemoteError::at(&path))?;
        // The wait is bounded, because the holder's subprocesses have timeouts.
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_POLL_INTERVAL).await,
                Err(TryLockError::Error(error)) => return Err(RemoteError::at(&path)(error)),
            }
        }
    }

    /// Takes the write lock of `git/`, and creates or repairs the repository.
    async fn lock_for_write(&self) -> Result<File, RemoteError> {
        let lock = self.lock("writing").await?;
        let parts = ["HEAD", "config", "objects/pack", "refs/heads"];
        let is_complete = parts.iter().all(|part| self.git_dir.join(part).exists());
        if !is_complete || self.has_unreadable_format() {
            let new = self.directory.join("new");
            for half_made in [&new, &self.git_dir] {
                let _ = std::fs::remove_dir_all(half_made);
            }
            let init = [
                "init",
                "--bare",
                "--template=",
                "--initial-branch",
                TRACKING_BRANCH,
            ];
            let git = self.git().env("GIT_DIR", &new).args(init);
            let git = READABLE_FORMATS
                .iter()
                .fold(git, |git, (name, value)| git.env(name, value));
            Self::output_of(git).await?;
            std::fs::rename(&new, &self.git_dir).map_err(RemoteError::at(&new))?;
        }
        let directories = ["", "refs/heads", KEEP_REFS, "objects/pack"];
        let files = directories
            .iter()
            .flat_map(|it| entries(&self.git_dir.join(it)));
        for path in files.filter(|path| is_stale(path)) {
            std::fs::remove_file(&path).map_err(RemoteError::at(&path))?;
        }
        Ok(lock)
    }

    /// Whether it was created with the defaults of a git that prefers reftable or SHA-256.
    fn has_unreadable_format(&self) -> bool {
        let config = std::fs::read_to_string(self.git_dir.join("config")).unwrap_or_default();
        config.contains("refstorage = reftable") || config.contains("objectformat = sha256")
    }

    /// Takes the fetch lock. A slow fetch blocks neither reading nor retaining a commit.
    pub(super) async fn quarantine(&self) -> Result<Quarantine, RemoteError> {
        let lock = self.lock("fetching").await?;
        self.lock_for_write().await?;
        Ok(Quarantine {
            objects: self.directory.join("incoming"),
            _lock: lock,
        })
    }

    /// The commit of [`TRACKING_BRANCH`]. References are never packed here, so it is read from a
    /// file.
    pub(super) fn tracked(&self) -> Option<Revision> {
        let text = std::fs::read_to_string(self.git_dir.join("refs/heads").join(TRACKING_BRANCH));
        text.ok()?.trim().parse().ok()
    }

    pub(super) async fn set_tracked(&self, revision: &Revision) -> Result<(), RemoteError> {
        let _lock = self.lock_for_write().await?;
        let branch = format!("refs/heads/{TRACKING_BRANCH}");
        let update = self.git().args(["update-ref", &branch, revision.as_str()]);
        Self::output_of(update).await.map(drop)
    }

    /// Whether it has this commit.
    pub(super) async fn has(&self, revision: &Revision) -> Result<bool, RemoteError> {
        is_commit(self.git(), revision).await
    }

    /// Those of `commits` that it lacks.
    pub(super) async fn missing(
        &self,
        commits: &[Revision],
    ) -> Result<BTreeSet<Revision>, RemoteError> {
        let check = self.git().args(["cat-file", "--batch-check"]);
        let listed = Self::output_of(check.input(one_per_line(commits))).await?;
        let listed = String::from_utf8_lossy(&listed);
        let missing = listed
            .lines()
            .filter_map(|it| it.strip_suffix(" missing")?.parse().ok());
        Ok(missing.collect())
    }

    /// The latest of `commits` by commit date that is not an ancestor of another.
    pub(super) async fn latest(&self, commits: &[Revision]) -> Result<Revision, RemoteError> {
        let list = self
            .git()
            .args(["rev-list", "--date-order", "--max-count=1", "--stdin"]);
        let first = Self::output_of(list.input(one_per_line(commits))).await?;
        let first = String::from_utf8_lossy(&first).trim().parse();
        first.map_err(|_| RemoteError::Unusable("its tags do not point to commits"))
    }

    /// Retains a commit as the newest `refs/keep/<number>`.
    pub(super) async fn keep(&self, revision: &Revision) -> Result<(), RemoteError> {
        let _lock = self.lock_for_write().await?;
        let list = [
            "for-each-ref",
            "--format=%(objectname) %(refname)",
            KEEP_REFS,
        ];
        let listed = Self::output_of(self.git().args(list)).await?;
        let listed = String::from_utf8_lossy(&listed);
        let newest_first = listed.lines().rev().filter_map(|it| it.split_once(' '));
        let kept: Vec<(&str, &str)> = newest_first.collect();
        if kept.first().is_some_and(|(id, _)| *id == revision.as_str()) {
            return Ok(());
        }
        if !self.has(revision).await? {
            return Err(RemoteError::NoSuchCommit(revision.clone()));
        }
        let number_of =
            |(_, name): &(&str, &str)| name.strip_prefix(KEEP_REFS)?.parse::<u64>().ok();
        let last = kept.iter().find_map(number_of).unwrap_or(0);
        let mut commands = format!(
            "create {KEEP_REFS}{:012} {revision}\n",
            last.saturating_add(1)
        );
        let (same, others): (Vec<_>, Vec<_>) =
            kept.iter().partition(|(id, _)| *id == revision.as_str());
        for (_, name) in same
            .into_iter()
            .chain(others.into_iter().skip(MAX_KEPT - 1))
        {
            commands.push_str(&format!("delete {name}\n"));
        }
        let update = self.git().args(["update-ref", "--stdin"]).input(commands);
        Self::output_of(update).await.map(drop)
    }

    fn packs(&self) -> usize {
        let files = entries(&self.git_dir.join("objects/pack"));
        files.filter(|path| has_extension(path, "pack")).count()
    }

    /// The total size of its objects and the quarantined ones.
    pub(super) fn bytes_with(&self, quarantine: &Quarantine) -> u64 {
        let tops = [&self.git_dir.join("objects"), &quarantine.objects].map(|it| entries(it));
        let files = tops.into_iter().flatten().flat_map(|it| entries(&it));
        let sizes = files.filter_map(|path| Some(path.metadata().ok()?.len()));
        sizes.fold(0, u64::saturating_add)
    }

    /// Repacks into one pack, dropping objects that are neither tracked nor retained, if there are
    /// too many packs or space is needed. Returns whether it did.
    pub(super) async fn repack(&self, needs_space: bool) -> bool {
        if self.packs() <= if needs_space { 1 } else { MAX_PACKS } {
            return false;
        }
        let repacked = async {
            let _lock = self.lock_for_write().await?;
            Self::output_of(self.git().args(["repack", "-a", "-d", "-n", "-q"])).await
        };
        let repacked = repacked.await;
        if let Err(error) = &repacked {
            tracing::warn!(path = %self.git_dir.display(), %error, "a mirror cannot be repacked");
        }
        repacked.is_ok()
    }

    /// Moves the quarantined objects into the mirror if they include this commit. Returns whether
    /// they do.
    pub(super) async fn admit(
        &self,
        quarantine: &Quarantine,
        revision: &Revision,
    ) -> Result<bool, RemoteError> {
        let pack = quarantine.objects.join("pack");
        // Only the dumb protocol writes other files, and those are not checked.
        if entries(&quarantine.objects).any(|path| path != pack && !path.ends_with("info")) {
            let why = "it is served as plain files (the dumb protocol)";
            return Err(RemoteError::Unusable(why));
        }
        if !is_commit(quarantine.configure(self.git()), revision).await? {
            return Ok(false);
        }
        let walk = ["rev-list", "--objects", "--quiet", revision.as_str()];
        let walk = quarantine.configure(self.git()).args(walk);
        let walk = walk.args(["--not", "--all"]);
        if !walk.run("checking the history", LOCAL_TIMEOUT).await?.is_ok {
            return Err(RemoteError::Unusable("a part of its history is missing"));
        }
        let _lock = self.lock_for_write().await?;
        // Move the index last, because it makes the pack visible.
        for extension in ["pack", "idx"] {
            for path in entries(&pack).filter(|path| has_extension(path, extension)) {
                let name = path.file_name().unwrap_or_default();
                let to = self.git_dir.join("objects/pack").join(name);
                std::fs::rename(&path, &to).map_err(RemoteError::at(&to))?;
            }
        }
        // The objects must be durable before any reference to them.
        let directory = self.git_dir.join("objects/pack");
        let synced = async { tokio::fs::File::open(&directory).await?.sync_all().await };
        synced.await.map_err(RemoteError::at(&directory))?;
        Ok(true)
    }
}

impl Quarantine {
    /// Empties the directory and adds the mirror as its alternate.
    pub(super) fn clear(&self) -> Result<(), RemoteError> {
        let _ = std::fs::remove_dir_all(&self.objects);
        let made = ["pack", "info"]
            .iter()
            .try_for_each(|part| std::fs::create_dir_all(self.objects.join(part)))
            .and_then(|()| {
                std::fs::write(self.objects.join("info/alternates"), "../git/objects\n")
            });
        made.map_err(RemoteError::at(&self.objects))
    }

    /// Makes git read these objects as well, and write new ones here.
    pub(super) fn configure(&self, git: Subprocess) -> Subprocess {
        git.env("GIT_OBJECT_DIRECTORY", &self.objects)
    }
}

impl Drop for Quarantine {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.objects);
    }
}

async fn is_commit(git: Subprocess, revision: &Revision) -> Result<bool, RemoteError> {
    let query = git.args(["cat-file", "--batch-check=%(objecttype)"]);
    let kind = GitMirror::output_of(query.input(format!("{revision}\n"))).await?;
    Ok(kind == b"commit\n")
}

fn one_per_line(commits: &[Revision]) -> String {
    commits
        .iter()
        .map(Revision::as_str)
        .flat_map(|id| [id, "\n"])
        .collect()
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|it| it == extension)
}

/// Whether a file was left behind by a killed git or a power loss.
fn is_stale(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_empty = || {
        path.metadata()
            .is_ok_and(|it| it.is_file() && it.len() == 0)
    };
    has_extension(path, "lock")
        || has_extension(path, "new")
        || name.trim_start_matches('.').starts_with("tmp")
        || has_extension(path, "pack") && !path.with_extension("idx").exists()
        || is_empty()
}
