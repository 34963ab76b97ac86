//! The results that CLI commands print as JSON.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::object::ObjectKey;
use crate::reason::HoldReason;

/// `kelson set -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SetResult {
    /// The object.
    pub object: ObjectKey,
    /// Its generation after the last change.
    pub generation: Option<u64>,
    /// Each change, in the order of the command line.
    pub changes: Vec<SetChange>,
}

/// One manually changed field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SetChange {
    /// A JSON pointer, `/spec/instances`.
    pub path: String,
    /// The old value; null if it was unset.
    pub before: Value,
    /// The new value; null if it is unset.
    pub after: Value,
}

/// `kelson wait -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WaitResult {
    /// `healthy`, `synced`, `gone`.
    #[serde(rename = "for")]
    pub wanted: String,
    /// The revision that was waited for.
    pub revision: Option<String>,
    /// The log index at which the condition held.
    pub index: u64,
}

/// `kelson confirm -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfirmResult {
    /// The revision, as many digits of it as were given.
    pub revision: String,
    /// The released hold, if it was known beforehand.
    pub hold: Option<HoldReason>,
    /// The remaining holds.
    pub left: Vec<HoldReason>,
}

/// `kelson stop -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StopResult {
    /// `tsk_7`.
    pub task: String,
}

/// `kelson init -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InitResult {
    /// The repository root.
    pub repository: PathBuf,
    /// Whether the repository was created.
    pub created: bool,
    /// The files that were written.
    pub written: Vec<String>,
    /// The existing files that were left unchanged.
    pub left: Vec<String>,
    /// Whether they were committed.
    pub committed: bool,
}

/// `kelson version -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VersionInfo {
    /// `0.2.0`.
    pub version: String,
    /// The commit that the binary was built from, if it is known.
    #[serde(default)]
    pub commit: Option<String>,
}
