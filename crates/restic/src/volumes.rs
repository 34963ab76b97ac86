//! Gives each volume a repository of its own, below its namespace's.
//!
//! restic loads a repository's whole index for each backup, so volumes that share one pay for each
//! other. A volume's repository starts as a copy of the `config` and the keys of the namespace's.
//! It thus has the same ID and master key, and follows a change of the password.
//!
//! *Guarantees*: a volume whose backups are in the namespace's repository stays there, so that
//! retention and plain restic see all of them in one place. A marker for each repository keeps a
//! lost one from passing for a new one.

use std::collections::BTreeSet;
use std::path::Path;

use kelson_model::backup_status::Backup;
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;

use crate::access::{Access, VOLUMES};
use crate::error::{Error, ErrorKind};
use crate::repository::Repository;
use crate::tags::Series;

/// The folder with a file for each repository that was created.
const MARKERS: &str = "created";
/// Leaves space for the suffix of a temporary file.
const MAX_NAME: usize = 240;

/// The folder of a series' repository, which all clusters share. Anyone with the password can
/// write any tag, so a series that makes no plain name has none.
pub(crate) fn folder_of(series: &Series) -> Option<String> {
    let member = series.role.clone().unwrap_or(series.slot.to_string());
    let (kind, name) = (&series.object.kind, &series.object.name);
    Some(format!("{kind}.{name}.{}.{member}", series.volume)).filter(|it| is_folder(it))
}

/// Whether the text of an error names the repository of a volume, in any slot.
pub fn names_volume(error: &str, object: &ObjectKey, volume: &str) -> bool {
    let (kind, name) = (&object.kind, &object.name);
    error.contains(&format!("{VOLUMES}/{kind}.{name}.{volume}."))
}

fn is_folder(name: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
    name.len() <= MAX_NAME && name.chars().all(is_plain) && name.split('.').count() == 4
}

fn marker(name: &str) -> String {
    format!("{MARKERS}/{name}")
}

/// restic names each file but `config` after its hash.
pub(crate) fn is_intact(name: &str, content: &[u8]) -> bool {
    Digest::of(content).hex() == name
}

impl Repository {
    /// Opens the repository that takes the backups of a series, and creates it if it is new.
    ///
    /// # Errors
    /// It or the namespace's is lost or replaced, or can be neither opened nor created.
    pub async fn for_series(access: &Access, work: &Path, series: &Series) -> Result<Self, Error> {
        let shared = Self::open(access, work).await?;
        shared.prepare().await?;
        let Some(name) = folder_of(series) else {
            return Ok(shared);
        };
        let own = match shared.volume(&name).await? {
            Some(own) => own,
            None if !access.separates_volumes || shared.has_backups_of(&name).await? => {
                return Ok(shared);
            }
            None => {
                shared.check_is_not_emptied().await?;
                let own = shared.below(&name).await?;
                shared.copy_keys(&own).await?;
                own.store.write("config", shared.config().await?).await?;
                own
            }
        };
        if shared.store.read(&marker(&name)).await?.is_none() {
            let text = "If the repository of this name is missing, Kelson reports it as lost.\n";
            shared.store.write(&marker(&name), text.into()).await?;
        }
        Ok(own)
    }

    /// The repository of a backup's volume, if the backup is there and not in this one.
    pub(crate) async fn holder_of(&self, backup: &Backup) -> Result<Option<Self>, Error> {
        let Some(name) = folder_of(&Series::of(backup)).filter(|_| self.has_volumes()) else {
            return Ok(None);
        };
        let snapshots = format!("{VOLUMES}/{name}/snapshots");
        if !self.store.names(&snapshots).await?.contains(&backup.id) {
            return Ok(None);
        }
        let own = self.below(&name).await?;
        // The backup must stay readable whatever has become of the namespace's keys.
        if let Err(error) = self.update_keys(&own).await {
            tracing::warn!(repository = ?own.access, %error, "cannot update a repository's keys");
        }
        Ok(Some(own))
    }

    /// The names of the volumes that have or had a repository.
    pub(crate) async fn volume_names(&self) -> Result<BTreeSet<String>, Error> {
        if !self.has_volumes() {
            return Ok(BTreeSet::new());
        }
        let mut names = self.store.names(VOLUMES).await?;
        names.extend(self.store.names(MARKERS).await?);
        names.retain(|it| is_folder(it));
        Ok(names)
    }

