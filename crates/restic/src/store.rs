//! Looks at a store without restic, which cannot tell a new repository from a lost or mistyped one.
//!
//! *Guarantees*: a repository counts as new only if its folder was listed and has no leftovers.
//! *Caveats*: the search for repositories nearby is bounded, and skips what it may not read.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use kelson_model::backup_store::store_location;
use kelson_model::id::Digest;
use tokio::net::{TcpStream, lookup_host};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::access::{Access, VOLUMES};
use crate::bucket::Bucket;
use crate::error::{Error, ErrorKind};
use crate::fstab::missing_mount;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The head start of each address over the next, as in RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Far more than restic's `config` takes.
const MAX_CONFIG: u64 = 4096;
/// How many folders beside the location, and how many below it, are searched.
const MAX_NEARBY: usize = 100;
/// The folders with a repository's content. An interrupted `init` leaves only a key.
const CONTENT: [&str; 4] = ["snapshots", "index", "data", VOLUMES];

/// A store that answers.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    pub(crate) access: Access,
    /// Absent for a directory.
    pub(crate) bucket: Option<Bucket>,
    /// The digest of the repository's `config`, if it was found.
    pub(crate) config: Option<Digest>,
}

impl Store {
    pub(crate) async fn reach(access: &Access) -> Result<Self, Error> {
        access.secrets()?;
        let mut store = Self {
            access: access.clone(),
            bucket: None,
            config: None,
        };
        let path = format!("{}/config", access.folder());
        let config = match (access.server(), access.directory()) {
            (Some(server), _) => {
                store.within_time(connect(&server)).await?;
                let bucket = store.bucket.insert(Bucket::open(access).await?);
                bucket.read(&access.location, &path).await
            }
            (None, directory) => {
                let directory = directory.unwrap_or_default();
                store.inspect(move || read_config(&directory)).await?
            }
        };
        store.config = config.map(|it| Digest::of(&it));
        Ok(store)
    }

    /// Whether it is certain without restic that there is no repository.
    pub(crate) fn is_empty_directory(&self) -> bool {
        self.bucket.is_none() && self.config.is_none()
    }

    /// Tells restic how to address the store.
    pub(crate) fn configure(&self, command: &mut Command) {
        if let Some(bucket) = &self.bucket {
            bucket.configure(command, &self.access.folder());
        }
    }

    /// Checks that nothing suggests a mistake, given that there is no repository.
    pub(crate) async fn check_is_new(&self) -> Result<(), Error> {
        let Access {
            expected, is_used, ..
        } = &self.access;
        let repository = self.access.repository();
        self.check_has_no_leftovers().await?;
        if expected.is_accepted {
            return Ok(());
        }
        let why = if *is_used {
            format!(
                "the repository is gone, with its backups ({repository} is missing); check the \
                 mount or the bucket's lifecycle rules, and put it back"
            )
        } else if let Some(former) = &expected.former_location {
            format!("the store has no repository, but it had one at {former}; correct `url`")
        } else if let Some(nearby) = self.nearby().await {
            format!("the store has no repository, but {nearby} has one; correct `url`")
        } else {
            return Ok(());
        };
        Err(self.unexpected(&why))
    }

