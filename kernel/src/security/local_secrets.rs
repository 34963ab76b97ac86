//! Reads secret values that an operator stores on a member: the file `secrets/shop/db.value` in the
//! data directory, or the output of `secrets/shop/db.command`. Values are read on every use.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use kelson_model::object::is_valid_name;
use kelson_model::secret::{MAX_VALUE, SECRETS_DIRECTORY, SecretName};
use kelson_trust::Plaintext;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::secret_error::OpenSecretError;
use crate::security::tenant_limit::TenantLimit;

/// Timeout for a command, or for a file that is a pipe or on a network mount.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum concurrent reads.
const MAX_CONCURRENT: usize = 32;
/// How many of those one tenant may use.
const MAX_PER_TENANT: usize = MAX_CONCURRENT / 2;
/// One byte more than the limit, to detect an oversized value.
const MAX_READ_BYTES: u64 = MAX_VALUE as u64 + 1;
/// A command's only environment variable, apart from the secret's name and namespace.
const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// The values of one member.
#[derive(Debug)]
pub(crate) struct LocalSecrets {
    directory: PathBuf,
    permits: Semaphore,
    tenants: TenantLimit,
    /// The shared read of each secret that has waiters.
    readings: Mutex<BTreeMap<SecretName, Weak<SharedRead>>>,
    /// The secrets that have a thread.
    in_progress: Arc<Mutex<BTreeSet<SecretName>>>,
}

/// Locked during a read. Holds the start time and result of the last one.
type SharedRead = tokio::sync::Mutex<Option<(Instant, Result<Plaintext, OpenSecretError>)>>;

/// Where a value comes from.
pub(crate) enum Origin {
    File(PathBuf),
    Program(PathBuf),
}

/// The result of a secret's thread.
enum Started {
    Value(Plaintext),
    Program(Box<KillOnDrop>),
}

/// Marks a secret as having a thread until dropped.
struct InProgressGuard(Arc<Mutex<BTreeSet<SecretName>>>, SecretName);

impl InProgressGuard {
    /// Returns `None` if the secret already has a thread.
    fn set(all: &Arc<Mutex<BTreeSet<SecretName>>>, secret: &SecretName) -> Option<Self> {
        let mut marked = all.lock();
        let is_new = marked.insert(secret.clone());
        is_new.then(|| Self(Arc::clone(all), secret.clone()))
    }
}

impl Drop for InProgressGuard {
    fn drop(&mut self) {
        let mut marked = self.0.lock();
        marked.remove(&self.1);
    }
}

/// Kills a command's process group on drop, unless it has exited.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The PID is available only until the child is reaped, so it cannot have been reused.
        let id = self.0.id().and_then(|id| i32::try_from(id).ok());
        if let Some(group) = id.and_then(Pid::from_raw) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

impl LocalSecrets {
    pub(crate) fn new(data_dir: &Path) -> Self {
        let directory = data_dir.join(SECRETS_DIRECTORY);
        Self {
            directory: std::path::absolute(&directory).unwrap_or(directory),
            permits: Semaphore::new(MAX_CONCURRENT),
            tenants: TenantLimit::new(MAX_PER_TENANT),
            readings: Mutex::default(),
            in_progress: Arc::default(),
        }
    }

    pub(crate) fn origin(&self, secret: &SecretName) -> Result<Origin, OpenSecretError> {
        origin(&self.directory, secret)
    }

    /// Returns a value from a read that started after this call. Reads of one secret are
    /// serialized, so a hung command does not block other secrets.
    pub(crate) async fn read(&self, secret: &SecretName) -> Result<Plaintext, OpenSecretError> {
        let (requested, reading) = (Instant::now(), self.reading(secret));
        let mut last = reading.lock().await;
        match &*last {
            Some((started, read)) if *started >= requested => read.clone(),
            Some(_) | None => last
                .insert((Instant::now(), self.read_now(secret).await))
                .1
                .clone(),
        }
    }

