//! Values that a member holds: `secrets/shop/db.value` in its data folder, or what the program
//! `secrets/shop/db.command` prints. Both are the operator's, and are read at each use.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use kelson_model::object::is_valid_name;
use kelson_model::secret::{FOLDER, MAX_VALUE, SecretName};
use kelson_trust::Plaintext;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::open::Unopened;

/// How long a program may take, and a file that is a pipe or on another machine.
const PATIENCE: Duration = Duration::from_secs(10);
/// Most values that are read at a time.
const AT_ONCE: usize = 32;
/// All of a program's environment, beside the secret's name.
const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// The values of one member.
#[derive(Debug)]
pub(crate) struct Held {
    folder: PathBuf,
    turns: Semaphore,
    /// Of each secret that somebody waits for.
    readings: Mutex<BTreeMap<SecretName, Weak<Reading>>>,
}

/// Held while a value is read; has when that began last, and what came of it.
type Reading = tokio::sync::Mutex<Option<(Instant, Result<Plaintext, Unopened>)>>;

/// Where one comes from.
pub(super) enum Origin {
    File(PathBuf),
    Program(PathBuf),
}

/// Kills a program and all that it has started, unless it has ended.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It has an id until it was waited for, and so long nobody else can have that.
        let id = self.0.id().and_then(|id| i32::try_from(id).ok());
        if let Some(group) = id.and_then(Pid::from_raw) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

impl Held {
    pub(crate) fn of(data_dir: &Path) -> Self {
        let folder = data_dir.join(FOLDER);
        Self {
            folder: std::path::absolute(&folder).unwrap_or(folder),
            turns: Semaphore::new(AT_ONCE),
            readings: Mutex::default(),
        }
    }

    pub(super) fn origin(&self, secret: &SecretName) -> Result<Origin, Unopened> {
        let at = |ending: &str| {
            let path = self.folder.join(format!("{secret}.{ending}"));
            // A name that was set by hand may be anything.
            (is_valid_name(&secret.name) && path.exists()).then_some(path)
        };
        let file = at("value").map(Origin::File);
        let origin = file.or_else(|| at("command").map(Origin::Program));
        origin.ok_or_else(|| Unopened::NotHeld(secret.clone()))
    }

    /// The value, by a reading that has begun after this call. One secret is read once at a time,
    /// so that a program that hangs keeps no other waiting.
    pub(super) async fn read(&self, secret: &SecretName) -> Result<Plaintext, Unopened> {
        let (asked, reading) = (Instant::now(), self.reading(secret));
        let mut last = reading.lock().await;
        match &*last {
            Some((begun, read)) if *begun >= asked => read.clone(),
            Some(_) | None => last
                .insert((Instant::now(), self.read_now(secret).await))
                .1
                .clone(),
        }
    }

    fn reading(&self, secret: &SecretName) -> Arc<Reading> {
        let mut all = self.readings.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, reading| reading.strong_count() > 0);
        let reading = all.get(secret).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(secret.clone(), Arc::downgrade(&reading));
        reading
    }

    async fn read_now(&self, secret: &SecretName) -> Result<Plaintext, Unopened> {
        let origin = self.origin(secret)?;
        let reading = async {
            let _turn = self.turns.acquire().await;
            match origin {
                Origin::File(path) => all_of(tokio::fs::File::open(path).await?).await,
                Origin::Program(path) => run(&path, secret).await,
            }
        };
        let late = |_| Unopened::Away(format!("its value has not come within {PATIENCE:?}"));
        let read = timeout(PATIENCE, reading).await.map_err(late)?;
        let unread = |error| Unopened::Away(format!("its value cannot be read: {error}"));
        Ok(Plaintext::new(read.map_err(unread)?)?)
    }
}

/// One byte more than a value may have, at the most.
async fn all_of(source: impl AsyncRead + Unpin) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(MAX_VALUE + 2);
    let mut bounded = source.take(MAX_VALUE as u64 + 1);
    bounded.read_to_end(&mut bytes).await?;
    Ok(bytes)
}

/// What a program complains of may hold secrets, and is not kept.
async fn run(program: &Path, secret: &SecretName) -> std::io::Result<Vec<u8>> {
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
    let mut running = Running(started?);
    let output = running.0.stdout.take();
    let bytes = all_of(output.ok_or(std::io::ErrorKind::BrokenPipe)?).await?;
    if bytes.len() > MAX_VALUE {
        return Ok(bytes);
    }
    match running.0.wait().await? {
        status if status.success() => Ok(bytes),
        status => Err(std::io::Error::other(format!(
            "its command has ended with {status}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::os::unix::fs::symlink;

    use kelson_trust::SecretError;

    use super::*;

    #[tokio::test]
    async fn no_name_leads_to_another_namespace_and_what_fails_or_never_ends_is_no_value() {
        let folder = tempfile::tempdir().unwrap();
        let (held, at) = (Held::of(folder.path()), folder.path().join(FOLDER));
        std::fs::create_dir_all(at.join("shop")).unwrap();
        std::fs::write(at.join("top.value"), "not of shop").unwrap();
        symlink("/usr/bin/yes", at.join("shop/endless.command")).unwrap();
        symlink("/bin/false", at.join("shop/failing.command")).unwrap();
        let read = async |name: &str| {
            let (namespace, name) = ("shop".parse().unwrap(), name.to_owned());
            let secret = SecretName { namespace, name };
            held.read(&secret).await.unwrap_err()
        };
        assert!(matches!(read("../top").await, Unopened::NotHeld(_)));
        assert_eq!(read("endless").await, SecretError::TooLarge.into());
        assert!(matches!(read("failing").await, Unopened::Away(_)));
    }
}
