//! Rollbacks of one workload or a whole source, and their plans.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::history::Operation;
use crate::object::ObjectKey;
use crate::principal::Principal;
use crate::release::ReleaseView;
use crate::source::is_zero;
use crate::time::{WallTime, rfc3339};
use crate::workload_record::WorkloadRevision;

/// Returns a workload to a retained release, until git has a new one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UndoRollout {
    /// The workload.
    pub object: ObjectKey,
    /// Its generation when the plan was made. Unless `release` is set, the request is rejected if
    /// it has changed.
    pub generation: u64,
    /// The release that ran when the plan was made. The request is rejected if another runs.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub release: u64,
    /// The release to restore, or any of its generations.
    pub to: u64,
    /// Whether to restore it even if it was rolled back.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub anyway: bool,
    /// The reason to record.
    #[serde(default)]
    pub reason: String,
}

/// The rollback of one workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RollbackStatus {
    /// The restored release.
    pub restores: u64,
    /// The user, or the kernel after an automatic rollback.
    pub by: Principal,
    /// When it was requested.
    #[serde(with = "rfc3339")]
    #[schemars(with = "String")]
    pub at: WallTime,
    /// The recorded reason.
    pub reason: String,
}

impl RollbackStatus {
    /// Whether the workload's scheduler has rolled it back.
    pub fn is_automatic(&self) -> bool {
        self.by == Principal::kernel()
    }
}

impl fmt::Display for RollbackStatus {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "rolled back to release {} ", self.restores)?;
        match self.is_automatic() {
            true => write!(out, "automatically")?,
            false => write!(out, "by {}", self.by)?,
        }
        match self.reason.as_str() {
            "" => Ok(()),
            reason => write!(out, ": {reason}"),
        }
    }
}

/// What an undo would do, GET /v1/plan/undo.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UndoPlan {
    /// The workload.
    pub object: ObjectKey,
    /// Its current generation.
    pub generation: u64,
    /// The release that runs.
    #[serde(default)]
    pub release: u64,
    /// The generation that would be restored.
    pub target: WorkloadRevision,
    /// Its release. If that was rolled back, the request needs `anyway`.
    #[serde(default)]
    pub restores: Option<ReleaseView>,
    /// The fields that would change.
    pub fields: Vec<RestoredField>,
    /// The number of live tasks that run another template than the target.
    pub replaced_tasks: usize,
}

/// A field that a rollback changes. Both values are absent if the old one is no longer retained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoredField {
    /// A JSON pointer, such as `/spec/run/image`.
    pub path: String,
    /// The live value.
    pub before: Option<Value>,
    /// The restored value.
    pub after: Option<Value>,
}

/// What the rollback of a source does to one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackChange {
    /// The object.
    pub object: ObjectKey,
    /// `created`, `changed` or `removed`.
    pub operation: Operation,
    /// The fields that change.
    pub fields: Vec<RestoredField>,
    /// Whether it deletes an object that the undone change did not create.
    pub needs_confirmation: bool,
}