    fn reading(&self, secret: &SecretName) -> Arc<SharedRead> {
        let mut all = self.readings.lock();
        all.retain(|_, reading| reading.strong_count() > 0);
        let reading = all.get(secret).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(secret.clone(), Arc::downgrade(&reading));
        reading
    }

    async fn read_now(&self, secret: &SecretName) -> Result<Plaintext, OpenSecretError> {
        let reading = async {
            let _share = self
                .tenants
                .for_namespace(&secret.namespace)
                .acquire_owned()
                .await;
            let _permit = self.permits.acquire().await;
            match self.begin(secret).await? {
                Started::Value(value) => Ok(value),
                Started::Program(mut running) => value_of(output_of(&mut running).await),
            }
        };
        let late = |_| {
            OpenSecretError::Unavailable(format!(
                "reading its value timed out after {READ_TIMEOUT:?}"
            ))
        };
        timeout(READ_TIMEOUT, reading).await.map_err(late)?
    }

    /// Reads the file or starts the command. A hung file system call cannot be cancelled, so this
    /// uses a dedicated thread, at most one per secret.
    async fn begin(&self, secret: &SecretName) -> Result<Started, OpenSecretError> {
        let hangs = || {
            OpenSecretError::Unavailable(
                "an earlier read of its value is still in progress".to_owned(),
            )
        };
        let guard = InProgressGuard::set(&self.in_progress, secret).ok_or_else(hangs)?;
        let (directory, secret, runtime) =
            (self.directory.clone(), secret.clone(), Handle::current());
        let (sender, receiver) = oneshot::channel();
        let work = move || {
            let _within = runtime.enter();
            let started = origin(&directory, &secret).and_then(|origin| match origin {
                Origin::File(path) => value_of(content_of(&path)).map(Started::Value),
                Origin::Program(path) => start(&path, &secret)
                    .map(Started::Program)
                    .map_err(read_error),
            });
            // Release first, since the next read may start immediately.
            drop(guard);
            drop(sender.send(started));
        };
        let thread = std::thread::Builder::new().name("secret".to_owned());
        thread.spawn(work).map_err(read_error)?;
        receiver.await.map_err(read_error)?
    }
}

/// Does not follow symlinks, which could lead to a hung mount: the reconciler calls this too.
fn origin(directory: &Path, secret: &SecretName) -> Result<Origin, OpenSecretError> {
    let at = |ending: &str| {
        let path = directory.join(format!("{secret}.{ending}"));
        // A manually set name has not been validated.
        (is_valid_name(&secret.name) && path.symlink_metadata().is_ok()).then_some(path)
    };
    let file = at("value").map(Origin::File);
    let origin = file.or_else(|| at("command").map(Origin::Program));
    origin.ok_or_else(|| OpenSecretError::NotStored(secret.clone()))
}

fn read_error(error: impl std::fmt::Display) -> OpenSecretError {
    OpenSecretError::Unavailable(format!("its value cannot be read: {error}"))
}

fn value_of(read: io::Result<Vec<u8>>) -> Result<Plaintext, OpenSecretError> {
    let bytes = read.map_err(read_error)?;
    // An empty value usually means that it is being written or that its writer failed.
    if bytes.is_empty() {
        return Err(OpenSecretError::Unavailable(
            "its value is empty".to_owned(),
        ));
    }
    Ok(Plaintext::new(bytes)?)
}

