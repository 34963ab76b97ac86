//! The dependency graph around an object, GET /v1/object/dependencies.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::object::ObjectKey;
use crate::report::ObjectStatus;

/// An object with its transitive dependencies and dependents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DependencyGraph {
    /// The objects, ordered by key.
    pub nodes: Vec<DependencyNode>,
    /// The dependencies among `nodes`.
    pub edges: Vec<DependencyEdge>,
    /// Whether more distant objects were omitted.
    pub truncated: bool,
}

/// An object in a dependency graph.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DependencyNode {
    /// Its key.
    pub object: ObjectKey,
    /// Absent if the object does not exist or is in another namespace.
    pub status: Option<ObjectStatus>,
}

/// The requirement that `to` waits for `from`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DependencyEdge {
    /// The dependency.
    pub from: ObjectKey,
    /// The dependent.
    pub to: ObjectKey,
    /// The required result of a run, from a job's `after`; absent for `lifecycle.dependsOn`.
    pub when: Option<String>,
}
