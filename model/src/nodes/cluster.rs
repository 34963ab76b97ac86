//! `kind: Cluster`: which program members and agents run; and what a machine and its kernel say to
//! each other while one program takes the place of another.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{AgentId, Digest, MemberId};
use crate::principal::Principal;
use crate::quantity::Millis;
use crate::spec::Spec;
use crate::time::{ClusterTime, WallTime};

/// The kind that names the programs of a cluster.
pub const CLUSTER: &str = "Cluster";
/// The attribute by which an agent that has a signer pinned says the digest of its program.
pub const PROGRAM: &str = "program.digest";

/// The specification of a Cluster.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSpec {
    /// What members run.
    pub kernel: ProgramName,
    /// What agents run; absent: the same.
    pub agents: Option<ProgramName>,
    /// How many agents are replaced at a time.
    pub agents_at_once: usize,
    /// How long a machine may take to fetch its program, and to come back with it.
    pub deadline: Millis,
    /// How long it has to stay before its turn is over.
    pub min_healthy_time: Millis,
    /// How long the way back stays open once all are replaced.
    pub soak: Millis,
}

impl ClusterSpec {
    /// Most agents that are replaced at a time.
    pub const MOST_AT_ONCE: usize = 100;

    /// Reads a normalised specification.
    ///
    /// # Errors
    /// What is wrong with it, in words.
    pub fn from_spec(spec: &Spec) -> Result<Self, String> {
        serde_json::from_str(spec.text()).map_err(|error| error.to_string())
    }
}

/// Names a program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProgramName {
    /// What `kelson version` says.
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

/// A signer's word that machines may run a program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SignedProgram {
    /// Which.
    pub name: ProgramName,
    /// Its bytes.
    pub size: u64,
    /// When it was signed.
    #[serde(with = "crate::time::rfc3339")]
    #[schemars(with = "String")]
    pub signed_at: WallTime,
    /// Ed25519 of the above, in hex digits.
    pub signature: String,
}

/// A program that the members hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Program {
    /// What it is.
    pub signed: SignedProgram,
    /// The blobs that are its file, one after the other.
    pub parts: Vec<Digest>,
}

impl Program {
    /// The bytes of each part but the last.
    pub const PART_BYTES: u64 = 16 << 20;
    /// Most bytes of a program.
    pub const MOST_BYTES: u64 = 512 << 20;
}

/// What people may ask of upgrades, POST /v1/cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum ClusterChange {
    /// Keeps a program whose parts are stored.
    Upload(Program),
    /// Lets an upgrade go on that is halted, or waits for workloads.
    Retry,
}

/// Such a change, with who asks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterRequest {
    /// Who asks.
    pub principal: Principal,
    /// What is asked.
    pub change: ClusterChange,
}

/// A process whose program can be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Machine {
    /// A member of the kernel.
    Member(MemberId),
    /// An agent.
    Agent(AgentId),
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(id) => id.fmt(f),
            Self::Agent(id) => id.fmt(f),
        }
    }
}

/// What a machine is to know, GET /v1/cluster/replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplacementAnswer {
    /// The program with which the cluster counts on it; absent: it does not, or with none.
    pub runs: Option<Digest>,
    /// What it is to do; absent: nothing.
    pub order: Option<ReplacementOrder>,
}

/// Tells a machine to run another program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplacementOrder {
    /// When it was given, which names it.
    pub given: ClusterTime,
    /// The program.
    pub program: SignedProgram,
    /// Which version of the cluster that has to work with; absent for an agent.
    pub cluster_version: Option<u32>,
    /// Whether it may go over now; else it fetches and tries the program, and says so.
    pub may_go: bool,
    /// Whether its program is named no more: a machine that has not gone over gives it back.
    #[serde(default)]
    pub is_withdrawn: bool,
    /// How long the cluster waits for it, where it may go.
    pub patience: Millis,
}

/// What a machine says, POST /v1/cluster/replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum ProgramNews {
    /// A member has started with this program, or installed it. An agent says it when it attaches.
    Runs(Digest),
    /// The program of this order is there, and was tried.
    Prepared(ClusterTime),
    /// This order cannot be carried out, and why; it runs what it ran before.
    Failed(ClusterTime, String),
}
