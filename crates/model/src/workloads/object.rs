//! Desired objects as the kernel stores them, with their keys, namespaces and status types.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{Digest, ParseIdError};
pub use crate::lifecycle::Lifecycle;
use crate::spec::Spec;

/// A namespace: a path of names, `shop/checkout`.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String")]
pub struct Namespace(Arc<str>);

/// Whether `name` is a valid name: `[a-z0-9-]`, 1 to 63 characters.
pub fn is_valid_name(name: &str) -> bool {
    (1..=63).contains(&name.len())
        && name
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

impl Namespace {
    /// Maximum nesting depth.
    pub const MAX_DEPTH: usize = 8;

    /// The namespace of objects that do not specify one.
    pub fn default_namespace() -> Self {
        Self("default".into())
    }

    /// A sentinel that sorts before every namespace and is not itself valid.
    pub fn lower_bound() -> Self {
        Self("".into())
    }

    /// This namespace and its ancestors, outermost first.
    pub fn ancestors(&self) -> impl Iterator<Item = &str> + '_ {
        let ends = self.0.match_indices('/').map(|(end, _)| end);
        let ends = ends.chain([self.0.len()]);
        ends.filter_map(|end| self.0.get(..end))
    }

    /// The parent namespace, or `None` at the top level.
    pub fn parent(&self) -> Option<Self> {
        let (parent, _) = self.0.rsplit_once('/')?;
        Some(Self(parent.into()))
    }

    /// The path as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether `self` is `other` or below it.
    pub fn is_within(&self, other: &Namespace) -> bool {
        self.0
            .strip_prefix(&*other.0)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

impl FromStr for Namespace {
    type Err = ParseIdError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts: Vec<&str> = text.split('/').collect();
        if parts.len() <= Self::MAX_DEPTH && parts.iter().all(|part| is_valid_name(part)) {
            Ok(Self(text.into()))
        } else {
            Err(ParseIdError {
                text: text.chars().take(80).collect(),
                wanted: "a namespace: names of [a-z0-9-] with / between them, such as shop/checkout",
            })
        }
    }
}

impl TryFrom<String> for Namespace {
    type Error = ParseIdError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl Borrow<str> for Namespace {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl From<Namespace> for String {
    fn from(namespace: Namespace) -> Self {
        namespace.as_str().to_owned()
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// An object's identity, unique within the cluster.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ObjectKey {
    /// `Service`, `Framework`, or a kind that a framework defines; upper camel case.
    pub kind: String,
    /// The namespace.
    pub namespace: Namespace,
    /// `[a-z0-9-]`, 1 to 63 characters.
    pub name: String,
}

impl ObjectKey {
    /// Creates a key.
    pub fn new(kind: &str, namespace: Namespace, name: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            namespace,
            name: name.to_owned(),
        }
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind, self.namespace, self.name)
    }
}

/// An object's source location in the commit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Origin {
    /// Relative to the repository's root.
    pub file: String,
    /// One-based.
    pub line: u32,
    /// One-based; present for a field, absent for an object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column: Option<u32>,
}

/// The policy for an object that is no longer in any manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PrunePolicy {
    /// Delete it.
    #[default]
    Auto,
    /// Delete it after a user confirms.
    Confirm,
    /// Keep it.
    Never,
}

/// The policy for manual changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum DriftPolicy {
    /// Revert the change.
    #[default]
    Enforce,
    /// Report the change and keep it.
    Report,
}

/// An object as a revision declares it, with defaults applied, canonical quantities and files
/// pinned by digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DesiredObject {
    /// Its identity.
    pub key: ObjectKey,
    /// `metadata.labels`.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// `metadata.lifecycle`.
    #[serde(default)]
    pub lifecycle: Lifecycle,
    /// The normalised specification, a JSON object.
    pub spec: Spec,
    /// Where its document begins.
    pub origin: Origin,
    /// The digest of the specification as written, before defaults, including the contents of
    /// referenced files; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written: Option<Digest>,
    /// The commits that changed it since it was last accepted, newest first. If any of them
    /// changed its release, only those. The reconciler sets them when it stages the object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commits: Vec<crate::release::CommitRef>,
}

impl DesiredObject {
    /// Maximum size of an object as JSON. It fits into one kernel log entry with a margin.
    pub const MAX_BYTES: usize = 160 << 10;

    /// Its size as JSON, in bytes. The specification is already JSON and is not parsed.
    pub fn size(&self) -> usize {
        let empty = Spec::default();
        let envelope = Self {
            spec: empty.clone(),
            ..self.clone()
        };
        let envelope = serde_json::to_vec(&envelope).map_or(usize::MAX, |json| json.len());
        envelope
            .saturating_sub(empty.text().len())
            .saturating_add(self.spec.text().len())
    }
}

/// An object's health, which is independent of [`Sync`].
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema,
)]
pub enum Health {
    /// In the desired state.
    Healthy,
    /// Converging on the desired state.
    Progressing,
    /// Not in the desired state, and not converging.
    Degraded,
    /// Suspended by a user.
    Suspended,
    /// Desired but absent.
    Missing,
    /// Not reported yet.
    #[default]
    Unknown,
}

/// Whether the accepted object matches git.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema,
)]
pub enum Sync {
    /// It matches.
    Synced,
    /// It differs.
    OutOfSync,
    /// Not compared yet.
    #[default]
    Unknown,
}

/// The state of a rollout.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum RolloutState {
    /// Tasks are being replaced or started.
    #[default]
    Progressing,
    /// All tasks run the newest generation.
    Complete,
    /// The newest generation was abandoned, and the previous one is running.
    RolledBack,
    /// The newest generation failed and awaits user action.
    Paused,
}

impl Health {
    /// The severity rank. The aggregate health of several objects is the most severe one.
    pub fn severity(self) -> u8 {
        match self {
            Self::Healthy => 0,
            Self::Suspended => 1,
            Self::Progressing => 2,
            Self::Unknown => 3,
            Self::Missing => 4,
            Self::Degraded => 5,
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl fmt::Display for Sync {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn object_size_equals_its_json_length() {
        let mut object = DesiredObject {
            key: ObjectKey::new("Service", Namespace::default_namespace(), "web"),
            labels: [("team".to_owned(), "\"é\"".to_owned())].into(),
            lifecycle: Lifecycle::default(),
            spec: serde_json::json!({"run": {"args": ["\n", 0.1, null]}}).into(),
            origin: Origin {
                file: "web.yaml".to_owned(),
                line: 1,
                column: None,
            },
            written: None,
            commits: Vec::new(),
        };
        for written in [None, Some(Digest::of(b"web"))] {
            object.written = written;
            assert_eq!(object.size(), serde_json::to_vec(&object).unwrap().len());
        }
    }
}
