//! Views of sources and their repositories: commits, branches, diffs and plans.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use crate::id::Revision;
use crate::object::{ObjectKey, Origin};
use crate::preview::Preview;
use crate::report::SourceStatus;
use crate::source::{Fault, Held, Kept};

/// A source with its settings.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceView {
    /// Its sync status.
    pub status: SourceStatus,
    /// Absent for the `--repo` source, and if the caller cannot read the declaring object.
    pub settings: Option<SourceSettings>,
    /// The number of its objects in the requested namespace or the cluster.
    pub objects: usize,
    /// Since when the applied revision has been healthy, in RFC 3339.
    pub healthy_since: Option<String>,
    /// The namespace whose operators may roll it back; absent if that needs a cluster-wide role.
    pub operator_namespace: Option<String>,
    /// The revision that is promoted to it next if the preceding environment stays healthy.
    pub promotion: Option<NextPromotion>,
}

/// An automatic promotion that is expected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct NextPromotion {
    /// The revision.
    pub revision: Revision,
    /// When its soak is complete.
    #[serde(with = "crate::time::rfc3339")]
    #[schemars(with = "String")]
    pub due: crate::time::WallTime,
}

/// The settings of a Source or Environment, with references resolved to source names.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceSettings {
    /// The declaring object.
    pub object: ObjectKey,
    /// The repository URL of a Source.
    pub url: Option<String>,
    /// The manifest directory of a Source.
    pub path: Option<String>,
    /// The Overlay that it applies.
    pub overlay: Option<String>,
    /// The environment that it is promoted from.
    pub after: Option<String>,
    /// How long a revision must be healthy there.
    pub soak_ms: Option<u64>,
    /// Whether each plan needs approval.
    pub needs_approval: bool,
}

/// The revision that a rollback would pin, and its plan.
#[derive(Debug, Clone, Default, Serialize, serde::Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackTarget {
    /// Absent if the history has no revision before the last change.
    pub revision: Option<Revision>,
    /// The revision that made the last change.
    pub undoes: Option<Revision>,
    /// What would happen to objects.
    #[serde(default)]
    pub changes: Vec<crate::rollback::RollbackChange>,
    /// The number of further changes, which the history does not list.
    #[serde(default)]
    pub omitted: u64,
    /// Whether it may delete objects that the last change did not create.
    #[serde(default)]
    pub needs_confirmation: bool,
}

/// A commit. Its author and time are not verified.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Commit {
    /// Its hash.
    pub revision: Revision,
    /// The first line of its message, up to 200 characters.
    pub subject: String,
    /// The author's name.
    pub author: String,
    /// The commit time, in RFC 3339.
    pub at: String,
    /// Its first parent.
    pub parent: Option<Revision>,
}

/// A branch of a source's repository.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Branch {
    /// Its name, without `refs/heads/`.
    pub name: String,
    /// Its tip.
    pub revision: Revision,
}

/// How the rendered manifests of a source differ between two commits.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionDiff {
    /// The base commit; absent if `to` has no parent.
    pub from: Option<Commit>,
    /// The commit that is compared with it.
    pub to: Commit,
    /// The objects that differ.
    pub objects: Vec<ManifestChange>,
    /// The referenced files that differ.
    pub files: Vec<FileChange>,
    /// How many objects and files exceed the response limit.
    pub omitted: usize,
    /// Validation errors in `from`. Objects in invalid files are not compared.
    pub from_errors: Vec<Fault>,
    /// Validation errors in `to`.
    pub to_errors: Vec<Fault>,
}

/// One object at two commits, with its overlay applied and without defaults.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct ManifestChange {
    /// The object.
    pub object: ObjectKey,
    /// Where it is, or was, declared.
    pub origin: Origin,
    /// Absent if it was added.
    pub before: Option<Value>,
    /// Absent if it was removed.
    pub after: Option<Value>,
}

/// A file that a manifest references, at two commits.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct FileChange {
    /// Its path in the repository.
    pub path: String,
    /// Absent for secrets, and for binary and large files.
    pub text: Option<TextChange>,
}

/// Two versions of a text file. A missing version is empty.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct TextChange {
    /// The old content.
    pub before: String,
    /// The new content.
    pub after: String,
}

/// What applying a commit would change in the cluster.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionPlan {
    /// The planned source.
    pub source: String,
    /// The planned commit.
    pub commit: Commit,
    /// The source's applied revision when the plan was made.
    pub applied: Option<Revision>,
    /// The plan in one line.
    pub summary: String,
    /// Validation errors.
    pub errors: Vec<Fault>,
    /// Likely mistakes, and effects that the plan does not show.
    pub warnings: Vec<Fault>,
    /// What would block the commit.
    pub holds: Vec<Held>,
    /// The changes, in order.
    pub changes: Vec<PlannedChange>,
    /// Differences that would not be applied, or not yet.
    pub kept: Vec<Kept>,
    /// How many changes and kept objects exceed the response limit.
    pub omitted: usize,
    /// The tasks that would start and stop; absent if nothing changes or everything is blocked.
    pub preview: Option<Preview>,
    /// The agent ID of each task that would stop, by task ID.
    pub task_agents: BTreeMap<String, String>,
    /// The names of the agents on which tasks would start or stop, by ID.
    pub agent_names: BTreeMap<String, String>,
    /// The plans of the other environments and sources that the commit would change.
    pub environments: Vec<RevisionPlan>,
}

/// What a plan does to one object.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct PlannedChange {
    /// The object.
    pub object: ObjectKey,
    /// What happens to it.
    pub operation: PlannedOperation,
    /// Where it is, or was, declared.
    pub origin: Option<Origin>,
    /// The fields that change.
    pub fields: Vec<PlannedField>,
}

/// The kinds of planned changes.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PlannedOperation {
    /// The object is new.
    Create,
    /// The object changes, or runs as a hook.
    Update,
    /// The object is pruned.
    Delete,
    /// Another source takes the object over.
    Transfer,
}

/// One field of a planned change.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct PlannedField {
    /// Its path, such as `spec.ports[http].port`.
    pub path: String,
    /// The live value.
    pub before: Option<Value>,
    /// The planned value.
    pub after: Option<Value>,
    /// The contents, if both values are digests of text files.
    pub text: Option<TextChange>,
}
