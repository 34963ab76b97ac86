//! `metadata.lifecycle`: the prune, drift and ordering policies common to all kinds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::object::{DriftPolicy, Namespace, ObjectKey, PrunePolicy};
use crate::source::is_zero;
use crate::spec::Spec;

/// `metadata.lifecycle`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Lifecycle {
    /// The policy for when the object is no longer in any manifest.
    #[serde(default)]
    pub prune: PrunePolicy,
    /// The policy for manual changes.
    #[serde(default)]
    pub drift: DriftPolicy,
    /// Its changes are released once the objects of lower waves are healthy.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub wave: i32,
    /// Its changes are released once these dependencies are satisfied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<Dependency>,
    /// The phase in which it runs, if it is a hook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hook: Option<Hook>,
    /// Fields that git initializes and another actor manages afterwards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignore: Vec<Ignored>,
    /// Its previous name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_from: Option<MovedFrom>,
}

/// The former name of an object; its kind is the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MovedFrom {
    /// Defaults to the current name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Defaults to the current namespace.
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
    /// Defaults to the dependent object's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Namespace>,
    /// The condition to wait for.
    #[serde(default)]
    pub until: Condition,
}

impl Dependency {
    /// The key of the dependency, resolved relative to `dependent`.
    pub fn key(&self, dependent: &ObjectKey) -> ObjectKey {
        let namespace = self.namespace.as_ref().unwrap_or(&dependent.namespace);
        ObjectKey::new(&self.kind, namespace.clone(), &self.name)
    }
}

/// The condition that satisfies a dependency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Condition {
    /// The object is healthy with its desired specification.
    #[default]
    Healthy,
    /// The kernel has accepted the object's desired specification.
    Accepted,
}

/// When a hook runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Hook {
    /// Before the changes of a revision.
    Before,
    /// Once the changed objects are healthy.
    After,
    /// Once one of them has failed.
    OnFailure,
}

/// A field that is managed outside git.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Ignored {
    /// A JSON pointer, `/spec/instances`.
    pub path: String,
    /// The actor that manages it; a trailing `*` is a wildcard. Changes by other actors are drift.
    pub owner: String,
}

impl Lifecycle {
    /// The object's key before it was moved, if that differs from `key`.
    pub fn previous_key(&self, key: &ObjectKey) -> Option<ObjectKey> {
        let MovedFrom { name, namespace } = self.moved_from.as_ref()?;
        let namespace = namespace.as_ref().unwrap_or(&key.namespace).clone();
        let former = ObjectKey::new(&key.kind, namespace, name.as_ref().unwrap_or(&key.name));
        (former != *key).then_some(former)
    }

    /// Whether `actor` owns the field at `path`.
    pub fn is_owned_by(&self, path: &str, actor: &str) -> bool {
        self.ignore.iter().any(|Ignored { path: own, owner }| {
            let is_owner = match owner.strip_suffix('*') {
                Some(first) => actor.starts_with(first),
                None => actor == owner,
            };
            is_owner && crate::drift::is_within(path, own)
        })
    }

    /// Returns the specification to apply: `desired`, with the values from `accepted` for ignored
    /// fields that exist in both.
    pub fn preserve_ignored(&self, desired: &Spec, accepted: &Spec) -> Spec {
        if self.ignore.is_empty() {
            return desired.clone();
        }
        let mut spec = desired.value();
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
