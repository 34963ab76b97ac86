//! Drift: differences between the live state and git that no commit caused.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::declared::RESERVED_KINDS;
use crate::id::{Digest, Digester, TaskId};
use crate::object::{DriftPolicy, ObjectKey, Origin};
use crate::principal::Principal;
use crate::spec::Spec;
use crate::time::WallTime;

/// The layer in which drift was detected.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum Plane {
    /// A kernel object differs from git.
    Specification,
    /// A manual action changed the tasks.
    Placement,
    /// The state on the node differs: limits, processes, attributes.
    Agent,
}

/// How much a difference matters.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// A task was stopped, and its scheduler replaces it.
    Low,
    /// The scale or placement changed.
    #[default]
    Medium,
    /// The code that runs, or the permissions of git, changed.
    High,
}

/// The prefix of agent-reported paths that concern a task's program, such as `run/args`.
pub const PROGRAM_PREFIX: &str = "run/";

/// Whether the difference is still there.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum DriftState {
    /// Unresolved.
    Open,
    /// Resolved, and retained for a while.
    Healed,
}

/// The manual changes to an object since it was last accepted from git.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ManualChanges {
    /// The specification accepted from git, which differs from the active one.
    pub accepted: Spec,
    /// The fields that still differ, oldest change first; at most the newest
    /// [`ManualChanges::MAX_FIELDS`].
    pub fields: Vec<ManualField>,
}

/// A manually set field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ManualField {
    /// A JSON pointer, `/spec/instances`.
    pub path: String,
    /// Who set it.
    pub by: Principal,
    /// When it was set.
    pub at: WallTime,
}

impl ManualChanges {
    /// Maximum number of fields whose author is recorded.
    pub const MAX_FIELDS: usize = 100;

    /// The last principal to set the field at a pointer, one of its children or one of its parents.
    pub fn author_of(&self, pointer: &str) -> Option<&Principal> {
        let is_about = |field: &&ManualField| {
            is_within(&field.path, pointer) || is_within(pointer, &field.path)
        };
        self.fields
            .iter()
            .rev()
            .find(is_about)
            .map(|field| &field.by)
    }
}

/// An order-independent digest of manually changed objects, each at the generation of its last
/// change.
pub fn manual_changes_digest<'a>(
    changed: impl IntoIterator<Item = (&'a ObjectKey, u64)>,
) -> Digest {
    let mut digest = Digester::default();
    for (key, generation) in changed.into_iter().collect::<BTreeSet<_>>() {
        digest.update(format!("{key}@{generation}\n").as_bytes());
    }
    digest.finish()
}

/// Whether a JSON pointer equals `other` or points inside it.
pub fn is_within(pointer: &str, other: &str) -> bool {
    pointer
        .strip_prefix(other)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// One field that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FieldDrift {
    /// A JSON pointer into the object (`/spec/instances`), or a name on the agent
    /// (`cgroup/memory.limit_in_bytes`).
    pub path: String,
    /// `changed`, `added`, `removed`, `killed`.
    pub op: String,
    /// The value in git.
    pub desired: Value,
    /// The live value.
    pub live: Value,
    /// Who set it, if that differs from the item's author.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_by: Option<Principal>,
}

/// One item of the drift report. While open, it is identified by object, task, plane and paths; on
/// the specification plane the paths may change as long as one remains: see
/// [`DriftItem::is_same_as`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DriftItem {
    /// The object that differs.
    pub object: ObjectKey,
    /// The task that differs, on the planes placement and agent.
    pub task: Option<TaskId>,
    /// The layer in which it was detected.
    pub plane: Plane,
    /// Whether it is open or healed.
    pub state: DriftState,
    /// Whether it is reverted or only reported.
    pub policy: DriftPolicy,
    /// The location of the desired value in git.
    pub origin: Option<Origin>,
    /// What differs.
    pub fields: Vec<FieldDrift>,
    /// The author of the last change, or `unknown`.
    pub changed_by: Principal,
    /// When it was first seen.
    pub first_seen: WallTime,
    /// When it was resolved.
    pub healed_at: Option<WallTime>,
    /// How often it has occurred.
    pub count: u32,
}

