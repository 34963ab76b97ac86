//! `metadata.lifecycle`: how an object is treated, alike for every kind.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::object::{DriftPolicy, Namespace, ObjectKey, PrunePolicy};
use crate::source::is_zero;
use crate::spec::Spec;

/// `metadata.lifecycle`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Lifecycle {
    /// What happens when no manifest wants the object any more.
    #[serde(default)]
    pub prune: PrunePolicy,
    /// What happens when the object is changed by hand.
    #[serde(default)]
    pub drift: DriftPolicy,
    /// Its changes are released once the objects of lower waves do well.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub wave: i32,
    /// Its changes are released once these do well.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<Dependency>,
    /// When it runs, where it is a hook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hook: Option<Hook>,
    /// Fields that git sets once, and somebody else from then on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignore: Vec<Ignored>,
    /// What it was called before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_from: Option<MovedFrom>,
}

/// The former name of an object; its kind is the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MovedFrom {
    /// Absent: the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Absent: the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Namespace>,
}

/// An object that another one waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Dependency {
    /// Its kind.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// Absent: that of the one which waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Namespace>,
    /// What is waited for.
    #[serde(default)]
    pub until: Condition,
}

impl Dependency {
    /// The object that `waiting` means by it.
    pub fn key(&self, waiting: &ObjectKey) -> ObjectKey {
        let namespace = self.namespace.as_ref().unwrap_or(&waiting.namespace);
        ObjectKey::new(&self.kind, namespace.clone(), &self.name)
    }
}

/// What is waited for of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Condition {
    /// That it is healthy with what git asks of it.
    #[default]
    Healthy,
    /// That the kernel has what git asks of it.
    Accepted,
}

/// When a hook runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Hook {
    /// Before the changes of a revision.
    Before,
    /// Once they do well.
    After,
    /// Once one of them has failed.
    OnFailure,
}

/// A field that is somebody else's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Ignored {
    /// A JSON pointer, `/spec/instances`.
    pub path: String,
    /// Who sets it; a `*` at the end stands for anything. What others set there is drift.
    pub owner: String,
}

impl Lifecycle {
    /// The object that the one with this key was, where that is another one.
    pub fn former(&self, key: &ObjectKey) -> Option<ObjectKey> {
        let MovedFrom { name, namespace } = self.moved_from.as_ref()?;
        let namespace = namespace.as_ref().unwrap_or(&key.namespace).clone();
        let former = ObjectKey::new(&key.kind, namespace, name.as_ref().unwrap_or(&key.name));
        (former != *key).then_some(former)
    }

    /// Whether `actor` owns what stands at a path.
    pub fn is_owned_by(&self, path: &str, actor: &str) -> bool {
        self.ignore.iter().any(|Ignored { path: own, owner }| {
            let is_owner = match owner.strip_suffix('*') {
                Some(first) => actor.starts_with(first),
                None => actor == owner,
            };
            is_owner && crate::drift::is_within(path, own)
        })
    }

    /// What is to be in force where git wants one specification and another was accepted: the
    /// first, with the ignored fields that both have as the second has them.
    pub fn keeping_ignored(&self, wanted: &Spec, accepted: &Spec) -> Spec {
        if self.ignore.is_empty() {
            return wanted.clone();
        }
        let mut spec = wanted.value();
        for ignored in &self.ignore {
            if let Some(pointer) = ignored.path.strip_prefix("/spec")
                && let Some(kept) = accepted.pointer(pointer)
                && let Some(place) = spec.pointer_mut(pointer)
            {
                *place = kept;
            }
        }
        spec.into()
    }
}
