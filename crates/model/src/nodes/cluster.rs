//! `kind: Cluster`, which selects the binaries of members and agents, and the messages of the
//! self-upgrade protocol.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{AgentId, Digest, MemberId};
use crate::principal::Principal;
use crate::quantity::Millis;
use crate::spec::Spec;
use crate::time::{ClusterTime, WallTime};

/// The kind that selects a cluster's binaries.
pub const CLUSTER: &str = "Cluster";
/// The attribute with an agent's binary digest, advertised if it has a pinned signer.
pub const BINARY_DIGEST_ATTRIBUTE: &str = "program.digest";
/// The attribute with the version of a newer binary on an agent's host, which does not run.
pub const NEWER_BINARY_ATTRIBUTE: &str = "program.newer";

/// The specification of a Cluster.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSpec {
    /// The binary of members.
    pub kernel: ProgramName,
    /// The binary of agents; by default the same.
    pub agents: Option<ProgramName>,
    /// The number of agents that are upgraded concurrently.
    pub agents_at_once: usize,
    /// How long a node may take to fetch its binary and restart with it.
    pub deadline: Millis,
    /// How long it must then stay healthy before its upgrade is complete.
    pub min_healthy_time: Millis,
    /// How long a rollback remains possible after all nodes are upgraded.
    pub soak: Millis,
}

impl ClusterSpec {
    /// Maximum number of agents that are upgraded concurrently.
    pub const MAX_AGENTS_AT_ONCE: usize = 100;

    /// Reads a normalized specification.
    ///
    /// # Errors
    /// The deserialization error.
    pub fn from_spec(spec: &Spec) -> Result<Self, String> {
        serde_json::from_str(spec.text()).map_err(|error| error.to_string())
    }
}

/// Identifies a Kelson binary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProgramName {
    /// The version that `kelson version` reports, without the commit.
    pub version: String,
    /// The sha256 of its file.
    pub digest: Digest,
}

impl fmt::Display for ProgramName {
    /// `0.2.0 (sha256:4f1c9a0b72de)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let short = self.digest.hex().get(..12).unwrap_or_default();
        write!(f, "{} (sha256:{short})", self.version)
    }
}

/// A signature that authorizes nodes to run a binary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SignedProgram {
    /// The binary.
    pub name: ProgramName,
    /// Its size in bytes.
    pub size: u64,
    /// When it was signed.
    #[serde(with = "crate::time::rfc3339")]
    #[schemars(with = "String")]
    pub signed_at: WallTime,
    /// The Ed25519 signature of the fields above, in hex.
    pub signature: String,
}

/// A binary stored on the members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Program {
    /// Its identity and signature.
    pub signed: SignedProgram,
    /// The blobs that make up its file, in order.
    pub parts: Vec<Digest>,
}

impl Program {
    /// The size of each part but the last.
    pub const PART_BYTES: u64 = 16 << 20;
    /// Maximum size of a binary.
    pub const MAX_BYTES: u64 = 512 << 20;
}

/// An upgrade operation, POST /v1/cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum ClusterChange {
    /// Registers a binary whose parts are already stored.
    Upload(Program),
    /// Continues an upgrade that is halted or waiting for workloads.
    Retry,
}

/// An upgrade operation with its caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterRequest {
    /// The caller.
    pub principal: Principal,
    /// The operation.
    pub change: ClusterChange,
}

/// A node whose binary can be upgraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpgradeNode {
    /// A member of the kernel.
    Member(MemberId),
    /// An agent.
    Agent(AgentId),
}

impl fmt::Display for UpgradeNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(id) => id.fmt(f),
            Self::Agent(id) => id.fmt(f),
        }
    }
}

/// A node's upgrade instructions, GET /v1/cluster/replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplacementAnswer {
    /// The binary that the cluster has recorded for it; absent if the node is not counted or has
    /// none.
    pub runs: Option<Digest>,
    /// Its upgrade order, if any.
    pub order: Option<ReplacementOrder>,
    /// Whether no Cluster names a binary, so that the node may run the newest that it has.
    #[serde(default)]
    pub is_unmanaged: bool,
}

/// Orders a node to run another binary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplacementOrder {
    /// When it was issued, which also identifies it.
    pub given: ClusterTime,
    /// The binary.
    pub program: SignedProgram,
    /// The cluster version that the binary must support; absent for an agent.
    pub cluster_version: Option<u32>,
    /// Whether it may switch now. Otherwise it only fetches and tests the binary, and reports that.
    pub may_go: bool,
    /// Whether the binary is no longer selected. A node that has not switched then abandons the
    /// order.
    #[serde(default)]
    pub is_withdrawn: bool,
    /// How long the cluster waits for it once it may switch.
    pub patience: Millis,
}

/// A node's upgrade report, POST /v1/cluster/replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum ProgramNews {
    /// A member has started with this binary, or installed it. An agent reports this when it
    /// attaches.
    Runs(Digest),
    /// This order's binary was fetched and tested.
    Prepared(ClusterTime),
    /// This order failed, with the reason. The node still runs its previous binary.
    Failed(ClusterTime, String),
}
