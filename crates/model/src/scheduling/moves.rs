//! Rebalancing proposals: tasks that would be better placed on another agent.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::object::ObjectKey;

/// A proposed move of one task, GET /v1/rebalance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Move {
    /// `tsk_7`.
    pub task: String,
    /// `web.2`.
    pub name: String,
    /// The object that it belongs to.
    pub workload: ObjectKey,
    /// Where it is: `agt_1`.
    pub from: String,
    /// Where it would be placed now.
    pub to: String,
    /// A machine-readable reason: `Constraints`, `Fuller`, `Zones`, `Emptied`.
    pub reason: String,
    /// A human-readable message.
    pub message: String,
}
