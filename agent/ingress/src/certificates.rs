//! The certificates of Routes: in memory, and on disk for a restart without the control plane.

use std::collections::{HashMap, HashSet};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use kelson_atomic_file::Mode;
use kelson_model::discovery::ScopedName;
use kelson_model::id::Digest;
use kelson_model::route::TlsUpdate;
use kelson_trust::ServerCertificate;
use tracing::warn;

pub(crate) struct Certificates {
    directory: PathBuf,
    loaded: Mutex<Loaded>,
}

#[derive(Default)]
struct Loaded {
    by_file: HashMap<String, ServerCertificate>,
    /// Not stored: only a running control plane places orders.
    thumbprint: Option<String>,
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
        for file in files.unwrap_or_default() {
            let pem = fs::read(store.directory.join(&file));
            match pem.and_then(|it| ServerCertificate::from_pem(&it).map_err(io::Error::other)) {
                Ok(certificate) => drop(store.lock().by_file.insert(file, certificate)),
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
        let certificate = ServerCertificate::from_pem(pem).map_err(io::Error::other)?;
        let path = self.directory.join(&file);
        self.lock().by_file.insert(file, certificate);
        if fs::read(&path).is_ok_and(|it| it == pem) {
            return Ok(());
        }
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        kelson_atomic_file::replace(&path, pem, Mode::Private)
    }

    fn retain(&self, wanted: &HashSet<String>) -> io::Result<()> {
        self.lock().by_file.retain(|file, _| wanted.contains(file));
        let mut obsolete = self.files()?.into_iter().filter(|it| !wanted.contains(it));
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

    pub(crate) fn get(&self, route: &ScopedName) -> Option<ServerCertificate> {
        let file = file_name(route);
        self.lock().by_file.get(&file).cloned()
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
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Hashed, because a nested namespace can be longer than a file name.
fn file_name(route: &ScopedName) -> String {
    let name = format!("{}/{}", route.namespace, route.name);
    format!("{}.pem", Digest::of(name.as_bytes()).hex())
}
