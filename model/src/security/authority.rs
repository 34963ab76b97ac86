//! The CAs of a cluster, as people see them and replace one by another.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::Digest;
use crate::principal::Principal;
use crate::report::API_VERSION;

/// Replaces the CA of a cluster, step by step, POST /v1/ca.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CaRequest {
    /// Who asks, where the connection does not say it.
    pub principal: Principal,
    /// The next step.
    pub change: CaChange,
}

/// A step from one CA to the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum CaChange {
    /// A new CA is made, and believed beside the one that certifies.
    Begin,
    /// The new one certifies, once all machines believe it.
    Certify {
        /// Agents that do not believe it yet are left behind.
        anyway: bool,
    },
    /// The old one is believed no more, once nobody needs it.
    Drop {
        /// Agents that still need it are left behind.
        anyway: bool,
    },
}

/// The CAs of a cluster, GET /v1/ca.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CaReport {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `AuthorityList`.
    pub kind: String,
    /// Those that are believed, the oldest first.
    pub items: Vec<CaView>,
    /// Machines that have not done what the last step asks of them: some of them.
    pub awaited: Vec<String>,
    /// How many there are.
    pub awaited_count: u64,
}

impl CaReport {
    /// Machines that are named, at most.
    pub const NAMED: usize = 100;

    /// Tells of these.
    pub fn new(items: Vec<CaView>, awaited: Vec<String>) -> Self {
        let awaited_count = u64::try_from(awaited.len()).unwrap_or(u64::MAX);
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "AuthorityList".to_owned(),
            items,
            awaited: awaited.into_iter().take(Self::NAMED).collect(),
            awaited_count,
        }
    }
}

/// A CA that a cluster believes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CaView {
    /// The digest of its certificate.
    pub fingerprint: Digest,
    /// Whether machines are certified by it.
    pub certifies: bool,
}