    /// Checks that a repository that has had a backup still has one, or the trace of one. A copy of
    /// only the folders that restic knows has the right ID, and neither.
    pub(crate) async fn check_is_not_emptied(&self) -> Result<(), Error> {
        let is_emptied = self.access.is_used
            && self.access.separates_volumes
            && self.has_volumes()
            && self.volume_names().await?.is_empty()
            && self.store.names("snapshots").await?.is_empty();
        if !is_emptied {
            return Ok(());
        }
        Err(self.store.unexpected(&format!(
            "the backups are gone ({:?}/{VOLUMES} is missing); put them back",
            self.access
        )))
    }

    /// The repository of a volume, with the current keys, or `None` if the volume has had none.
    pub(crate) async fn volume(&self, name: &str) -> Result<Option<Self>, Error> {
        if !self.has_volumes() {
            return Ok(None);
        }
        let own = self.below(name).await?;
        let Some(config) = own.store.read("config").await? else {
            own.store.check_has_no_leftovers().await?;
            return self.check_is_not_lost(name).await.map(|()| None);
        };
        if config != self.config().await? {
            return Err(Error::new(
                ErrorKind::Unexpected,
                format!(
                    "{:?}/config differs from the namespace's; copy that one over it if it is \
                     damaged, or move the folder away if it was replaced",
                    own.access
                ),
            ));
        }
        self.update_keys(&own).await?;
        Ok(Some(own))
    }

    /// Checks that a volume without backups has not lost its repository.
    pub(crate) async fn check_is_not_lost(&self, name: &str) -> Result<(), Error> {
        if self.access.expected.is_accepted || !self.is_lost(name).await? {
            return Ok(());
        }
        Err(self.store.unexpected(&format!(
            "a volume's repository is gone, with its backups ({}/{VOLUMES}/{name} is missing); \
             put it back",
            self.access.folder()
        )))
    }

    /// Removes the markers of lost repositories while a user's acceptance holds. It ends with the
    /// next backup of any volume.
    pub(crate) async fn forget_accepted_losses(&self) -> Result<(), Error> {
        if !(self.access.expected.is_accepted && self.access.is_writable) {
            return Ok(());
        }
        for name in self.volume_names().await? {
            if self.is_lost(&name).await?
                && let Err(error) = self.store.remove(&marker(&name)).await
            {
                tracing::warn!(name, %error, "cannot remove the marker of a lost repository");
            }
        }
        Ok(())
    }

    async fn is_lost(&self, name: &str) -> Result<bool, Error> {
        let config = format!("{VOLUMES}/{name}/config");
        Ok(self.store.read(&marker(name)).await?.is_some()
            && self.store.read(&config).await?.is_none())
    }

    fn has_volumes(&self) -> bool {
        !self.access.is_control_plane && self.access.volume.is_none()
    }

    async fn has_backups_of(&self, name: &str) -> Result<bool, Error> {
        if self.store.names("snapshots").await?.is_empty() {
            return Ok(false);
        }
        let backups = self.snapshots(&[]).await?.items;
        let mut folders = backups.iter().filter_map(|it| folder_of(&Series::of(it)));
        Ok(folders.any(|it| it == name))
    }

    pub(crate) async fn config(&self) -> Result<Vec<u8>, Error> {
        let missing = || Error::new(ErrorKind::NoRepository, format!("{:?}", self.access));
        self.store.read("config").await?.ok_or_else(missing)
    }

    /// Copies the keys, unless the store is read-only or the two have different master keys.
    async fn update_keys(&self, own: &Self) -> Result<(), Error> {
        if !self.access.is_writable || own.config().await? != self.config().await? {
            return Ok(());
        }
        self.copy_keys(own).await
    }

    /// Makes a volume's keys equal to these. It loses none unless all of these are intact.
    async fn copy_keys(&self, own: &Self) -> Result<(), Error> {
        let mut wanted = self.store.names("keys").await?;
        wanted.retain(|it| it.len() == 64);
        let mut copied = 0;
        for name in &wanted {
            let path = format!("keys/{name}");
            let key = self.store.read(&path).await?;
            let Some(key) = key.filter(|it| is_intact(name, it)) else {
                continue;
            };
            if own.store.read(&path).await?.as_ref() != Some(&key) {
                own.store.write(&path, key).await?;
            }
            copied += 1;
        }
        if copied == 0 || copied < wanted.len() {
            tracing::warn!(repository = ?self.access, "a key is missing or damaged");
            return Ok(());
        }
        for name in own.store.names("keys").await?.difference(&wanted) {
            // A store that denies deletions still takes backups.
            if let Err(error) = own.store.remove(&format!("keys/{name}")).await {
                tracing::warn!(repository = ?own.access, %error, "cannot remove a former key");
            }
        }
        Ok(())
    }
}