impl DriftItem {
    /// How many healed items the kernel keeps.
    pub const MAX_HEALED: usize = 100;
    /// How many open items the kernel keeps.
    pub const MAX_OPEN: usize = 10_000;
    /// Maximum total JSON size of the open items outside the agent plane, since they are sent as
    /// one row.
    pub const MAX_OPEN_BYTES: usize = 2 << 20;

    /// Whether `other` is the same drift. On the specification plane one common field suffices, so
    /// repeated manual changes to an object form one item.
    pub fn is_same_as(&self, other: &DriftItem) -> bool {
        let is_about_the_same =
            self.object == other.object && self.task == other.task && self.plane == other.plane;
        let overlaps =
            || self.plane == Plane::Specification && self.paths().any(|path| other.has_path(path));
        is_about_the_same && (self.paths().eq(other.paths()) || overlaps())
    }

    /// Its severity.
    pub fn severity(&self) -> Severity {
        let is_run = |path: &str| {
            path.split('/')
                .any(|part| matches!(part, "run" | "command"))
        };
        let is_high = match self.plane {
            Plane::Placement => return Severity::Low,
            Plane::Agent => self.paths().any(|path| path.starts_with(PROGRAM_PREFIX)),
            Plane::Specification => {
                RESERVED_KINDS.contains(&&*self.object.kind) || self.paths().any(is_run)
            }
        };
        if is_high {
            Severity::High
        } else {
            Severity::Medium
        }
    }

    /// Whether each field that differs here does so in `other`.
    pub fn is_covered_by(&self, other: &DriftItem) -> bool {
        self.paths().all(|path| other.has_path(path))
    }

    fn has_path(&self, path: &str) -> bool {
        self.paths().any(|known| known == path)
    }

    fn paths(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().map(|field| field.path.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::Namespace;

    #[test]
    fn the_author_is_the_last_to_set_a_field_or_its_parent() {
        let set = |path: &str, by: &str| ManualField {
            path: path.to_owned(),
            by: Principal::new(by, "cli"),
            at: WallTime(1),
        };
        let by_hand = ManualChanges {
            accepted: Spec::default(),
            fields: vec![
                set("/spec/instances", "alice"),
                set("/spec/update", "bob"),
                set("/spec/update/maxSurge", "carol"),
            ],
        };
        let who = |path: &str| by_hand.author_of(path).map(|by| by.actor.as_str());
        assert_eq!(who("/spec/instances"), Some("alice"));
        assert_eq!(who("/spec/update/maxSurge"), Some("carol"));
        assert_eq!(who("/spec/update/maxUnavailable"), Some("bob"));
        assert_eq!(who("/spec/update"), Some("carol"));
        assert_eq!(who("/spec/inst"), None);
    }

    #[test]
    fn overlapping_fields_are_the_same_drift_only_on_the_specification_plane() {
        let item = |plane, paths: &[&str]| DriftItem {
            object: ObjectKey::new("Service", Namespace::default_namespace(), "web"),
            task: None,
            plane,
            state: DriftState::Open,
            policy: DriftPolicy::Report,
            origin: None,
            fields: paths
                .iter()
                .map(|path| FieldDrift {
                    path: (*path).to_owned(),
                    op: "changed".to_owned(),
                    desired: Value::Null,
                    live: Value::Null,
                    changed_by: None,
                })
                .collect(),
            changed_by: Principal::new("alice", "cli"),
            first_seen: WallTime(1),
            healed_at: None,
            count: 1,
        };
        let two = item(Plane::Specification, &["/spec/a", "/spec/b"]);
        assert!(two.is_same_as(&item(Plane::Specification, &["/spec/b", "/spec/c"])));
        assert!(!two.is_same_as(&item(Plane::Specification, &["/spec/c"])));
        assert!(!two.is_same_as(&item(Plane::Agent, &["/spec/a", "/spec/b"])));
        let agent = item(Plane::Agent, &["a", "b"]);
        assert!(agent.is_same_as(&agent));
        assert!(!agent.is_same_as(&item(Plane::Agent, &["a"])));
        assert!(item(Plane::Agent, &["a"]).is_covered_by(&agent));
        assert!(!agent.is_covered_by(&item(Plane::Agent, &["a"])));
    }
}
