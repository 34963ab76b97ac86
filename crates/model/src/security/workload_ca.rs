//! The API for showing and rotating the CA that issues the certificates of tasks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::Digest;
use crate::principal::Principal;
use crate::time::WallTime;

/// Starts a rotation, POST /v1/workload-ca.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WorkloadCaRotation {
    /// The caller, if the connection does not identify it.
    pub principal: Principal,
    /// The time that servers get to load their files before the next phase.
    pub overlap_ms: u64,
}

/// The workload CAs of a cluster, GET /v1/workload-ca.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadCaReport {
    /// Always `kelson/v1`.
    pub api_version: String,
    /// Always `WorkloadCaList`.
    pub kind: String,
    /// The trusted CAs, the issuing one first. Empty until a task asks for a certificate.
    pub items: Vec<WorkloadCaView>,
    /// The agents whose tasks may lack the current files; may be truncated.
    pub awaited: Vec<String>,
    /// The total number of such agents.
    pub awaited_count: u64,
}

/// A trusted workload CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadCaView {
    /// Its part in a rotation.
    pub role: WorkloadCaRole,
    /// The digest of its certificate.
    pub fingerprint: Digest,
    /// The end of its validity.
    pub expires_at: WallTime,
    /// Its certificate, as PEM.
    pub certificate: String,
}

/// Why a workload CA is trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum WorkloadCaRole {
    /// It signs new certificates.
    Issuing,
    /// It starts to issue once all tasks trust it.
    Next,
    /// It is dropped once no task has a certificate from it.
    Previous,
}
