//! Lists the backups of a namespace.
//!
//! Each run of restic derives the key, which takes half a second. The repositories of the volumes
//! have one master key, so their snapshot files are copied into a temporary repository, which one
//! run lists.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kelson_model::backup_status::BackupList;
use serde_json::Value;
use tokio::fs;

use crate::access::VOLUMES;
use crate::error::{DAMAGED, Error, ErrorKind};
use crate::output::unreadable_snapshot;
use crate::process::Watch;
use crate::repository::Repository;
use crate::tags::{OURS, Series, backup_of};
use crate::volumes::{folder_of, is_intact};

/// How long a list may make no progress. It has no limit in all, since a node with an empty cache
/// fetches each snapshot separately.
const STALL_LIMIT: Duration = Duration::from_secs(60);
/// Concurrent requests, which shorten that wait. restic's default is 5.
pub(crate) const CONNECTIONS: usize = 32;
/// The folder of the cache with the snapshot files of a bucket's volumes.
const DOWNLOADED: &str = "listed";

/// The folders that have each snapshot, by its ID. A user may have copied one.
type Folders = BTreeMap<String, BTreeSet<String>>;

impl Repository {
    /// The backups of all clusters, oldest first, with an error for what is unreadable or lost.
    ///
    /// # Errors
    /// The repository cannot be read.
    pub async fn list(&self) -> Result<BackupList, Error> {
        self.check_is_not_emptied().await?;
        let (folders, errors) = self.volume_snapshots().await?;
        let mut list = BackupList::default();
        if folders.is_empty() || !self.store.names("snapshots").await?.is_empty() {
            list = self.snapshots(&[]).await?;
        }
        list.errors.extend(errors);
        if !folders.is_empty() {
            let more = self.list_copies(&folders).await?;
            list.items.extend(more.items);
            list.errors.extend(more.errors);
        }
        list.items.sort_by_key(|it| it.time);
        Ok(list)
    }

    /// The backups in this repository alone, oldest first.
    pub(crate) async fn snapshots(&self, flags: &[&str]) -> Result<BackupList, Error> {
        let watch = Watch {
            stall_limit: Some(STALL_LIMIT),
            ..Watch::default()
        };
        let connections = format!("--option=s3.connections={CONNECTIONS}");
        let arguments = ["snapshots", "--json", "--no-lock", "--tag", OURS];
        let arguments = [&arguments, flags, &[&connections]].concat();
        let listed = self.run_with(&arguments, watch).await?;
        let errors = Vec::from_iter(unreadable_snapshot(&listed.warnings).map(|it| it.to_string()));
        let snapshots: Option<Vec<Value>> =
            serde_json::from_slice(&listed.output).map_err(|error| {
                Error::failed(format!("cannot read restic's list of snapshots: {error}"))
            })?;
        let snapshots = snapshots.iter().flatten();
        let mut items = Vec::from_iter(snapshots.filter_map(|it| backup_of(it, &self.access)));
        items.sort_by_key(|it| it.time);
        Ok(BackupList { items, errors })
    }

    /// The snapshots of the volumes, and an error for each lost or unreadable repository.
    async fn volume_snapshots(&self) -> Result<(Folders, Vec<String>), Error> {
        let list = |name: String| async move { (self.snapshot_ids(&name).await, name) };
        let names = stream::iter(self.volume_names().await?);
        let mut listed = names.map(list).buffered(CONNECTIONS);
        let (mut folders, mut errors) = (Folders::new(), Vec::new());
        while let Some((ids, name)) = listed.next().await {
            match ids {
                Ok(ids) => ids.into_iter().for_each(|id| {
                    folders.entry(id).or_default().insert(name.clone());
                }),
                Err(error) if self.is_outage(&error) => return Err(error),
                // Like a damaged snapshot, it does not stand in the way of other volumes.
                Err(error) if error.kind == ErrorKind::Unexpected => {
                    errors.push(format!("{DAMAGED}: {error}"));
                }
                Err(error) => errors.push(self.access.explain_denial(error).to_string()),
            }
        }
        Ok((folders, errors))
    }

