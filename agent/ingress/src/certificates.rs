//! The certificates of Routes: in memory, and on disk for a restart without the control plane.
//!
//! *Guarantees*: a Route keeps an earlier certificate until it expires, or a valid one that lasts
//! as long covers all its names. Each name gets the newest certificate that is valid for it.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;
use std::{fs, io};

use kelson_atomic_file::Mode;
use kelson_model::discovery::ScopedName;
use kelson_model::id::Digest;
use kelson_model::pool::default_certificate;
use kelson_model::route::TlsUpdate;
use kelson_model::time::WallTime;
use kelson_trust::ServerCertificate;
use parking_lot::{Mutex, MutexGuard};
use tracing::warn;

/// Enough for a different certificate on each host.
const MAX_PER_ROUTE: usize = 128;

#[derive(Clone)]
struct Entry {
    certificate: ServerCertificate,
    pem: Vec<u8>,
}

impl Entry {
    fn parse(pem: Vec<u8>) -> io::Result<Self> {
        let certificate = ServerCertificate::from_pem(&pem).map_err(io::Error::other)?;
        Ok(Self { certificate, pem })
    }
}

pub(crate) struct Certificates {
    directory: PathBuf,
    loaded: Mutex<Loaded>,
}

#[derive(Default)]
struct Loaded {
    /// By the file of a Route's newest certificate, which comes first.
    by_file: HashMap<String, Vec<Entry>>,
    /// Not stored: only a running control plane places orders.
    thumbprint: Option<String>,
    /// `None` until the kernel has sent them: all hosts then count as secured.
    secured: Option<BTreeSet<String>>,
    are_withheld: bool,
    storage_error: Option<String>,
}

impl Certificates {
    pub(crate) fn load(directory: PathBuf) -> Self {
        let store = Self {
            directory,
            loaded: Mutex::default(),
        };
        let files = store
            .files()
            .inspect_err(|error| warn!(%error, "cannot list the stored certificates"));
        let mut files = files.unwrap_or_default();
        files.sort();
        for file in files {
            match fs::read(store.directory.join(&file)).and_then(Entry::parse) {
                Ok(it) => store
                    .lock()
                    .by_file
                    .entry(newest_file(&file).to_owned())
                    .or_default()
                    .push(it),
                Err(error) => warn!(file, %error, "cannot load a stored certificate"),
            }
        }
        store
    }

    pub(crate) fn apply(&self, update: &TlsUpdate) {
        let stored = match update {
            TlsUpdate::Thumbprint(thumbprint) => {
                self.lock().thumbprint = Some(thumbprint.clone());
                return;
            }
            TlsUpdate::Secured(hosts) => {
                self.lock().secured = Some(hosts.clone());
                return;
            }
            TlsUpdate::Certificate(route, pem) => self.put(file_name(route), pem.0.as_bytes()),
            TlsUpdate::Retain(routes) => {
                self.lock().are_withheld = routes.is_none();
                self.retain(&routes.iter().flatten().map(file_name).collect())
            }
        };
        let stored = stored.inspect_err(|error| warn!(%error, "cannot store certificates"));
        self.lock().storage_error = stored
            .err()
            .map(|it| format!("the ingress cannot store certificates: {it}"));
    }

    fn put(&self, file: String, pem: &[u8]) -> io::Result<()> {
        let (entry, now) = (Entry::parse(pem.to_vec())?, now());
        let mut all = self.lock().by_file.get(&file).cloned().unwrap_or_default();
        let (new, before) = (&entry.certificate, all.len());
        // Its host would be redirected to HTTPS that has never worked.
        if new.not_after <= now {
            return Ok(());
        }
        all.retain(|it| {
            let old = &it.certificate;
            let is_superseded = new.is_valid_at(now)
                && new.not_after >= old.not_after
                && old.names().iter().all(|it| new.covers(it));
            it.pem != pem && !is_superseded && now < old.not_after
        });
        all.insert(0, entry);
        all.truncate(MAX_PER_ROUTE);
        self.lock().by_file.insert(file.clone(), all.clone());
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        let path = |age| match age {
            0 => self.directory.join(&file),
            _ => self.directory.join(format!("{file}~{age:03}")),
        };
        // The oldest first, so that a certificate is copied before its file is overwritten.
        for (age, entry) in all.iter().enumerate().rev() {
            if !fs::read(path(age)).is_ok_and(|it| it == entry.pem) {
                kelson_atomic_file::replace(&path(age), &entry.pem, Mode::Private)?;
            }
        }
        (all.len()..before)
            .map(path)
            .filter(|it| it.exists())
            .try_for_each(fs::remove_file)
    }

    fn retain(&self, wanted: &HashSet<String>) -> io::Result<()> {
        self.lock().by_file.retain(|file, _| wanted.contains(file));
        let mut obsolete = self
            .files()?
            .into_iter()
            .filter(|it| !wanted.contains(newest_file(it)));
        obsolete.try_for_each(|file| fs::remove_file(self.directory.join(file)))
    }

    fn files(&self) -> io::Result<Vec<String>> {
        match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries?
                .map(|it| Ok(it?.file_name().to_string_lossy().into_owned()))
                .collect(),
        }
    }

    /// The best certificate for a server name, among those of its Routes and the default one.
    pub(crate) fn select<'a>(
        &self,
        name: &str,
        routes: impl Iterator<Item = &'a ScopedName>,
    ) -> Option<ServerCertificate> {
        let files: Vec<_> = routes
            .map(file_name)
            .chain([file_name(&default_certificate())])
            .collect();
        let (loaded, now) = (self.lock(), now());
        let all = files
            .iter()
            .filter_map(|it| loaded.by_file.get(it))
            .flatten();
        all.map(|it| &it.certificate)
            .min_by_key(|it| (!it.covers(name), !it.is_valid_at(now)))
            .cloned()
    }

    /// Whether HTTPS has worked for a name. An expiry does not send clients back to plain HTTP.
    pub(crate) fn should_redirect<'a>(
        &self,
        name: &str,
        routes: impl Iterator<Item = &'a ScopedName>,
    ) -> bool {
        self.select(name, routes)
            .is_some_and(|it| it.covers(name) && it.not_before <= now())
    }

    /// Whether the kernel requires HTTPS for a host, even if this node cannot serve it.
    pub(crate) fn is_secured(&self, pattern: &str) -> bool {
        self.lock()
            .secured
            .as_ref()
            .is_none_or(|it| it.contains(pattern))
    }

    pub(crate) fn thumbprint(&self) -> Option<String> {
        self.lock().thumbprint.clone()
    }

    /// Whether the kernel denies this node private keys.
    pub(crate) fn are_withheld(&self) -> bool {
        self.lock().are_withheld
    }

    pub(crate) fn storage_error(&self) -> Option<String> {
        self.lock().storage_error.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Loaded> {
        self.loaded.lock()
    }
}

/// Hashed, because a nested namespace can be longer than a file name.
fn file_name(route: &ScopedName) -> String {
    let name = format!("{}/{}", route.namespace, route.name);
    format!("{}.pem", Digest::of(name.as_bytes()).hex())
}

fn newest_file(file: &str) -> &str {
    file.split_once('~').map_or(file, |it| it.0)
}

fn now() -> WallTime {
    WallTime(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() * 1000)
}
