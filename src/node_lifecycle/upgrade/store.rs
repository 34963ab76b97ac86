//! Stores a node's Kelson binaries and upgrade state in its data directory.
//!
//! ```text
//! programs/programs.json    the installed binary, the current trial and the last failure
//! programs/4f1c…/kelson     a binary, by digest
//! ```

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use anyhow::Result;
use kelson_model::cluster::ReplacementOrder;
use kelson_model::id::{Digest, Digester};
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use serde::{Deserialize, Serialize};

use crate::files;

const RECORD: &str = "programs.json";
/// Maximum size of the record.
const MAX_RECORD_BYTES: u64 = 64 << 10;

/// A node's persistent upgrade state. The service manager may start a binary of any version, so
/// fields are only added and unknown ones are ignored.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct UpgradeRecord {
    /// The binary to run. If absent, the one that was started keeps running.
    pub(super) installed: Option<Digest>,
    pub(super) trial: Option<Trial>,
    /// The order that was rolled back, and why.
    pub(super) failed: Option<(ClusterTime, String)>,
    /// The failed binary, until the failure has been reported to the cluster.
    pub(super) untold: Option<Digest>,
}

impl UpgradeRecord {
    /// Why an order must be reported as failed. A rollback can happen after the cluster has
    /// finished with this node. The next order for that binary then fails, or the upgrade would
    /// repeat forever.
    pub(super) fn failure_of(&self, order: &ReplacementOrder) -> Option<String> {
        let (given, why) = self.failed.as_ref()?;
        let is_unreported = self.untold.as_ref() == Some(&order.program.name.digest);
        (*given == order.given || is_unreported).then(|| why.clone())
    }
}

/// A running binary that the cluster has not confirmed yet.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Trial {
    pub(super) digest: Digest,
    /// The timestamp that identifies the order.
    pub(super) given: ClusterTime,
    /// The timeout for the confirmation.
    pub(super) patience: Millis,
    /// The path of the previous binary.
    pub(super) former: PathBuf,
}

/// The directory of a node's binaries.
#[derive(Debug, Clone)]
pub(super) struct BinaryStore(PathBuf);

impl BinaryStore {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self(data_dir.join("programs"))
    }

    pub(super) fn file(&self, digest: &Digest) -> PathBuf {
        self.0.join(digest.hex()).join("kelson")
    }

    /// Whether a binary exists and matches its digest. Blocks.
    pub(super) fn contains(&self, digest: &Digest) -> bool {
        digest_of(&self.file(digest)).is_ok_and(|(found, _)| found == *digest)
    }

    /// Reads the record. An unreadable one counts as empty, so that the node still starts.
    pub(super) fn read(&self) -> UpgradeRecord {
        let path = self.0.join(RECORD);
        if !path.exists() {
            return UpgradeRecord::default();
        }
        let read = files::read_bounded(&path, MAX_RECORD_BYTES);
        let read = read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        read.unwrap_or_else(|error| {
            tracing::warn!(%error, file = %path.display(), "cannot determine the installed binary");
            UpgradeRecord::default()
        })
    }

    /// Forgets which one is installed.
    pub(super) fn clear(&self) -> Result<()> {
        match self.0.join(RECORD).exists() {
            true => self.write(&UpgradeRecord::default()),
            false => Ok(()),
        }
    }

    pub(super) fn write(&self, record: &UpgradeRecord) -> Result<()> {
        files::replace(&self.0.join(RECORD), &serde_json::to_vec(record)?)
    }

    /// Creates a binary's directory and deletes all others except the installed one's.
    pub(super) fn prepare_directory(&self, wanted: &Digest) -> Result<PathBuf> {
        let directory = self.0.join(wanted.hex());
        files::create_private_dir(&directory)?;
        let installed = self.read().installed.map(|it| self.0.join(it.hex()));
        for entry in fs::read_dir(&self.0)? {
            let path = entry?.path();
            if path.is_dir() && path != directory && Some(&path) != installed.as_ref() {
                fs::remove_dir_all(&path)?;
            }
        }
        Ok(directory)
    }
}

/// Computes a file's digest and size without loading it whole. Blocks.
///
/// # Errors
/// The file cannot be read.
pub(crate) fn digest_of(path: &Path) -> io::Result<(Digest, u64)> {
    let mut file = File::open(path)?;
    let (mut digester, mut buffer) = (Digester::default(), vec![0; 256 << 10]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok((digester.finish(), file.metadata()?.len())),
            count => digester.update(buffer.get(..count).unwrap_or_default()),
        }
    }
}
