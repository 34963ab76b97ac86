//! The audit, as people see it: what was changed, and what was refused.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::report::API_VERSION;

/// One change that somebody asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditRow {
    /// The entry of the log.
    pub index: u64,
    /// When, RFC 3339.
    pub at: String,
    /// Who: a person, a machine, the author of a commit.
    pub actor: String,
    /// By which way: `cli`, `api`, `git`, `token`.
    pub via: String,
    /// From which address; absent: from the machine of a member.
    pub from: Option<String>,
    /// The change, `setField`.
    pub what: String,
    /// What it was about.
    pub about: String,
    /// The code of the refusal; absent: it was done.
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
    /// Where to go on: everything up to this entry was told.
    pub index: u64,
    /// Whether some that were asked for are not kept any more.
    pub gap: bool,
    /// The changes.
    pub items: Vec<AuditRow>,
}

impl AuditList {
    /// Lists these.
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

/// Something that somebody was refused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefusedRow {
    /// When, RFC 3339.
    pub at: String,
    /// The member that refused.
    pub member: String,
    /// Who, as far as that is known.
    pub actor: Option<String>,
    /// From which address, as far as that is known.
    pub from: Option<String>,
    /// What was asked for: a path of the API, or a command.
    pub what: String,
    /// The code.
    pub code: String,
    /// Why.
    pub message: String,
}

/// What the members have refused, GET /v1/audit/refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefusedList {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `RefusedList`.
    pub kind: String,
    /// What was refused, oldest first.
    pub items: Vec<RefusedRow>,
    /// The members that have not answered: theirs are missing.
    pub silent: Vec<String>,
}

impl RefusedList {
    /// Lists these.
    pub fn new(items: Vec<RefusedRow>, silent: Vec<String>) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "RefusedList".to_owned(),
            items,
            silent,
        }
    }
}
