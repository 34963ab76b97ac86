//! What the cluster remembers of backups. The store is the truth about which ones exist.

use imbl::OrdMap;
use kelson_model::backup_status::BackupStatus;
use kelson_model::id::Index;
use kelson_model::time::WallTime;

/// Identifies a series within its object: the volume's name, and its slot if each has a series.
pub type SeriesName = (String, Option<u32>);

/// The backups of one object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupRecord {
    /// Its series.
    pub series: OrdMap<SeriesName, BackupStatus>,
    /// The entry of a request that some series has not answered; 0 without one.
    pub requested: Index,
    /// The repository of a BackupStore or Cluster.
    pub repository: RepositoryStatus,
    /// Which repository that is.
    pub known: KnownRepository,
    /// The same as `requested`, for a restore test.
    pub test_requested: Index,
}

/// The repository that a BackupStore or Cluster last had a backup in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownRepository {
    /// The location of its store.
    pub location: String,
    /// restic's ID of it; empty from an acceptance until the next backup.
    pub id: String,
    /// The ID of the cluster that took that backup.
    pub cluster: String,
    /// The entry in which a user last accepted what the store holds; 0 without one.
    pub accepted: Index,
}

/// The status of a restic repository.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepositoryStatus {
    /// The location of the store to which the other fields apply.
    pub location: String,
    /// Whether a backup has succeeded there.
    pub is_used: bool,
    /// When it was last scrubbed, or first used.
    pub scrubbed: WallTime,
    /// The number of scrubs, which selects the data that the next one reads.
    pub scrubs: u32,
    /// Why it could not be opened, or retention failed.
    pub error: Option<String>,
    /// Why the last scrub failed.
    pub scrub_error: Option<String>,
    /// For the control plane: the newest secret key in its last backup.
    pub key: String,
    /// The IDs of the clusters that this one was restored from, oldest first.
    pub predecessors: Vec<String>,
}
