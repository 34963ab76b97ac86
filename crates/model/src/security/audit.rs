//! The API's view of the audit log: changes and denied requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::report::API_VERSION;

/// One requested change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditRow {
    /// The log index.
    pub index: u64,
    /// When, RFC 3339.
    pub at: String,
    /// The user, node or commit author.
    pub actor: String,
    /// The channel: `cli`, `api`, `git`, `token`.
    pub via: String,
    /// The client's address; absent if it was on a member's host.
    pub from: Option<String>,
    /// The change, `setField`.
    pub what: String,
    /// The target of the change.
    pub about: String,
    /// The error code, if it was rejected.
    pub refused: Option<String>,
}

/// Changes in the order in which they were made, GET /v1/audit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditList {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `AuditList`.
    pub kind: String,
    /// The cursor to resume from: the list is complete up to this index.
    pub index: u64,
    /// Whether some requested records are no longer retained.
    pub gap: bool,
    /// The changes.
    pub items: Vec<AuditRow>,
}

impl AuditList {
    /// Creates the list.
    pub fn new(index: u64, gap: bool, items: Vec<AuditRow>) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "AuditList".to_owned(),
            index,
            gap,
            items,
        }
    }
}

/// A denied request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefusedRow {
    /// When, RFC 3339.
    pub at: String,
    /// The member that refused.
    pub member: String,
    /// The caller, if known.
    pub actor: Option<String>,
    /// The client's address, if known.
    pub from: Option<String>,
    /// The API path or command.
    pub what: String,
    /// The code.
    pub code: String,
    /// The reason.
    pub message: String,
}

/// The requests that members have denied, GET /v1/audit/refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefusedList {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `RefusedList`.
    pub kind: String,
    /// The denied requests, oldest first.
    pub items: Vec<RefusedRow>,
    /// The members that did not respond, whose records are missing.
    pub silent: Vec<String>,
}

impl RefusedList {
    /// Creates the list.
    pub fn new(items: Vec<RefusedRow>, silent: Vec<String>) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "RefusedList".to_owned(),
            items,
            silent,
        }
    }
}
