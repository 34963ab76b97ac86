//! What `kelson snapshot` saves, and what it says of it.

use serde::{Deserialize, Serialize};

use crate::id::{Digest, Index, MemberId};
use crate::report::API_VERSION;
use crate::time::{WallTime, rfc3339};

/// What an archive says of itself first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ArchiveHead {
    /// The cluster that it is of.
    pub cluster: String,
    /// The member that made it.
    pub member: MemberId,
    /// The last entry that is in it.
    pub index: Index,
    /// When it was made; of a member that does not run, when its last entry was.
    #[serde(with = "rfc3339")]
    pub taken_at: WallTime,
    /// The version of kelson that made it.
    pub version: String,
    /// The version of the cluster.
    pub cluster_version: u32,
}

/// What an archive says of itself last.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ArchiveEnd {
    /// How many blobs are in it.
    pub blobs: u64,
    /// Those that the cluster had, and that could not be had.
    pub missing: Vec<Digest>,
}

/// What was saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveSaved {
    /// Always `kelson/v1`.
    pub api_version: String,
    /// Always `ArchiveSaved`.
    pub kind: String,
    /// What the archive says of itself.
    #[serde(flatten)]
    pub head: ArchiveHead,
    /// Files and components that the cluster had, and that could not be had.
    pub missing: Vec<Digest>,
    /// How many entries are in it of which the member that does not run did not know that others
    /// had them.
    pub unsure: u64,
}

impl ArchiveSaved {
    /// Says what was saved.
    pub fn new(head: ArchiveHead, missing: Vec<Digest>, unsure: u64) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "ArchiveSaved".to_owned(),
            head,
            missing,
            unsure,
        }
    }
}

/// What is in an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveReport {
    /// Always `kelson/v1`.
    pub api_version: String,
    /// Always `Archive`.
    pub kind: String,
    /// What it says of itself.
    #[serde(flatten)]
    pub head: ArchiveHead,
    /// Names the content of the state.
    pub hash: String,
    /// Objects.
    pub objects: u64,
    /// Tasks, ended ones included.
    pub tasks: u64,
    /// Agents.
    pub agents: u64,
    /// Sources.
    pub sources: u64,
    /// Files and components.
    pub blobs: u64,
    /// Those that the cluster had, and that are not in it.
    pub missing: Vec<Digest>,
    /// The length of the file.
    pub bytes: u64,
}

/// What a new cluster has begun with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveRestored {
    /// Always `kelson/v1`.
    pub api_version: String,
    /// Always `ArchiveRestored`.
    pub kind: String,
    /// The new cluster.
    pub cluster: String,
    /// What the archive says of itself, and of the cluster before.
    pub before: ArchiveHead,
    /// How many indexes, and ids of each kind, were passed over: the cluster before may have given
    /// them since.
    pub skipped: u64,
    /// Files and components that the cluster before had, and that are not there.
    pub missing: Vec<Digest>,
}
