//! The metadata of a cluster backup, and the reports of `kelson snapshot`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{Digest, Index, MemberId};
use crate::principal::Principal;
use crate::report::API_VERSION;
use crate::time::{WallTime, rfc3339};

/// The header of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupHeader {
    /// The cluster's ID.
    pub cluster: String,
    /// The member that created it.
    pub member: MemberId,
    /// The last log entry that it includes.
    pub index: Index,
    /// Its creation time or, for a stopped member, the time of its last entry.
    #[serde(with = "rfc3339")]
    pub taken_at: WallTime,
    /// The Kelson version that created it.
    pub version: String,
    /// The version of the cluster.
    pub cluster_version: u32,
}

/// The trailer of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupTrailer {
    /// How many blobs are in it.
    pub blobs: u64,
    /// The cluster's blobs that could not be fetched.
    pub missing: Vec<Digest>,
}

/// The result of `kelson snapshot save`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSaved {
    /// Always `kelson/v1`.
    pub api_version: String,
    /// Always `BackupSaved`.
    pub kind: String,
    /// The backup's header.
    #[serde(flatten)]
    pub head: BackupHeader,
    /// The cluster's files and components that could not be fetched.
    pub missing: Vec<Digest>,
    /// The number of included entries that a stopped member did not know to be committed.
    pub unsure: u64,
}

impl BackupSaved {
    /// Creates the result.
    pub fn new(head: BackupHeader, missing: Vec<Digest>, unsure: u64) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "ArchiveSaved".to_owned(),
            head,
            missing,
            unsure,
        }
    }
}

/// The result of `kelson snapshot inspect`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupReport {
    /// Always `kelson/v1`.
    pub api_version: String,
    /// Always `Archive`.
    pub kind: String,
    /// The backup's header.
    #[serde(flatten)]
    pub head: BackupHeader,
    /// The hash of the state.
    pub hash: String,
    /// Objects.
    pub objects: u64,
    /// Tasks, including terminated ones.
    pub tasks: u64,
    /// Agents.
    pub agents: u64,
    /// Sources.
    pub sources: u64,
    /// Files and components.
    pub blobs: u64,
    /// The cluster's blobs that the backup lacks.
    pub missing: Vec<Digest>,
    /// The length of the file.
    pub bytes: u64,
    /// Whether it includes the encrypted keys.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keys: bool,
}

/// The result of `kelson snapshot restore`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupRestored {
    /// Always `kelson/v1`.
    pub api_version: String,
    /// Always `BackupRestored`.
    pub kind: String,
    /// The new cluster.
    pub cluster: String,
    /// The backup's header, which describes the old cluster.
    pub before: BackupHeader,
    /// The number of log indexes, and IDs of each kind, that were skipped because the old cluster
    /// may have used them since.
    pub skipped: u64,
    /// The old cluster's files and components that are missing.
    pub missing: Vec<Digest>,
    /// With `--all-lost`: the token with which new agents join.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join_token: Option<String>,
}

/// A request for the keys that a backup can include, POST /v1/snapshot/keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupKeysRequest {
    /// The caller.
    pub principal: Principal,
    /// The age public key to encrypt them for.
    pub recipient: String,
}

/// The response of `/v1/snapshot/keys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupKeysAnswer {
    /// The secret keys and the CA key, as armored age ciphertext.
    pub file: String,
}
