//! Verifies a new snapshot, without reading the directory trees of any other.
//!
//! *Flow*: the files that the backup has added leave the cache, so that they are read back from the
//! store. The index is compared with the store's list of packs, and then the snapshot's trees with
//! the index. If a pack is lost, the index is rebuilt between the two steps. Only a snapshot that
//! needs the pack then fails, and the next backup stores its data again.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use serde_json::Value;
use tokio::time::sleep;

use crate::error::{Error, ErrorKind};
use crate::output::{Summary, is_absent, is_bad_pack, unreadable_snapshot};
use crate::process::Watch;
use crate::program::REPAIR_SINCE;
use crate::repository::Repository;

/// `restic check` prints this after the packs, before it walks the trees of every snapshot.
const AFTER_PACKS: &str = "check snapshots, trees and blobs";
/// How long a rebuild of the index waits for a backup, or for that of another reader.
const LOCK_WAIT: Duration = Duration::from_secs(120);

impl Repository {
    /// Checks that the store has a snapshot's directory trees, and its packs with their sizes.
    ///
    /// # Errors
    /// It is damaged, and discarded. Or the check cannot finish, and the snapshot stays.
    pub async fn verify(&self, summary: Summary) -> Result<Summary, Error> {
        let (cache, since) = (self.home.join(&summary.repository), self.opened_at);
        let checked = async {
            let evicted = tokio::task::spawn_blocking(move || {
                ["index", "snapshots", "data"]
                    .into_iter()
                    .try_for_each(|it| evict(&cache.join(it), since))
            });
            evicted.await.map_err(Error::failed)??;
            match self.check_packs().await {
                Err(error) if error.kind == ErrorKind::Damaged => {
                    self.rebuild_index(error).await?;
                    self.check_packs().await?;
                }
                result => result?,
            }
            self.check_trees(&summary.id).await?;
            match self.access.has_known_damage {
                true => self.read_back(&summary.id).await,
                false => Ok(()),
            }
        };
        match checked.await {
            Ok(()) => Ok(summary),
            Err(error) if error.kind == ErrorKind::Damaged => {
                Err(self.discard(&summary, error).await)
            }
            Err(mut error) => {
                error.message += &format!("; its snapshot {:.8} remains, unverified", summary.id);
                Err(error)
            }
        }
    }

    async fn check_packs(&self) -> Result<(), Error> {
        let watch = Watch {
            until: Some(AFTER_PACKS),
            ..Watch::default()
        };
        let arguments = ["check", "--with-cache", "--no-lock"];
        let checked = self.run_with(&arguments, watch).await?;
        match checked.warnings.iter().find(|it| is_bad_pack(it)) {
            Some(pack) => Err(Error::new(ErrorKind::Damaged, pack)),
            None => Ok(()),
        }
    }

    /// Counting a snapshot's blobs loads each of its trees, and finds each blob in the index.
    async fn check_trees(&self, id: &str) -> Result<(), Error> {
        let arguments = ["stats", "--mode=raw-data", "--json", "--no-lock", id];
        let counted = self.run(&arguments).await.map_err(|mut error| {
            if error.kind == ErrorKind::Failed
                && (error.message.contains("not found") || is_absent(&error.message))
            {
                error.kind = ErrorKind::Damaged;
            }
            error
        })?;
        // restic succeeds also if it cannot load the snapshot.
        let stats: Value = serde_json::from_slice(&counted.output).unwrap_or_default();
        match stats.get("total_blob_count").and_then(Value::as_u64) {
            Some(1..) => Ok(()),
            _ => Err(unreadable_snapshot(&counted.warnings).unwrap_or_else(|| {
                Error::new(
                    ErrorKind::Damaged,
                    format!("the store lacks the snapshot {id:.8}"),
                )
            })),
        }
    }

    /// Makes the index match the store's packs, and drops unreadable index files. It deletes no
    /// data.
    pub(crate) async fn rebuild_index(&self, mut cause: Error) -> Result<(), Error> {
        tracing::warn!(repository = ?self.access, %cause, "rebuilding a repository's index");
        let arguments: &[&str] = match self.version >= REPAIR_SINCE {
            true => &["repair", "index", "--quiet"],
            false => &["rebuild-index", "--quiet"],
        };
        let (home, begun) = (self.home.clone(), Instant::now());
        let rebuilt = async {
            // An intact copy in the cache would hide a damaged file.
            let evicted = tokio::task::spawn_blocking(move || {
                let caches = fs::read_dir(home)?.flatten();
                caches
                    .filter(|it| it.file_type().is_ok_and(|it| it.is_dir()))
                    .try_for_each(|it| evict(&it.path().join("index"), UNIX_EPOCH))
            });
            evicted.await.map_err(Error::failed)??;
            loop {
                match self.run_locked(arguments).await {
                    Err(it) if it.kind == ErrorKind::Locked && begun.elapsed() < LOCK_WAIT => {
                        // Two readers that start together must not stay in step.
                        let jitter = u64::from(begun.elapsed().subsec_nanos() % 3000);
                        sleep(Duration::from_millis(1000 + jitter)).await;
                    }
                    result => return result.map(drop),
                }
            }
        };
        rebuilt.await.map_err(|error| {
            cause.message += &format!("; cannot rebuild the index: {}", error.message);
            cause
        })
    }

    /// Rebuilds the index after a read has met damage, so that the read can be repeated once. The
    /// index may be unreadable, or lack a pack that has returned.
    ///
    /// # Errors
    /// `error`, if it has another cause or the store is read-only.
    pub(crate) async fn repair_for_read(&self, error: Error) -> Result<(), Error> {
        match error.kind == ErrorKind::Damaged && self.access.is_writable {
            true => self.rebuild_index(error).await,
            false => Err(error),
        }
    }

    /// Removes a snapshot that is no valid backup. Returns `cause`, with a note if it remains.
    pub async fn discard(&self, summary: &Summary, mut cause: Error) -> Error {
        let id = &summary.id;
        if id.is_empty() {
            return cause;
        }
        let forgotten = self.run_locked(&["forget", "--quiet", id]).await;
        if let Some(error) = forgotten.map_or_else(Some, |it| unreadable_snapshot(&it)) {
            tracing::warn!(id, %error, "cannot remove the snapshot of a failed backup");
            cause.message +=
                &format!("; its snapshot remains: remove it with `restic forget {id:.8}`");
        }
        cause
    }
}

/// Removes the cached files that were written since a time. Follows no link, and blocks.
fn evict(path: &Path, since: SystemTime) -> io::Result<()> {
    let evicted = fs::symlink_metadata(path).and_then(|it| match it.is_dir() {
        true => fs::read_dir(path)?.try_for_each(|entry| evict(&entry?.path(), since)),
        // Any other name is that of a download in progress.
        false if it.modified()? >= since && path.file_name().is_some_and(|it| it.len() == 64) => {
            fs::remove_file(path)
        }
        false => Ok(()),
    });
    match evicted {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
