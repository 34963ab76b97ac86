//! Looks up and installs entries.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kelson_model::id::Digest;
use rustix::process::geteuid;

use super::entry::{Access, Entry, try_lock};
use super::permissions::{remove_tree, seal, set_mode};
use super::unprivileged::install_as;
use crate::lockfile::Packages;
use crate::workspace::{Control, Workspace};
use crate::{Client, Error, Host, Lockfile, clients};

/// The hexadecimal digits in an entry's name. conda limits the length of a prefix.
pub(super) const NAME_DIGITS: usize = 32;

/// The location and limits of a [`Cache`].
#[derive(Debug, Clone)]
pub struct CacheSettings {
    /// Created at its first use.
    pub directory: PathBuf,
    /// Bytes above which unused entries are deleted; by default a tenth of the file system.
    pub size: Option<u64>,
    /// How long an unused entry is retained below that size.
    pub retention: Duration,
    /// How long it is retained above that size, for a task that restarts.
    pub grace: Duration,
    /// The user and group of the clients. Setting it requires root.
    pub user: Option<(u32, u32)>,
}

impl CacheSettings {
    /// The default limits.
    pub fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            size: None,
            retention: Duration::from_secs(7 * 24 * 3600),
            grace: Duration::from_secs(600),
            user: None,
        }
    }
}

/// The installed lockfiles of a node.
#[derive(Debug, Clone)]
pub struct Cache {
    pub(super) settings: CacheSettings,
    host: Host,
}

/// The state of a lockfile in the cache.
#[derive(Debug)]
pub enum Lookup {
    /// It is installed in this directory, and leased.
    Ready(PathBuf),
    /// Another task or agent holds its lock; look again later.
    Busy,
    /// It is not installed, and the caller holds its lock.
    Missing(Box<Installation>),
}

/// The exclusive right to install one lockfile.
#[derive(Debug)]
pub struct Installation {
    entry: Entry,
    cache: Cache,
    lockfile: Lockfile,
    holder: PathBuf,
}

impl Cache {
    /// Creates a cache, without touching its directory.
    pub fn new(settings: CacheSettings, host: Host) -> Self {
        Self { settings, host }
    }

    /// The clients that it uses.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Looks a lockfile up without waiting or running a client. The entry is kept for as long as
    /// the absolute path `holder` exists.
    ///
    /// # Errors
    /// The cache's directory cannot be used.
    pub fn lookup(&self, lockfile: &Lockfile, holder: &Path) -> Result<Lookup, Error> {
        let client = lockfile.client();
        let identity = format!("{client}\n{}\n{lockfile}", self.host.platform(lockfile));
        let digest = Digest::of(identity.as_bytes());
        let digits = digest.hex().get(..NAME_DIGITS).unwrap_or_default();
        let directory = self.open()?.join(format!("{client}-{digits}"));
        let mut missing = None;
        for access in [Access::Shared, Access::Exclusive] {
            drop(missing.take());
            match Entry::try_open(&directory, access)? {
                None => return Ok(Lookup::Busy),
                Some(entry) if entry.bytes().is_some() => {
                    return Ok(Lookup::Ready(entry.lease(holder)?));
                }
                entry => missing = entry,
            }
        }
        Ok(missing.map_or(Lookup::Busy, |entry| {
            Lookup::Missing(Box::new(Installation {
                entry,
                cache: self.clone(),
                lockfile: lockfile.clone(),
                holder: holder.to_owned(),
            }))
        }))
    }

    /// The real path of the directory. Tasks execute its content, so no other user may control it.
    pub(super) fn open(&self) -> Result<PathBuf, Error> {
        let given = &self.settings.directory;
        let failed = |error: std::io::Error| {
            let message = format!("the dependency cache {}: {error}", given.display());
            std::io::Error::new(error.kind(), message)
        };
        if !given.exists() {
            DirBuilder::new()
                .recursive(true)
                .mode(0o755)
                .create(given)
                .map_err(failed)?;
            // Whatever the umask, tasks of other users must be able to enter it.
            set_mode(given, 0o755).map_err(failed)?;
        }
        let directory = fs::canonicalize(given).map_err(failed)?;
        let (own, link) = (fs::metadata(&directory)?, fs::symlink_metadata(given)?);
        let user = geteuid().as_raw();
        if own.uid() != user || own.mode() & 0o022 != 0 || ![0, user].contains(&link.uid()) {
            return Err(Error::ForeignCache(given.clone()));
        }
        Ok(directory)
    }
}

impl Installation {
    /// Fetches the client if the node lacks it, runs it, and returns the leased directory.
    /// A failure leaves no incomplete entry in the cache.
    ///
    /// # Errors
    /// The client is missing, fails or is stopped, or a checksum differs.
    pub fn run(self, control: Control<'_>) -> Result<PathBuf, Error> {
        let installed = self.install(control);
        if installed.is_err()
            && let Err(error) = self.entry.delete()
        {
            tracing::warn!(%error, "cannot delete an incomplete dependency");
        }
        installed
    }

    fn install(&self, control: Control<'_>) -> Result<PathBuf, Error> {
        let (entry, scratch) = (&self.entry, self.entry.directory.join("tmp"));
        entry.clear()?;
        // Private until it is sealed: a package may contain setuid programs.
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&scratch)?;
        let (client, runtime) = (self.lockfile.client(), self.lockfile.runtime.as_deref());
        let host = match self.lockfile.packages {
            Packages::Micromamba(_) => self.cache.host.clone(),
            _ => self.cache.equip(client, runtime, &scratch, control)?,
        };
        let install = |workspace: &Workspace<'_>| {
            clients::install(&self.lockfile, &host, workspace, &entry.content())
        };
        if let Some(user) = self.cache.settings.user {
            install_as(user, entry, &scratch, host.cached_tools(), control, install)?;
        } else {
            let workspace = Workspace::new(scratch.clone(), control, Some(&entry.lock));
            // Before version 3.9, Maven does not lock the local repository in the agent's home.
            let mut maven = None;
            while client == Client::Maven && maven.is_none() {
                maven = try_lock(&entry.directory.with_file_name("maven"), Access::Exclusive)?;
                workspace.pause()?;
            }
            install(&workspace)?;
        }
        remove_tree(&scratch)?;
        let bytes = seal(&entry.content())?;
        set_mode(&entry.directory, 0o711)?;
        entry.publish(bytes)?;
        Ok(entry.lease(&self.holder)?)
    }
}