    /// Checks that a folder without `config` has no content. A new repository in its place would
    /// make the old one harder to recover.
    pub(crate) async fn check_has_no_leftovers(&self) -> Result<(), Error> {
        match self.has_leftovers().await {
            Ok(false) => Ok(()),
            Ok(true) => {
                let repository = self.access.repository();
                let why = format!(
                    "{repository}/config is missing; put it back, or move the other files away"
                );
                Err(Error::new(ErrorKind::Damaged, why))
            }
            // restic may work with a server that the listing does not.
            Err(_) if self.access.expected.is_accepted => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Adds the way through to a problem and its fix.
    pub(crate) fn unexpected(&self, why: &str) -> Error {
        let owner = &self.access.expected.owner;
        Error {
            kind: ErrorKind::Unexpected,
            message: format!("{why}, or run `kelson backup accept {owner}` to go on without it"),
        }
    }

    async fn has_leftovers(&self) -> Result<bool, Error> {
        let Some(bucket) = &self.bucket else {
            let directory = self.access.directory().unwrap_or_default();
            let find = move || Ok(CONTENT.iter().any(|it| has_file(&directory.join(it), 2)));
            return self.inspect(find).await;
        };
        for name in CONTENT {
            if bucket
                .has_object(&format!("{}/{name}/", self.access.folder()))
                .await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A location above, beside or below this one that has a repository in the same folder.
    async fn nearby(&self) -> Option<String> {
        let own = &self.access.location;
        // `file:///a` and `https://server/bucket` have no parent.
        let parent = own.rsplit_once('/').map(|it| it.0);
        let parent = parent.filter(|it| it.matches('/').count() > 2);
        let mut locations = Vec::from_iter(parent.map(str::to_owned));
        for base in parent.into_iter().chain([own.as_str()]) {
            let names = self.folders(base).await.into_iter();
            let valid = names.filter(|it| store_location(&format!("file:///{it}"), None).is_ok());
            locations.extend(valid.take(MAX_NEARBY).map(|it| format!("{base}/{it}")));
        }
        locations.retain(|it| it != own && !self.access.expected.declared.contains(it));
        for group in locations.chunks(16) {
            let found = join_all(group.iter().map(|it| self.has_repository(it))).await;
            if let Some((location, _)) = group.iter().zip(found).find(|it| it.1) {
                return Some(location.clone());
            }
        }
        None
    }

    async fn folders(&self, location: &str) -> BTreeSet<String> {
        if let Some(bucket) = &self.bucket {
            return bucket.folders(location).await;
        }
        let path = location.trim_start_matches("file://").to_owned();
        let list = move || {
            let entries = std::fs::read_dir(&path)?.flatten().take(10 * MAX_NEARBY);
            let names = entries.filter_map(|it| it.file_name().into_string().ok());
            Ok(BTreeSet::from_iter(names))
        };
        self.inspect(list).await.unwrap_or_default()
    }

    async fn has_repository(&self, location: &str) -> bool {
        let config = format!("{}/config", self.access.folder());
        if let Some(bucket) = &self.bucket {
            return bucket.read(location, &config).await.is_some();
        }
        let path = Path::new(location.trim_start_matches("file://")).join(config);
        let find = move || Ok(path.is_file() && path.with_file_name("keys").is_dir());
        self.inspect(find).await.unwrap_or_default()
    }

    /// Runs a blocking look at a directory, as the user who accesses the store.
    pub(crate) async fn inspect<T: Default + Send + 'static>(
        &self,
        look: impl Fn() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let user = self.access.user.clone();
        let inspected = tokio::task::spawn_blocking(move || {
            let Some(user) = user else { return look() };
            let found = Cell::new(T::default());
            user.inspect(&|| {
                found.set(look()?);
                Ok(true)
            })?;
            Ok(found.into_inner())
        });
        self.within_time(async { inspected.await.map_err(Error::failed)? })
            .await
    }

    async fn within_time<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        timeout(CONNECT_TIMEOUT, work).await.map_err(|_| {
            let location = &self.access.location;
            let why = format!("{location} did not answer within {CONNECT_TIMEOUT:?}");
            Error::new(ErrorKind::Unreachable, why)
        })?
    }
}

/// Succeeds once any address of the server accepts a connection.
async fn connect(server: &str) -> Result<(), Error> {
    let attempts = async {
        let addresses = lookup_host(server).await?.zip(0..);
        let attempts = Vec::from_iter(addresses.map(|(address, turn)| {
            Box::pin(async move {
                sleep(ATTEMPT_DELAY * turn).await;
                TcpStream::connect(address).await
            })
        }));
        if attempts.is_empty() {
            return Err(io::Error::other("it has no address"));
        }
        select_ok(attempts).await.map(drop)
    };
    let unreachable = |error| Error::new(ErrorKind::Unreachable, format!("{server}: {error}"));
    attempts.await.map_err(unreachable)
}

/// Reads a repository's `config`, if it has one. A missing mount is an error. Blocks.
fn read_config(directory: &Path) -> Result<Option<Vec<u8>>, Error> {
    if let Some(point) = missing_mount(directory) {
        let why = format!("{} is in /etc/fstab, but is not mounted", point.display());
        return Err(Error::new(ErrorKind::Unreachable, why));
    }
    let (path, mut content) = (directory.join("config"), Vec::new());
    let read = std::fs::metadata(&path).and_then(|it| match it.is_file() {
        true => std::fs::File::open(&path)?
            .take(MAX_CONFIG)
            .read_to_end(&mut content),
        false => Err(io::Error::other("its `config` is not a file")),
    });
    let failed = |kind, error| Error::new(kind, format!("{}: {error}", directory.display()));
    match read {
        Ok(_) => Ok(Some(content)),
        Err(error) => match error.kind() {
            io::ErrorKind::NotFound => Ok(None),
            io::ErrorKind::PermissionDenied => Err(failed(ErrorKind::Denied, error)),
            _ => Err(failed(ErrorKind::Unreachable, error)),
        },
    }
}

/// Whether there is a file at most `depth` levels below a path. Blocks.
fn has_file(path: &Path, depth: u32) -> bool {
    match path.read_dir() {
        Ok(entries) => depth > 0 && entries.flatten().any(|it| has_file(&it.path(), depth - 1)),
        Err(_) => path.is_file(),
    }
}
