//! Discovers the cluster that a command connects to.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kelson_api_client::{Address, Client, DEFAULT_ADDRESS, Supervisor, parse_addresses};
use kelson_reconciler::source::{GitSource, open_repository};

use super::credentials_lookup::{cluster_cache, load, load_default};
use crate::dev_directory::{self, LiveDev, Ready};
use crate::exit::{Exit, Failure};
use crate::output::{eprint_line, sanitize};

/// How long to wait for a `dev` that is starting.
const DEV_START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a `dev` that was started concurrently may take to write `starting.json`.
const DEV_MARKER_GRACE: Duration = Duration::from_millis(500);
/// The polling interval for both waits.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Resolves the cluster's address, in this order: `--addr` or KELSON_ADDR; the named credentials;
/// the live `dev` in KELSON_DATA_DIR; the live `dev` whose repository contains the current
/// directory; the default credentials; [`DEFAULT_ADDRESS`]. Waits for a `dev` that is starting.
///
/// *Guarantees*: the default address is not used if its cluster tracks another repository than the
/// current one. With credentials, the connection always uses TLS.
///
/// # Errors
/// The address is invalid, the credentials are unusable, the `dev` is not ready in time, or the
/// cluster at [`DEFAULT_ADDRESS`] tracks another repository.
pub(crate) async fn resolve_address(
    given: Option<&str>,
    credentials: Option<&Path>,
) -> Result<Address, Failure> {
    let given = given.filter(|text| !text.is_empty());
    let cache = cluster_cache();
    let cache = cache.as_deref();
    if let Some(file) = credentials.filter(|file| !file.as_os_str().is_empty()) {
        let others = given.map(parse_addresses).transpose()?;
        return Ok(Address::following(&load(file)?, file, others, cache)?);
    }
    if let Some(text) = given {
        let addresses = parse_addresses(text)?;
        let own = load_default()?;
        return match own.filter(|own| own.apply_to(&addresses)) {
            Some(own) => Ok(Address::following(
                &own.credentials,
                &own.file,
                Some(addresses),
                cache,
            )?),
            None => Ok(text.parse()?),
        };
    }
    let address: Address = DEFAULT_ADDRESS.parse()?;
    let since = Instant::now();
    loop {
        if let Some(ready) = wait_until_ready(local_dev, DEV_START_TIMEOUT).await? {
            return dev_address(&ready);
        }
        if let Some(own) = load_default()? {
            return Ok(Address::following(
                &own.credentials,
                &own.file,
                None,
                cache,
            )?);
        }
        let Ok(here) = open_repository(Path::new("."), None) else {
            return Ok(address);
        };
        match ensure_same_repository(&address, &here).await {
            Ok(()) => return Ok(address),
            Err(failure) if since.elapsed() >= DEV_MARKER_GRACE => return Err(failure),
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Whether [`resolve_address`] selects a cluster that the user has configured, as opposed to a
/// local `dev` or the default address.
///
/// # Errors
/// The default credentials are unusable.
pub(crate) fn is_cluster_configured(
    given: Option<&str>,
    credentials: Option<&Path>,
) -> Result<bool, Failure> {
    Ok(given.is_some_and(|it| !it.is_empty())
        || credentials.is_some_and(|it| !it.as_os_str().is_empty())
        || (local_dev().is_none() && load_default()?.is_some()))
}

fn dev_address(ready: &Ready) -> Result<Address, Failure> {
    let address: Address = ready.address.parse()?;
    Ok(address.supervised_by(Arc::new(ready.clone())))
}

impl Supervisor for Ready {
    fn is_running(&self) -> bool {
        dev_directory::ready_in(&self.data_dir).is_some_and(|ready| ready.pid == self.pid)
    }

    fn on_wait(&self) {
        let pid = self.pid;
        eprint_line(&format!(
            "the `kelson dev` of this repository (process {pid}) is restarting its kernel"
        ));
    }
}

/// The live `dev` at `address`, if its repository contains the current directory.
pub(crate) fn local_dev_at(address: &Address) -> Option<Ready> {
    let here = std::env::current_dir().ok()?.canonicalize().ok()?;
    let is_it = |live: LiveDev| match live {
        LiveDev::Ready(ready) => {
            let its = ready.address.parse::<Address>().ok()?;
            let is_it =
                here.starts_with(&ready.repository) && its.authority() == address.authority();
            is_it.then_some(ready)
        }
        LiveDev::Starting(_) => None,
    };
    dev_from_environment()
        .and_then(is_it)
        .or_else(|| dev_containing(&here).and_then(is_it))
}

pub(crate) fn local_dev() -> Option<LiveDev> {
    dev_from_environment()
        .or_else(|| dev_containing(&std::env::current_dir().ok()?.canonicalize().ok()?))
}

/// The `dev` that KELSON_DATA_DIR names.
fn dev_from_environment() -> Option<LiveDev> {
    let directory =
        std::env::var_os("KELSON_DATA_DIR").filter(|directory| !directory.is_empty())?;
    dev_directory::live_in(directory.as_ref())
}

/// The `dev` whose repository contains a directory.
fn dev_containing(directory: &Path) -> Option<LiveDev> {
    dev_directory::find_live(&dev_directory::state_home().ok()?, directory)
}

/// Waits until the `dev` that `find` returns is ready; `None` if there is none.
async fn wait_until_ready(
    find: impl Fn() -> Option<LiveDev>,
    limit: Duration,
) -> Result<Option<Ready>, Failure> {
    let since = Instant::now();
    let mut has_reported = false;
    loop {
        let starting = match find() {
            None => return Ok(None),
            Some(LiveDev::Ready(ready)) => return Ok(Some(ready)),
            Some(LiveDev::Starting(starting)) => starting,
        };
        let who = format!(
            "the `kelson dev` of this repository (process {})",
            starting.pid
        );
        if since.elapsed() >= limit {
            let logs = starting.data_dir.join("logs");
            return Err(Failure::new(
                Exit::CannotConnect,
                format!("{who} is not ready after {} s", limit.as_secs()),
            )
            .with_hint(format!(
                "check its terminal, or its logs in {}",
                logs.display()
            )));
        }
        if !has_reported {
            has_reported = true;
            eprint_line(&format!("{who} is starting"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Rejects an implicitly selected cluster that tracks another repository than `here`.
async fn ensure_same_repository(address: &Address, here: &GitSource) -> Result<(), Failure> {
    let client = Client::new(address.clone()).map_err(|error| Failure::usage(error.to_string()))?;
    // Any other response is left for the command itself to report.
    let Some(tracked) = client.member_info().await?.and_then(|info| info.repository) else {
        return Ok(());
    };
    let is_this = open_repository(&tracked, None)
        .is_ok_and(|tracked| tracked.common_dir() == here.common_dir());
    if is_this {
        return Ok(());
    }
    Err(Failure::new(
        Exit::CannotConnect,
        format!(
            "`kelson dev` is not running for this repository, and the cluster at {address} tracks \
             another one, {}",
            sanitize(&tracked.display().to_string())
        ),
    )
    .with_hint(format!(
        "start `kelson dev` here, or pass --addr {} to use that cluster",
        address.authority()
    )))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::cell::Cell;
    use std::path::PathBuf;

    use super::*;
    use crate::dev_directory::Starting;
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    fn repository(path: &Path) -> GitSource {
        let made = std::process::Command::new("git")
            .args(["init", "-q", "-b", "main"])
            .arg(path)
            .status()
            .unwrap();
        assert!(made.success());
        open_repository(path, None).unwrap()
    }

    /// Runs the check against a kernel that tracks `tracked`.
    async fn check(tracked: Option<&Path>, here: &GitSource) -> Result<(), Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = Address::from(listener.local_addr().unwrap());
        let info = json!({"cluster": "cls", "version": "0.1.0", "index": 8, "term": 1,
            "stateHash": "ab", "member": 1, "dataDir": "/data", "repository": tracked})
        .to_string();
        let answer = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0_u8; 4096];
            assert!(stream.read(&mut request).await.unwrap() > 0);
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", info.len());
            stream
                .write_all(format!("{head}{info}").as_bytes())
                .await
                .unwrap();
        };
        tokio::join!(ensure_same_repository(&address, here), answer).0
    }

    #[tokio::test]
    async fn an_implicit_cluster_that_tracks_another_repository_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let (a, b) = (directory.path().join("a"), directory.path().join("b"));
        let (here, _other) = (repository(&a), repository(&b));
        assert_eq!(check(Some(&a), &here).await, Ok(()));
        assert_eq!(check(Some(&a.join(".git")), &here).await, Ok(()));
        assert_eq!(check(None, &here).await, Ok(()));
        let refused = check(Some(&b), &here).await.unwrap_err();
        assert_eq!(refused.exit, Exit::CannotConnect);
        assert!(
            refused.message.contains(&b.display().to_string()),
            "{refused}"
        );
        assert!(refused.hint.unwrap().contains("--addr 127.0.0.1:"));
        let gone = directory.path().join("gone");
        assert!(check(Some(&gone), &here).await.is_err());
    }

    #[tokio::test]
    async fn a_dev_that_is_starting_is_waited_for() {
        let starting = || {
            Some(LiveDev::Starting(Starting {
                pid: 7,
                data_dir: PathBuf::from("/data"),
                repository: PathBuf::from("/repository"),
            }))
        };
        let ready: Ready = serde_json::from_value(json!({"event": "ready", "address": "http://127.0.0.1:7460",
            "pid": 7, "dataDir": "/data", "repository": "/repository", "branch": "main", "agent": "agt_1", "version": "0.1.0"}))
        .unwrap();
        let looks = Cell::new(0);
        let find = || {
            looks.set(looks.get() + 1);
            if looks.get() == 1 {
                starting()
            } else {
                Some(LiveDev::Ready(ready.clone()))
            }
        };
        assert_eq!(
            wait_until_ready(find, DEV_START_TIMEOUT).await,
            Ok(Some(ready.clone()))
        );
        let refused = wait_until_ready(starting, Duration::ZERO)
            .await
            .unwrap_err();
        assert_eq!(refused.exit, Exit::CannotConnect);
        assert!(refused.message.contains("process 7"), "{refused}");
        assert_eq!(wait_until_ready(|| None, DEV_START_TIMEOUT).await, Ok(None));
    }

    #[tokio::test]
    async fn the_kernel_of_a_live_dev_is_awaited() {
        let directory = tempfile::tempdir().unwrap();
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let place = free.local_addr().unwrap();
        drop(free);
        let ready: Ready = serde_json::from_value(json!({"event": "ready", "address": format!("http://{place}"),
            "pid": std::process::id(), "dataDir": directory.path(), "repository": "/r", "branch": "main", "agent": "agt_1", "version": "0.1.0"}))
        .unwrap();
        let file = dev_directory::ready_file(directory.path());
        std::fs::write(&file, serde_json::to_vec(&ready).unwrap()).unwrap();
        let client = Client::new(dev_address(&ready).unwrap()).unwrap();
        // The first attempt precedes the listener.
        let restart = async { TcpListener::bind(place).await.unwrap().accept().await };
        let is_connected = tokio::select! {
            biased;
            _ = client.member_info() => false,
            accepted = restart => accepted.is_ok(),
        };
        assert!(is_connected);
        std::fs::remove_file(file).unwrap();
        let failure = Failure::from(client.member_info().await.unwrap_err());
        assert_eq!(failure.exit, Exit::CannotConnect);
    }

    #[tokio::test]
    async fn an_explicit_address_takes_precedence() {
        let given = resolve_address(Some("127.0.0.1:1"), None).await.unwrap();
        assert_eq!(given.authority(), "127.0.0.1:1");
    }
}
