//! What verbs of the command line print as JSON when they are done.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::object::ObjectKey;
use crate::reason::HoldReason;

/// What was changed by hand, `kelson set -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SetAnswer {
    /// The object.
    pub object: ObjectKey,
    /// Its version after the last change.
    pub generation: Option<u64>,
    /// Each change, in the order of the command line.
    pub changes: Vec<SetChange>,
}

/// One field that was changed by hand.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SetChange {
    /// A JSON pointer, `/spec/instances`.
    pub path: String,
    /// What was there; null: nothing.
    pub before: Value,
    /// What is there; null: nothing.
    pub after: Value,
}

/// What was waited for and came, `kelson wait -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WaitAnswer {
    /// `healthy`, `synced`, `gone`.
    #[serde(rename = "for")]
    pub wanted: String,
    /// The revision that was waited for.
    pub revision: Option<String>,
    /// The state in which it was so.
    pub index: u64,
}

/// What was released, `kelson confirm -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfirmAnswer {
    /// The revision, as many digits of it as were given.
    pub revision: String,
    /// The hold that was released, where it was known before.
    pub hold: Option<HoldReason>,
    /// What still holds the revision.
    pub left: Vec<HoldReason>,
}

/// What was asked to end, `kelson stop -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StopAnswer {
    /// `tsk_7`.
    pub task: String,
}

/// What was made, `kelson init -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InitAnswer {
    /// Its top folder.
    pub repository: PathBuf,
    /// Whether there was none.
    pub created: bool,
    /// The files that were written.
    pub written: Vec<String>,
    /// The files that were there and are left as they are.
    pub left: Vec<String>,
    /// Whether they were committed.
    pub committed: bool,
}

/// `kelson version -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VersionAnswer {
    /// `0.1.0`.
    pub version: String,
}
