//! The API for listing and rotating a cluster's CAs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::Digest;
use crate::principal::Principal;
use crate::report::API_VERSION;

/// Performs one step of a CA rotation, POST /v1/ca.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CaRequest {
    /// The caller, if the connection does not identify it.
    pub principal: Principal,
    /// The next step.
    pub change: CaChange,
}

/// A step of a CA rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum CaChange {
    /// Creates a new CA, trusted alongside the issuing one.
    Begin,
    /// Makes the new CA the issuer, once all nodes trust it.
    Certify {
        /// Proceed without the agents that do not trust it yet.
        anyway: bool,
    },
    /// Stops trusting the old CA, once no node needs it.
    Drop {
        /// Proceed without the agents that still need it.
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
    /// The trusted CAs, oldest first.
    pub items: Vec<CaView>,
    /// The nodes that have not completed the last step; may be truncated.
    pub awaited: Vec<String>,
    /// The total number of such nodes.
    pub awaited_count: u64,
}

impl CaReport {
    /// Maximum number of nodes listed by name.
    pub const MAX_LISTED_NODES: usize = 100;

    /// Creates the report, truncating `awaited`.
    pub fn new(items: Vec<CaView>, awaited: Vec<String>) -> Self {
        let awaited_count = u64::try_from(awaited.len()).unwrap_or(u64::MAX);
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "AuthorityList".to_owned(),
            items,
            awaited: awaited.into_iter().take(Self::MAX_LISTED_NODES).collect(),
            awaited_count,
        }
    }
}

/// A trusted CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CaView {
    /// The digest of its certificate.
    pub fingerprint: Digest,
    /// Whether it issues node certificates.
    pub certifies: bool,
}
