//! The bare repository in which a member has what it has fetched for one source.
//!
//! Its folder holds `git/`, and `incoming/` while something is fetched. Each has a lock of the
//! system's, which ends with its holder: so whoever gets it may clear away what is half done.
//!
//! *Guarantees.* A commit that is in `git/` has all of its history and files there.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kelson_model::id::Revision;
use kelson_model::quantity::Millis;

use super::error::RemoteError;
use super::home::entries;
use super::program::Program;
use crate::source::READABLE_FORMATS;

/// The branch of a mirror that shows the commit which its source means.
pub const FOLLOWED: &str = "followed";

const KEPT: &str = "refs/keep/";
const MAX_KEPT: usize = 100;
/// Each fetch adds a pack, and each pack makes reading slower.
const MAX_PACKS: usize = 50;
const LOCAL_TIME: Millis = Millis(600_000);
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// Holds for every git that is started, whatever the member's configuration says.
const ALWAYS: [&str; 5] = [
    "core.hooksPath=/dev/null",
    "core.fsync=all",
    "gc.auto=0",
    "maintenance.auto=false",
    "repack.writeBitmaps=false",
];

#[derive(Debug)]
pub(super) struct Mirror {
    folder: PathBuf,
    git_dir: PathBuf,
}

/// The right to fetch; what was fetched and not admitted goes with it.
pub(super) struct Incoming {
    objects: PathBuf,
    _lock: File,
}

impl Mirror {
    pub(super) async fn open(folder: &Path) -> Result<Self, RemoteError> {
        let folder = std::path::absolute(folder).map_err(RemoteError::at(folder))?;
        let git_dir = folder.join("git");
        let mirror = Self { folder, git_dir };
        mirror.write().await?;
        Ok(mirror)
    }

    pub(super) fn path(&self) -> &Path {
        &self.git_dir
    }

    /// git in `folder`, for this repository; of the member's `GIT_…` it sees those that `stays`.
    pub(super) fn git_in(&self, folder: &Path, stays: impl Fn(&str) -> bool) -> Program {
        Program::new("git", folder)
            .without_env(|name| name.starts_with("GIT_") && name != "GIT_EXEC_PATH" && !stays(name))
            .env("GIT_DIR", &self.git_dir)
            .env("GIT_NO_REPLACE_OBJECTS", "1")
            .args(ALWAYS.iter().flat_map(|setting| ["-c", setting]))
    }

    /// git without the network and without the member's configuration.
    pub(super) fn git(&self) -> Program {
        self.git_in(&self.folder, |_| false)
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .env("GIT_CONFIG_NOSYSTEM", "1")
    }

    /// Runs it, and returns what it prints.
    pub(super) async fn output_of(git: Program) -> Result<Vec<u8>, RemoteError> {
        let ran = git.run("work on the mirror", LOCAL_TIME).await?;
        match ran.is_ok {
            true => Ok(ran.output),
            false => Err(RemoteError::Local(ran.said())),
        }
    }