    async fn snapshot_ids(&self, name: &str) -> Result<BTreeSet<String>, Error> {
        let folder = format!("{VOLUMES}/{name}/snapshots");
        let mut ids = self.store.names(&folder).await?;
        ids.retain(|it| it.len() == 64);
        if ids.is_empty() {
            self.check_is_not_lost(name).await?;
        }
        Ok(ids)
    }

    /// Whether each further request would only wait for its own timeout.
    fn is_outage(&self, error: &Error) -> bool {
        error.kind == ErrorKind::Unreachable && self.store.bucket.is_some()
    }

    async fn list_copies(&self, folders: &Folders) -> Result<BackupList, Error> {
        let scratch = tempfile::tempdir_in(&self.home)?;
        let copy = self.at(scratch.path());
        let directory = copy.access.directory().unwrap_or_default();
        let (cache, snapshots) = (self.home.join(DOWNLOADED), directory.join("snapshots"));
        for folder in [&cache, &snapshots, &directory.join("keys")] {
            fs::create_dir_all(folder).await?;
        }
        fs::write(directory.join("config"), self.config().await?).await?;
        for name in self.store.names("keys").await? {
            let path = format!("keys/{name}");
            if let Some(key) = self.store.read(&path).await? {
                fs::write(directory.join(path), key).await?;
            }
        }
        let (mut errors, pairs) = (Vec::new(), folders.clone().into_iter());
        let fetch = |(id, mut names): (String, BTreeSet<String>)| {
            let (cache, name) = (&cache, names.pop_first().unwrap_or_default());
            async move { (self.fetch_snapshot(&name, &id, cache).await, id) }
        };
        let mut fetched = stream::iter(pairs).map(fetch).buffer_unordered(CONNECTIONS);
        while let Some((content, id)) = fetched.next().await {
            match content {
                Ok(Some(content)) => fs::write(snapshots.join(id), content).await?,
                // Retention has removed it meanwhile.
                Ok(None) => {}
                Err(error) if self.is_outage(&error) => return Err(error),
                Err(error) => errors.push(error.to_string()),
            }
        }
        if let Err(error) = retain_files(&cache, folders).await {
            tracing::warn!(%error, "cannot remove expired snapshots from the cache");
        }
        // restic's cache of this ID belongs to the namespace's repository.
        let mut list = copy.snapshots(&["--no-cache"]).await?;
        // A restore looks for a snapshot where its tags say.
        list.items.retain(|it| {
            let (found, wanted) = (folders.get(&it.id), folder_of(&Series::of(it)));
            let is_in_place = found
                .zip(wanted.as_ref())
                .is_some_and(|it| it.0.contains(it.1));
            if let Some(found) = found.and_then(|it| it.first()).filter(|_| !is_in_place) {
                let wanted = wanted.unwrap_or_default();
                errors.push(format!(
                    "{DAMAGED}: {VOLUMES}/{found} has backups of {VOLUMES}/{wanted}; move them \
                     there, or out of the store"
                ));
            }
            is_in_place
        });
        errors.sort();
        errors.dedup();
        list.errors.extend(errors);
        Ok(list)
    }

    async fn fetch_snapshot(
        &self,
        name: &str,
        id: &str,
        cache: &Path,
    ) -> Result<Option<Vec<u8>>, Error> {
        let cached = self.store.bucket.as_ref().map(|_| cache.join(id));
        if let Some(cached) = &cached
            && let Ok(content) = fs::read(cached).await
            && is_intact(id, &content)
        {
            return Ok(Some(content));
        }
        let path = format!("{VOLUMES}/{name}/snapshots/{id}");
        let Some(content) = self.store.read(&path).await? else {
            return Ok(None);
        };
        if !is_intact(id, &content) {
            let why = format!("{}/{path} is altered; move it away", self.access.folder());
            return Err(Error::new(ErrorKind::Damaged, why));
        }
        if let Some(cached) = cached {
            fs::write(cached, &content).await?;
        }
        Ok(Some(content))
    }
}

async fn retain_files(directory: &Path, wanted: &Folders) -> io::Result<()> {
    let mut entries = fs::read_dir(directory).await?;
    while let Some(entry) = entries.next_entry().await? {
        if !wanted.contains_key(&*entry.file_name().to_string_lossy()) {
            fs::remove_file(entry.path()).await?;
        }
    }
    Ok(())
}
