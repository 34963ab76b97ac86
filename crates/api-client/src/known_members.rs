//! What a client remembers about a cluster between commands: its members and recovery epoch.
//!
//! It is not in the credentials file, which may be read-only or shared.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use kelson_trust::{Addresses, Dialer};
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;
use tokio::time::timeout;

/// How long a check of the other members waits for one that does not respond.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_FILE_BYTES: u64 = 64 << 10;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    epoch: u64,
    members: Vec<String>,
}

impl Stored {
    /// A missing or damaged file is rebuilt from the next response.
    fn read(file: &Path) -> Self {
        let reader = File::open(file).map(|it| io::BufReader::new(it.take(MAX_FILE_BYTES)));
        reader
            .ok()
            .and_then(|it| serde_json::from_reader(it).ok())
            .unwrap_or_default()
    }
}

/// One cluster's cache file.
#[derive(Debug)]
pub(crate) struct KnownMembers {
    file: Option<PathBuf>,
    /// The addresses in the credentials, then the remembered ones.
    pub(crate) addresses: Addresses,
    is_checked: OnceCell<()>,
}

impl KnownMembers {
    /// Loads the file, and makes `dialer` reject members of earlier epochs.
    pub(crate) fn load(file: Option<PathBuf>, configured: Addresses, dialer: &Dialer) -> Self {
        let stored = file.as_deref().map(Stored::read).unwrap_or_default();
        dialer.raise_epoch(stored.epoch);
        let addresses = match Addresses::new(&stored.members) {
            Ok(members) => configured.and(&members),
            Err(_) => configured,
        };
        Self {
            file,
            addresses,
            is_checked: OnceCell::new(),
        }
    }

    /// Learns the epoch of every reachable member, once. Members that a recovery left behind may
    /// have a quorum of their own, and would accept a write.
    pub(crate) async fn check_epochs(&self, dialer: &Dialer) {
        let check = || async {
            let all = dialer.addresses().and(&self.addresses);
            if all.count() > 1 {
                let handshakes = all
                    .iter()
                    .map(|it| dialer.at(it.clone()))
                    .map(|it| async move { drop(it.connect().await) });
                drop(timeout(PROBE_TIMEOUT, join_all(handshakes)).await);
                self.record(dialer.epoch(), None);
            }
        };
        self.is_checked.get_or_init(check).await;
    }

    /// Stores an epoch and its comma-separated members. Commands work without a writable cache.
    pub(crate) fn record(&self, epoch: u64, members: Option<&str>) {
        if let Some(file) = &self.file {
            drop(update(file, epoch, members.and_then(|it| it.parse().ok())));
        }
    }
}

fn update(file: &Path, epoch: u64, members: Option<Addresses>) -> io::Result<()> {
    let changed = || {
        let old = Stored::read(file);
        let members = members
            .as_ref()
            .map(|all| all.iter().map(ToString::to_string).collect());
        let new = Stored {
            epoch,
            members: members.unwrap_or_else(|| old.members.clone()),
        };
        (epoch >= old.epoch && new != old).then_some(new)
    };
    let Some(directory) = file.parent().filter(|_| changed().is_some()) else {
        return Ok(());
    };
    fs::create_dir_all(directory)?;
    // A concurrent command must not lower the epoch.
    let lock = File::open(directory)?;
    lock.lock()?;
    changed().map_or(Ok(()), |new| {
        kelson_atomic_file::replace(
            file,
            &serde_json::to_vec(&new)?,
            kelson_atomic_file::Mode::Private,
        )
    })
}
