//! The data model of destructive effects.

use std::collections::BTreeSet;

use kelson_model::object::ObjectKey;
use serde::{Deserialize, Serialize};

/// The ways in which a change is destructive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EffectKind {
    /// It deletes objects in a way that suggests a mistake.
    SuspiciousDeletion,
    /// It gives an immutable option of a package another value.
    ChangesImmutableOption,
    /// A volume is deleted, or no longer used.
    DetachesData,
    /// Retention keeps fewer backups.
    ExpiresBackups,
    /// Backups, a quota, a rule or an access control ends.
    RemovesProtection,
    /// A security rule forbids the tasks of a workload that is running.
    StopsRestarts,
    /// An autoscaled workload falls to its default count.
    ScalesDown,
    /// A base of an overlay is deployed as a plain manifest.
    DeploysBase,
    /// Another overlay or path changes an object of a promoted or pinned revision.
    SkipsPromotion,
}

/// A consequence of a revision that needs confirmation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Effect {
    /// What happens.
    pub kind: EffectKind,
    /// The object whose change causes it. Absent if the revision as a whole does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<ObjectKey>,
    /// A clause that names the affected objects.
    pub message: String,
    /// The current owner and the names of the volumes that are detached.
    #[serde(skip)]
    pub(super) volumes: Option<(ObjectKey, BTreeSet<String>)>,
}

impl Effect {
    /// An effect of the change of one object.
    pub fn new(kind: EffectKind, object: &ObjectKey, message: String) -> Self {
        Self {
            kind,
            object: Some(object.clone()),
            message,
            volumes: None,
        }
    }

    pub(crate) fn suspicious_deletion(message: String) -> Self {
        Self {
            kind: EffectKind::SuspiciousDeletion,
            object: None,
            message,
            volumes: None,
        }
    }
}

/// What a comparison with the manifests of earlier revisions adds to a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Baseline {
    /// The effects that the objects in the cluster do not reveal.
    pub effects: Vec<Effect>,
    /// The removed objects whose manifest had an explicit `prune: auto`.
    pub disposable: BTreeSet<ObjectKey>,
    /// The removed objects whose file or overlay is now empty, each with that file.
    pub emptied: Vec<(ObjectKey, String)>,
}
