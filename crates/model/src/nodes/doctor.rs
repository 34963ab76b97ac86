//! The report of `kelson doctor` on a data directory.

use serde::{Deserialize, Serialize};

use crate::id::Index;

/// What the data directory of a member holds, and what is wrong with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DoctorReport {
    /// Always `kelson/v1`.
    pub api_version: String,
    /// Always `DoctorReport`.
    pub kind: String,
    /// Whether a member can start on it with every entry that it acknowledged.
    pub healthy: bool,
    /// The cluster that it belongs to.
    pub cluster: String,
    /// The member's number.
    pub member: u64,
    /// The term of its last vote.
    pub term: u64,
    /// The log.
    pub log: LogFinding,
    /// Snapshots that can be used, the oldest first.
    pub snapshots: Vec<SnapshotFinding>,
    /// The state up to the last entry known to be committed.
    pub state: StateFinding,
    /// Blobs that are stored.
    pub blobs: u64,
    /// Harmless findings that are expected after a crash.
    pub notes: Vec<String>,
    /// Damage, missing data and inconsistencies.
    pub faults: Vec<String>,
}

/// A summary of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogFinding {
    /// The number of segment files.
    pub segments: u64,
    /// Its first entry.
    pub first: Option<Index>,
    /// The last entry, in log or snapshot.
    pub last: Option<Index>,
    /// The term of that entry. The log with the higher term is newer, regardless of length.
    pub last_term: Option<u64>,
    /// The last entry known to be committed.
    pub committed: Option<Index>,
}

/// A snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotFinding {
    /// Its last entry.
    pub index: Index,
    /// The size of its file.
    pub bytes: u64,
}

/// A summary of the state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StateFinding {
    /// The last applied entry.
    pub index: Index,
    /// Its hash, equal on every member at the same index.
    pub hash: String,
    /// Objects.
    pub objects: u64,
    /// Tasks, including terminated ones.
    pub tasks: u64,
    /// Agents.
    pub agents: u64,
    /// Sources.
    pub sources: u64,
}
