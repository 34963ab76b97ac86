//! Basic authentication (RFC 7617). The password files are also on disk, for a restart without
//! the control plane.
//!
//! *Guarantees*: wrong guesses use at most half of the CPUs, and do not delay a user whose password
//! is already verified. Each file hashes one password at a time, so Routes take turns.

use std::collections::{HashMap, HashSet};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use kelson_atomic_file::Mode;
use kelson_model::id::Digest;
use kelson_model::route_access::{PasswordFileName, PasswordUpdate};
use kelson_trust::Htpasswd;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::warn;

use crate::rejection::Rejection;

const VERIFY_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Passwords {
    directory: PathBuf,
    files: Mutex<HashMap<String, Arc<File>>>,
    storage_error: Mutex<Option<String>>,
    hashers: Arc<Semaphore>,
}

struct File {
    users: Htpasswd,
    /// The digest of each user's last correct password.
    verified: Mutex<HashMap<String, Digest>>,
    turn: Semaphore,
}

/// Hashed, because a nested namespace can be longer than a file name.
pub(crate) fn file_name((route, secret): &PasswordFileName) -> String {
    format!(
        "{}.htpasswd",
        Digest::of(format!("{route} {secret}").as_bytes()).hex()
    )
}

impl Passwords {
    pub(crate) fn load(directory: PathBuf) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let store = Self {
            directory,
            files: Mutex::default(),
            storage_error: Mutex::default(),
            hashers: Arc::new(Semaphore::new(cpus.div_ceil(2))),
        };
        let names = store
            .stored()
            .inspect_err(|error| warn!(%error, "cannot list the password files"));
        for name in names.unwrap_or_default() {
            if let Err(error) =
                fs::read(store.directory.join(&name)).and_then(|it| store.insert(&name, &it))
            {
                warn!(name, %error, "cannot load a password file");
            }
        }
        store
    }

    fn stored(&self) -> io::Result<Vec<String>> {
        match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries?
                .map(|it| Ok(it?.file_name().to_string_lossy().into_owned()))
                .collect(),
        }
    }

    fn insert(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let users = Htpasswd::parse(content).map_err(io::Error::other)?;
        let file = File {
            users,
            verified: Mutex::default(),
            turn: Semaphore::new(1),
        };
        self.files.lock().insert(name.to_owned(), Arc::new(file));
        Ok(())
    }

    pub(crate) fn apply(&self, update: &PasswordUpdate) {
        let stored = match update {
            PasswordUpdate::Put(name, content) => self.put(&file_name(name), content.as_bytes()),
            PasswordUpdate::Retain(names) => self.retain(&names.iter().map(file_name).collect()),
        };
        *self.storage_error.lock() = stored
            .err()
            .map(|it| format!("the ingress cannot store password files: {it}"));
    }

    fn put(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.insert(name, content)?;
        let path = self.directory.join(name);
        if fs::read(&path).is_ok_and(|it| it == content) {
            return Ok(());
        }
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        // A restart must not bring back revoked passwords.
        kelson_atomic_file::replace(&path, content, Mode::Private)
            .inspect_err(|_| drop(fs::remove_file(&path)))
    }

    fn retain(&self, wanted: &HashSet<String>) -> io::Result<()> {
        self.files.lock().retain(|name, _| wanted.contains(name));
        let mut obsolete = self.stored()?.into_iter().filter(|it| !wanted.contains(it));
        obsolete.try_for_each(|it| fs::remove_file(self.directory.join(it)))
    }

    pub(crate) fn storage_error(&self) -> Option<String> {
        self.storage_error.lock().clone()
    }

    /// Returns the user, if the request has valid credentials.
    pub(crate) async fn authenticate(
        &self,
        name: &str,
        headers: &HeaderMap,
    ) -> Result<Option<String>, Rejection> {
        let file = self
            .files
            .lock()
            .get(name)
            .cloned()
            .ok_or(Rejection::NoPasswords)?;
        let Some((user, password)) = credentials(headers) else {
            return Ok(None);
        };
        let verified = timeout(VERIFY_TIMEOUT, self.verify(&file, &user, password)).await;
        Ok(verified
            .ok()
            .flatten()
            .ok_or(Rejection::AuthUnavailable)?
            .then_some(user))
    }

    async fn verify(&self, file: &Arc<File>, user: &str, password: Vec<u8>) -> Option<bool> {
        let digest = Digest::of(&password);
        let is_known = || file.verified.lock().get(user) == Some(&digest);
        if is_known() {
            return Some(true);
        }
        let _turn = file.turn.acquire().await.ok()?;
        if is_known() {
            return Some(true);
        }
        let permit = Arc::clone(&self.hashers).acquire_owned().await.ok()?;
        let (file, user) = (Arc::clone(file), user.to_owned());
        let hashing = spawn_blocking(move || {
            let is_valid = file.users.verify(&user, &password);
            file.verified
                .lock()
                .extend(is_valid.then_some((user, digest)));
            drop(permit);
            is_valid
        });
        hashing.await.ok()
    }
}

fn credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let mut values = headers.get_all(AUTHORIZATION).into_iter();
    // A backend could read the user from a second header.
    let only = values.next().filter(|_| values.next().is_none())?;
    let (scheme, encoded) = only.to_str().ok()?.split_once(' ')?;
    let decoded = STANDARD
        .decode(encoded.trim())
        .ok()
        .filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let mut parts = decoded.splitn(2, |it| *it == b':');
    Some((
        str::from_utf8(parts.next()?).ok()?.to_owned(),
        parts.next()?.to_vec(),
    ))
}
