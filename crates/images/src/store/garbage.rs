//! Garbage collection: the least recently used content without a lease goes first.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::cache::{Entry, Store, read_record};
use super::image::Record;
use crate::error::{Error, ErrorKind};

/// Covers the time between a pull and the start of its container.
const GRACE: Duration = Duration::from_secs(600);
/// How long manifests and interrupted downloads are kept.
const RETENTION: Duration = Duration::from_secs(24 * 3600);

/// Keeps layers for as long as the path `holder` exists.
#[derive(Serialize, Deserialize)]
pub(super) struct Lease {
    pub(super) holder: OsString,
    pub(super) layers: Vec<String>,
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).ok()?.modified().ok()
}

fn is_old(path: &Path) -> bool {
    modified(path).is_some_and(|it| it.elapsed().is_ok_and(|age| age > GRACE))
}

impl Store {
    /// Deletes unused content until the cache fits its size. Pulls do this on their own.
    ///
    /// # Errors
    /// The cache directory cannot be read or changed.
    pub async fn collect_garbage(&self) -> Result<(), Error> {
        self.open().await?;
        self.shrink_to(self.settings().cache_size).await.map(drop)
    }

    /// Deletes all unused content, whatever the cache's size.
    ///
    /// # Errors
    /// The cache directory cannot be read or changed.
    pub async fn delete_unused(&self) -> Result<(), Error> {
        self.open().await?;
        self.shrink_to(Some(0)).await.map(drop)
    }

    /// Runs a download, again if the disk was full and space could be freed, and then collects.
    pub(super) async fn with_space<T, F>(&self, download: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut result = download().await;
        let is_full = result
            .as_ref()
            .is_err_and(|it| it.kind() == ErrorKind::DiskFull);
        if is_full && self.shrink_to(Some(0)).await? {
            tracing::warn!("the disk is full; retrying after deleting all unused images");
            result = download().await;
        }
        self.collect_or_log().await;
        result
    }

    /// Starts from the cache leave expired leases behind, so they collect now and then.
    pub(super) async fn collect_if_due(&self) {
        if is_old(&self.path("collected")) {
            self.collect_or_log().await;
        }
    }

    async fn collect_or_log(&self) {
        if let Err(error) = self.collect_garbage().await {
            tracing::warn!(%error, "cannot collect unused images");
        }
    }

    /// Returns whether anything was deleted.
    async fn shrink_to(&self, size: Option<u64>) -> Result<bool, Error> {
        let turn = self.claim("collector").acquire_owned().await;
        self.blocking(move |store| {
            let _turn = turn;
            let disk = rustix::fs::statvfs(store.path("content"))?;
            let age = if size == Some(0) { GRACE } else { RETENTION };
            store.expire("manifests", age)?;
            let has_freed = store.expire("partial", age)?
                | store.evict(size.unwrap_or(disk.f_blocks / 5 * disk.f_frsize))?;
            if has_freed {
                store.forget_incomplete_images()?;
            }
            fs::File::create(store.path("collected"))?.set_modified(SystemTime::now())?;
            Ok(has_freed)
        })
        .await
    }

    /// Deletes the old, unclaimed files of a directory, and returns whether there were any.
    fn expire(&self, part: &str, age: Duration) -> io::Result<bool> {
        let mut has_freed = false;
        for child in fs::read_dir(self.path(part))? {
            let (child, claims) = (child?, self.claims());
            let idle = modified(&child.path()).and_then(|it| it.elapsed().ok());
            if idle > Some(age) && !claims.contains_key(&*child.file_name().to_string_lossy()) {
                fs::remove_file(child.path())?;
                has_freed = true;
            }
        }
        Ok(has_freed)
    }

    fn evict(&self, size: u64) -> io::Result<bool> {
        let leased = self.leased()?;
        let mut entries = Vec::new();
        for child in fs::read_dir(self.path("content"))? {
            let name = child?.file_name().to_string_lossy().into_owned();
            let record = self.content(&name).join("entry.json");
            let bytes = read_record(&record).map_or(0, |it: Entry| it.bytes);
            entries.push((modified(&record), bytes, name, record));
        }
        entries.sort();
        let mut total: u64 = entries.iter().map(|it| it.1).sum();
        let mut has_freed = false;
        for (_, bytes, name, record) in entries {
            let claims = self.claims();
            if total <= size
                || leased.contains(&name)
                || claims.contains_key(&name)
                || !is_old(&record)
            {
                continue;
            }
            let trash = self.path("tmp").join(&name);
            fs::rename(self.content(&name), &trash)?;
            drop(claims);
            self.remove_tree(&trash);
            tracing::info!(bytes, "deleted an unused layer or artifact");
            (total, has_freed) = (total - bytes, true);
        }
        Ok(has_freed)
    }

    /// The layers in use. Deletes expired leases.
    fn leased(&self) -> io::Result<BTreeSet<String>> {
        let mut leased = BTreeSet::new();
        for child in fs::read_dir(self.path("leases"))? {
            let path = child?.path();
            // Unlike damage from a power failure, a read error must not end a lease.
            match serde_json::from_slice::<Lease>(&fs::read(&path)?) {
                Ok(lease) if fs::exists(&lease.holder).unwrap_or(true) || !is_old(&path) => {
                    // Content ages from the end of its use, not from the start.
                    leased.extend(lease.layers.into_iter().inspect(|it| _ = self.touch(it)));
                }
                Ok(_) | Err(_) => fs::remove_file(path)?,
            }
        }
        Ok(leased)
    }

    fn forget_incomplete_images(&self) -> io::Result<()> {
        for child in fs::read_dir(self.path("images"))? {
            let path = child?.path();
            let is_whole = |it: Record| it.layers.iter().all(|name| self.content(name).exists());
            if !read_record(&path).is_some_and(is_whole) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}