    async fn lock(&self, name: &str) -> Result<File, RemoteError> {
        let made = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.folder);
        made.map_err(RemoteError::at(&self.folder))?;
        let path = self.folder.join(name);
        let file = File::create(&path).map_err(RemoteError::at(&path))?;
        // Whoever holds it runs programs that are bounded in time.
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_PAUSE).await,
                Err(TryLockError::Error(error)) => return Err(RemoteError::at(&path)(error)),
            }
        }
    }

    /// Takes the right to change `git/`, which is whole afterwards.
    async fn write(&self) -> Result<File, RemoteError> {
        let lock = self.lock("writing").await?;
        let parts = ["HEAD", "config", "objects/pack", "refs/heads"];
        let is_complete = parts.iter().all(|part| self.git_dir.join(part).exists());
        if !is_complete || self.has_unreadable_format() {
            let new = self.folder.join("new");
            for half_made in [&new, &self.git_dir] {
                let _ = std::fs::remove_dir_all(half_made);
            }
            let init = [
                "init",
                "--bare",
                "--template=",
                "--initial-branch",
                FOLLOWED,
            ];
            let git = self.git().env("GIT_DIR", &new).args(init);
            let git = READABLE_FORMATS
                .iter()
                .fold(git, |git, (name, value)| git.env(name, value));
            Self::output_of(git).await?;
            std::fs::rename(&new, &self.git_dir).map_err(RemoteError::at(&new))?;
        }
        let folders = ["", "refs/heads", KEPT, "objects/pack"];
        let files = folders
            .iter()
            .flat_map(|it| entries(&self.git_dir.join(it)));
        for path in files.filter(|path| is_left_over(path)) {
            std::fs::remove_file(&path).map_err(RemoteError::at(&path))?;
        }
        Ok(lock)
    }

    /// Whether it was created with the defaults of a git that prefers reftable or SHA-256.
    fn has_unreadable_format(&self) -> bool {
        let config = std::fs::read_to_string(self.git_dir.join("config")).unwrap_or_default();
        config.contains("refstorage = reftable") || config.contains("objectformat = sha256")
    }

    /// Takes the right to fetch. A slow fetch keeps nobody from reading or from keeping a commit.
    pub(super) async fn incoming(&self) -> Result<Incoming, RemoteError> {
        let lock = self.lock("fetching").await?;
        self.write().await?;
        Ok(Incoming {
            objects: self.folder.join("incoming"),
            _lock: lock,
        })
    }

    /// What [`FOLLOWED`] shows. References are never packed here, so it is a file.
    pub(super) fn followed(&self) -> Option<Revision> {
        let text = std::fs::read_to_string(self.git_dir.join("refs/heads").join(FOLLOWED));
        text.ok()?.trim().parse().ok()
    }

    pub(super) async fn follow(&self, revision: &Revision) -> Result<(), RemoteError> {
        let _lock = self.write().await?;
        let branch = format!("refs/heads/{FOLLOWED}");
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

    /// Makes a commit the newest of those that are kept: `refs/keep/<number>`.
    pub(super) async fn keep(&self, revision: &Revision) -> Result<(), RemoteError> {
        let _lock = self.write().await?;
        let list = ["for-each-ref", "--format=%(objectname) %(refname)", KEPT];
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
        let number_of = |(_, name): &(&str, &str)| name.strip_prefix(KEPT)?.parse::<u64>().ok();
        let last = kept.iter().find_map(number_of).unwrap_or(0);
        let mut orders = format!("create {KEPT}{:012} {revision}\n", last.saturating_add(1));
        let (same, others): (Vec<_>, Vec<_>) =
            kept.iter().partition(|(id, _)| *id == revision.as_str());
        for (_, name) in same
            .into_iter()
            .chain(others.into_iter().skip(MAX_KEPT - 1))
        {
            orders.push_str(&format!("delete {name}\n"));
        }
        let update = self.git().args(["update-ref", "--stdin"]).input(orders);
        Self::output_of(update).await.map(drop)
    }

    fn packs(&self) -> usize {
        let files = entries(&self.git_dir.join("objects/pack"));
        files.filter(|path| has_ending(path, "pack")).count()
    }

    /// The bytes of its objects and of those that are coming.
    pub(super) fn bytes_with(&self, incoming: &Incoming) -> u64 {
        let tops = [&self.git_dir.join("objects"), &incoming.objects].map(|it| entries(it));
        let files = tops.into_iter().flatten().flat_map(|it| entries(&it));
        let sizes = files.filter_map(|path| Some(path.metadata().ok()?.len()));
        sizes.fold(0, u64::saturating_add)
    }

    /// Makes one pack of many, without what is neither followed nor kept, if that is due or room is
    /// wanted. Returns whether it has done so.
    pub(super) async fn tidy(&self, wants_room: bool) -> bool {
        if self.packs() <= if wants_room { 1 } else { MAX_PACKS } {
            return false;
        }
        let repacked = async {
            let _lock = self.write().await?;
            Self::output_of(self.git().args(["repack", "-a", "-d", "-n", "-q"])).await
        };
        let repacked = repacked.await;
        if let Err(error) = &repacked {
            tracing::warn!(path = %self.git_dir.display(), %error, "a mirror cannot be repacked");
        }
        repacked.is_ok()
    }

    /// Takes in what has come, if that has this commit. Returns whether it has.
    pub(super) async fn admit(
        &self,
        incoming: &Incoming,
        revision: &Revision,
    ) -> Result<bool, RemoteError> {
        let pack = incoming.objects.join("pack");
        // Only a server of plain files makes git write anything else, and nothing checks that.
        if entries(&incoming.objects).any(|path| path != pack && !path.ends_with("info")) {
            let why = "it is served as plain files (the dumb protocol)";
            return Err(RemoteError::Unusable(why));
        }
        if !is_commit(incoming.shown_to(self.git()), revision).await? {
            return Ok(false);
        }
        let walk = ["rev-list", "--objects", "--quiet", revision.as_str()];
        let walk = incoming.shown_to(self.git()).args(walk);
        let walk = walk.args(["--not", "--all"]);
        if !walk.run("checking the history", LOCAL_TIME).await?.is_ok {
            return Err(RemoteError::Unusable("a part of its history is missing"));
        }
        let _lock = self.write().await?;
        // A pack counts once its index is there.
        for ending in ["pack", "idx"] {
            for path in entries(&pack).filter(|path| has_ending(path, ending)) {
                let name = path.file_name().unwrap_or_default();
                let to = self.git_dir.join("objects/pack").join(name);
                std::fs::rename(&path, &to).map_err(RemoteError::at(&to))?;
            }
        }
        // No reference may reach the disk before what it names.
        let folder = self.git_dir.join("objects/pack");
        let synced = async { tokio::fs::File::open(&folder).await?.sync_all().await };
        synced.await.map_err(RemoteError::at(&folder))?;
        Ok(true)
    }
}

impl Incoming {
    /// Makes it empty, and able to see what the mirror has.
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
    pub(super) fn shown_to(&self, git: Program) -> Program {
        git.env("GIT_OBJECT_DIRECTORY", &self.objects)
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.objects);
    }
}

async fn is_commit(git: Program, revision: &Revision) -> Result<bool, RemoteError> {
    let ask = git.args(["cat-file", "--batch-check=%(objecttype)"]);
    let kind = Mirror::output_of(ask.input(format!("{revision}\n"))).await?;
    Ok(kind == b"commit\n")
}

fn one_per_line(commits: &[Revision]) -> String {
    commits
        .iter()
        .map(Revision::as_str)
        .flat_map(|id| [id, "\n"])
        .collect()
}

fn has_ending(path: &Path, ending: &str) -> bool {
    path.extension().is_some_and(|it| it == ending)
}

/// What a git that was killed leaves, or a machine that has lost its power.
fn is_left_over(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_empty = || {
        path.metadata()
            .is_ok_and(|it| it.is_file() && it.len() == 0)
    };
    has_ending(path, "lock")
        || has_ending(path, "new")
        || name.trim_start_matches('.').starts_with("tmp")
        || has_ending(path, "pack") && !path.with_extension("idx").exists()
        || is_empty()
}
