//! The content-addressed directory that layers and artifacts share.
//!
//! *Guarantees*: an entry appears by a rename, after it is verified. It is synced in the
//! background, so a start does not wait for the disk; an entry of an earlier boot that was never
//! synced is discarded.
//!
//! *Assumes*: one [`Store`] uses the directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Weak};
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kelson_model::id::{Digest, Digester};
use parking_lot::{Mutex, MutexGuard};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tempfile::{NamedTempFile, TempDir};
use tokio::sync::{OnceCell, Semaphore};

use super::jobs::Jobs;
use super::owners::SubordinateIds;
use crate::error::Error;
use crate::registry::endpoints::Registries;

static BOOT: LazyLock<Option<String>> =
    LazyLock::new(|| fs::read_to_string("/proc/sys/kernel/random/boot_id").ok());

/// The settings of a [`Store`].
#[derive(Debug, Clone, Default)]
pub struct StoreSettings {
    /// The client for downloads.
    pub registries: Registries,
    /// Bytes above which unused content is deleted; by default a fifth of the file system.
    pub cache_size: Option<u64>,
}

/// The images and artifacts of one agent. Clones share everything.
#[derive(Debug, Clone)]
pub struct Store(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    directory: PathBuf,
    settings: StoreSettings,
    opened: OnceCell<()>,
    claims: Mutex<BTreeMap<String, Weak<Semaphore>>>,
    jobs: Jobs,
    ids: Option<Box<dyn SubordinateIds>>,
}

/// Protects an entry from garbage collection. Its one permit serializes downloads.
pub(super) type Claim = Arc<Semaphore>;

#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) bytes: u64,
    boot: Option<String>,
}

/// A file name for a list of values: 132 bits, short enough for mount options.
pub(super) fn name_of(parts: &[&str]) -> String {
    let mut digester = Digester::default();
    for part in parts {
        digester.update(&Digest::of(part.as_bytes()).to_bytes());
    }
    let mut name = URL_SAFE_NO_PAD.encode(digester.finish().to_bytes());
    name.truncate(22);
    name
}

/// A missing or damaged record is a cache miss.
pub(super) fn read_record<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

impl Store {
    /// Creates a store. The directory is not touched before the first use.
    pub fn new(directory: PathBuf, settings: StoreSettings) -> Self {
        Self::with_owners(directory, settings, None)
    }

    /// Creates a store whose layers keep their owners although the agent is not root.
    pub fn with_owners(
        directory: PathBuf,
        settings: StoreSettings,
        ids: Option<Box<dyn SubordinateIds>>,
    ) -> Self {
        Self(Arc::new(Shared {
            ids,
            directory: std::path::absolute(&directory).unwrap_or(directory),
            settings,
            opened: OnceCell::new(),
            claims: Mutex::default(),
            jobs: Jobs::default(),
        }))
    }

    pub(super) fn settings(&self) -> &StoreSettings {
        &self.0.settings
    }

    pub(super) fn subordinate_ids(&self) -> Option<&dyn SubordinateIds> {
        self.0.ids.as_deref()
    }

    pub(super) fn jobs(&self) -> &Jobs {
        &self.0.jobs
    }

    pub(super) fn path(&self, part: &str) -> PathBuf {
        self.0.directory.join(part)
    }

    pub(super) fn content(&self, name: &str) -> PathBuf {
        self.path("content").join(name)
    }

    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let store = self.clone();
        tokio::task::spawn_blocking(move || work(&store)).await?
    }

    pub(super) async fn open(&self) -> Result<(), Error> {
        if self.0.opened.initialized() {
            return Ok(());
        }
        // In a task of its own: a cancelled recovery would go on deleting beside new downloads.
        let store = self.clone();
        tokio::spawn(async move {
            store
                .0
                .opened
                .get_or_try_init(|| store.blocking(Self::recover))
                .await
                .copied()
        })
        .await?
    }

    fn recover(&self) -> Result<(), Error> {
        self.remove_tree(&self.path("tmp"));
        for part in ["content", "images", "leases", "manifests", "partial", "tmp"] {
            fs::create_dir_all(self.path(part))?;
        }
        // Layers hold private data and setuid programs.
        fs::set_permissions(&self.0.directory, fs::Permissions::from_mode(0o700))?;
        for child in fs::read_dir(self.path("content"))? {
            let path = child?.path();
            match read_record::<Entry>(&path.join("entry.json")) {
                Some(_) if path.join("synced").exists() => {}
                Some(entry) if entry.boot == *BOOT => sync_later(path)?,
                Some(_) | None => {
                    tracing::warn!(path = %path.display(), "discarding an incomplete cache entry");
                    let trash = self.path("tmp").join(path.file_name().unwrap_or_default());
                    fs::rename(path, &trash)?;
                    self.remove_tree(&trash);
                }
            }
        }
        Ok(())
    }

    pub(super) fn claims(&self) -> MutexGuard<'_, BTreeMap<String, Weak<Semaphore>>> {
        let mut claims = self.0.claims.lock();
        claims.retain(|_, claim| claim.strong_count() > 0);
        claims
    }

    pub(super) fn claim(&self, name: &str) -> Claim {
        let mut claims = self.claims();
        let claim = claims.get(name).and_then(Weak::upgrade);
        let claim = claim.unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        claims.insert(name.to_owned(), Arc::downgrade(&claim));
        claim
    }

    /// Marks an entry as recently used; `false` if it does not exist.
    pub(super) fn touch(&self, name: &str) -> bool {
        let _claim = self.claim(name);
        let entry = File::open(self.content(name).join("entry.json"));
        entry
            .and_then(|it| it.set_modified(SystemTime::now()))
            .is_ok()
    }

    /// Whether `origin` has delivered the entry's content before.
    pub(super) fn is_from(&self, name: &str, origin: &str) -> bool {
        self.content(name).join(format!("from-{origin}")).exists()
    }

    pub(super) fn stage(&self) -> io::Result<TempDir> {
        TempDir::new_in(self.path("tmp"))
    }

    /// Publishes verified content, unless another origin has delivered it already.
    pub(super) fn commit(
        &self,
        staged: TempDir,
        bytes: u64,
        name: &str,
        origin: &str,
    ) -> Result<(), Error> {
        let target = self.content(name);
        if !self.touch(name) {
            self.write_record(
                &staged.path().join("entry.json"),
                &Entry {
                    bytes,
                    boot: BOOT.clone(),
                },
            )?;
            match fs::rename(staged.path(), &target) {
                Ok(()) => sync_later(target.clone())?,
                Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(fs::write(target.join(format!("from-{origin}")), "")?)
    }

    pub(super) fn write_record(&self, path: &Path, record: &impl Serialize) -> io::Result<()> {
        let mut file = NamedTempFile::new_in(self.path("tmp"))?;
        file.write_all(&serde_json::to_vec(record)?)?;
        file.persist(path)?;
        Ok(())
    }
}

/// The thread ends with its one system call, and is detached so that a shutdown need not wait.
fn sync_later(entry: PathBuf) -> io::Result<()> {
    let directory = File::open(&entry)?;
    let sync = move || {
        let synced = rustix::fs::syncfs(&directory).map_err(io::Error::from);
        // By path, so that nothing is added to an entry that has been moved away for deletion.
        if let Err(error) = synced.and_then(|()| fs::write(entry.join("synced"), "")) {
            tracing::warn!(%error, entry = %entry.display(), "a cache entry will not survive a reboot");
        }
    };
    std::thread::Builder::new()
        .name("cache-sync".into())
        .spawn(sync)
        .map(drop)
}