fn content_of(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(MAX_VALUE + 2);
    File::open(file)?
        .take(MAX_READ_BYTES)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Starts a command. Its stderr is discarded, because it may contain secrets.
fn start(program: &Path, secret: &SecretName) -> io::Result<Box<KillOnDrop>> {
    let started = Command::new(program)
        .current_dir(program.parent().unwrap_or(program))
        .env_clear()
        .env("PATH", PATH)
        .env("KELSON_NAMESPACE", secret.namespace.as_str())
        .env("KELSON_SECRET", &secret.name)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn();
    Ok(Box::new(KillOnDrop(started?)))
}

async fn output_of(running: &mut KillOnDrop) -> io::Result<Vec<u8>> {
    let output = running.0.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let mut bytes = Vec::with_capacity(MAX_VALUE + 2);
    output.take(MAX_READ_BYTES).read_to_end(&mut bytes).await?;
    if bytes.len() > MAX_VALUE {
        return Ok(bytes);
    }
    match running.0.wait().await? {
        status if status.success() => Ok(bytes),
        status => Err(io::Error::other(format!(
            "its command failed with {status}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::os::unix::fs::symlink;

    use kelson_trust::SecretError;
    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;

    #[tokio::test]
    async fn names_cannot_escape_their_namespace_and_failing_or_endless_reads_are_errors() {
        let directory = tempfile::tempdir().unwrap();
        let (store, at) = (
            LocalSecrets::new(directory.path()),
            directory.path().join(SECRETS_DIRECTORY),
        );
        std::fs::create_dir_all(at.join("shop")).unwrap();
        std::fs::write(at.join("top.value"), "not of shop").unwrap();
        std::fs::write(at.join("shop/empty.value"), "").unwrap();
        symlink("/usr/bin/yes", at.join("shop/endless.command")).unwrap();
        symlink("/bin/false", at.join("shop/failing.command")).unwrap();
        let read = async |name: &str| {
            let (namespace, name) = ("shop".parse().unwrap(), name.to_owned());
            let secret = SecretName { namespace, name };
            store.read(&secret).await.unwrap_err()
        };
        assert!(matches!(
            read("../top").await,
            OpenSecretError::NotStored(_)
        ));
        assert_eq!(read("endless").await, SecretError::TooLarge.into());
        assert!(matches!(
            read("failing").await,
            OpenSecretError::Unavailable(_)
        ));
        assert_eq!(read("empty").await.to_string(), "its value is empty");
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_that_hangs_is_not_opened_again_meanwhile() {
        let directory = tempfile::tempdir().unwrap();
        let (store, at) = (
            LocalSecrets::new(directory.path()),
            directory.path().join(SECRETS_DIRECTORY),
        );
        std::fs::create_dir_all(at.join("shop")).unwrap();
        let pipe = at.join("shop/db.value");
        mknodat(CWD, &pipe, FileType::Fifo, Mode::RWXU, 0).unwrap();
        let (namespace, name) = ("shop".parse().unwrap(), "db".to_owned());
        let secret = SecretName { namespace, name };
        for words in ["timed out after", "an earlier read"] {
            let why = store.read(&secret).await.unwrap_err().to_string();
            assert!(why.contains(words), "{why}");
        }
        std::fs::write(pipe, "late").unwrap();
    }

    #[tokio::test]
    async fn stalled_reads_of_one_tenant_do_not_block_another() {
        let directory = tempfile::tempdir().unwrap();
        let (store, at) = (
            LocalSecrets::new(directory.path()),
            directory.path().join(SECRETS_DIRECTORY),
        );
        let secret = |namespace: &str| {
            std::fs::create_dir_all(at.join(namespace)).unwrap();
            let path = at.join(namespace).join("db.value");
            let (namespace, name) = (namespace.parse().unwrap(), "db".to_owned());
            (SecretName { namespace, name }, path)
        };
        let stalled: Vec<_> = (0..MAX_CONCURRENT)
            .map(|it| secret(&format!("shop/n{it}")))
            .collect();
        let mut reads = Vec::new();
        for (name, pipe) in &stalled {
            mknodat(CWD, pipe, FileType::Fifo, Mode::RWXU, 0).unwrap();
            let writer = File::options().read(true).write(true).open(pipe).unwrap();
            let mut read = Box::pin(tokio::task::unconstrained(store.read(name)));
            assert!(futures_util::FutureExt::now_or_never(&mut read).is_none());
            reads.push((read, writer));
        }
        let (other, file) = secret("bank");
        std::fs::write(file, "value").unwrap();
        assert_eq!(store.read(&other).await.unwrap().as_text(), Some("value"));
    }
}
