//! Framework specifications, component descriptions and resource limits.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::certification::CertificationRequirement;
use crate::id::Digest;
use crate::object::{Namespace, ObjectKey};
use crate::quantity::{Bytes, Millis};

/// The result of a scheduler component's `describe`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Description {
    /// The framework's name, `service`.
    pub name: String,
    /// The component's version, for display.
    pub version: String,
    /// The manifest kinds that it handles.
    #[serde(default)]
    pub kinds: Vec<KindDescription>,
    /// A JSON Schema for `spec.config`; absent if the component accepts no configuration.
    #[serde(default)]
    pub config_schema: Option<Value>,
}

/// The severity of a scheduler's log line.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum LogLevel {
    /// Debugging detail.
    Debug,
    /// Normal activity.
    Info,
    /// An unexpected condition.
    Warn,
    /// A failure.
    Error,
}

impl LogLevel {
    /// Converts a scheduler API level: 0 is debug, 1 is info, 2 is warn, and anything higher is
    /// error.
    pub fn from_number(number: u32) -> Self {
        match number {
            0 => Self::Debug,
            1 => Self::Info,
            2 => Self::Warn,
            _ => Self::Error,
        }
    }

    /// The display name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }
}

/// A seat's resource usage under the current leader, from `GET /v1/frameworks/usage`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SeatUsage {
    /// `service@shop`.
    pub seat: String,
    /// The number of turns, including aborted ones.
    pub turns: u64,
    /// The number of aborted turns.
    pub void: u64,
    /// The number of turns that required restoring an instance.
    pub restores: u64,
    /// The number of refusals delivered to the scheduler.
    pub refusals: u64,
    /// Total fuel used by completed turns.
    pub fuel: u64,
    /// Maximum fuel used by one completed turn.
    pub most_fuel: u64,
    /// Total duration of the turns, including restores, in microseconds.
    pub micros: u64,
    /// The instance's memory after the last turn, in bytes.
    pub memory: u64,
}

/// One kind of a framework.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KindDescription {
    /// Upper camel case, `Service`.
    pub kind: String,
    /// A JSON Schema (draft 2020-12) of `spec`. It may use `default`s and the custom formats that
    /// the reconciler supports, such as `cpus`.
    pub schema: Value,
    /// JSON pointers to the specification's task templates. A launch selects one by its index in
    /// this list, as expanded by [`crate::template::places`].
    pub templates: Vec<String>,
    /// A JSON pointer to the desired task count, for `status`; absent if unknown.
    #[serde(default)]
    pub count: Option<String>,
}

impl KindDescription {
    /// Whether `count` covers only the tasks of the first template, because all other templates are
    /// list items such as sidecars.
    pub fn counts_first_only(&self) -> bool {
        let is_listed = |pointer: &String| crate::template::list_pointer(pointer).is_some();
        let split = self.templates.split_first();
        self.count.is_some()
            && split.is_some_and(|(first, rest)| !is_listed(first) && rest.iter().all(is_listed))
    }

    /// Whether workloads run one task on every eligible agent (schema annotation
    /// `x-kelson-per-agent`).
    pub fn is_per_agent(&self) -> bool {
        self.schema.get("x-kelson-per-agent") == Some(&Value::Bool(true))
    }

    /// Whether the scheduler itself stops the tasks of a removed workload (schema annotation
    /// `x-kelson-ordered-removal`).
    pub fn has_ordered_removal(&self) -> bool {
        self.schema.get("x-kelson-ordered-removal") == Some(&Value::Bool(true))
    }
}

/// A component's resource limits, each per turn or per seat.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Limits {
    /// Linear memory of one instance.
    #[serde(default = "memory")]
    pub memory: Bytes,
    /// Operations of one turn.
    #[serde(default = "operations")]
    pub operations: u32,
    /// Bytes of state written in one turn.
    #[serde(default = "state_writes")]
    pub state_writes: Bytes,
    /// Bytes of state of one seat.
    #[serde(default = "state")]
    pub state: Bytes,
}

fn memory() -> Bytes {
    Bytes(64 << 20)
}
fn operations() -> u32 {
    10_000
}
fn state_writes() -> Bytes {
    Bytes(1 << 20)
}
fn state() -> Bytes {
    Bytes(64 << 20)
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            memory: memory(),
            operations: operations(),
            state_writes: state_writes(),
            state: state(),
        }
    }
}

/// The operator's caps on the limits of frameworks from git, per framework and in total. Built-in
/// frameworks are not counted.
///
/// The syntax is `memory=256Mi,operations=100000`; omitted limits keep their defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Ceiling {
    /// The highest limits that one framework may request.
    pub each: Limits,
    /// The maximum sum of all frameworks' memory limits.
    pub total_memory: Bytes,
    /// The maximum sum of all frameworks' state limits.
    pub total_state: Bytes,
}

impl Default for Ceiling {
    fn default() -> Self {
        Self {
            each: Limits {
                memory: Bytes(512 << 20),
                operations: 100_000,
                state_writes: Bytes(16 << 20),
                state: Bytes(512 << 20),
            },
            total_memory: Bytes(4 << 30),
            total_state: Bytes(4 << 30),
        }
    }
}

impl Ceiling {
    /// Describes the first limit in `requested` that exceeds the ceiling. `others` are the limits
    /// of the other frameworks from git.
    pub fn violation<'a>(
        &self,
        requested: &Limits,
        others: impl IntoIterator<Item = &'a Limits>,
    ) -> Option<String> {
        let max = &self.each;
        let (mut memory, mut state) = (requested.memory.0, requested.state.0);
        for other in others {
            memory = memory.saturating_add(other.memory.0);
            state = state.saturating_add(other.state.0);
        }
        let bytes = |name: &str, requested: Bytes, max: Bytes| {
            (requested > max)
                .then(|| format!("limits.{name} is {requested}; the operator allows {max}"))
        };
        let operations = (requested.operations > max.operations).then(|| {
            format!(
                "limits.operations is {}; the operator allows {}",
                requested.operations, max.operations
            )
        });
        let total = |name: &str, sum: u64, max: Bytes| {
            (sum > max.0).then(|| {
                format!(
                    "limits.{name} of all frameworks would be {}; the operator allows {max}",
                    Bytes(sum)
                )
            })
        };
        bytes("memory", requested.memory, max.memory)
            .or(operations)
            .or_else(|| bytes("stateWrites", requested.state_writes, max.state_writes))
            .or_else(|| bytes("state", requested.state, max.state))
            .or_else(|| total("memory", memory, self.total_memory))
            .or_else(|| total("state", state, self.total_state))
    }
}

impl fmt::Display for Ceiling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Limits {
            memory,
            operations,
            state_writes,
            state,
        } = &self.each;
        write!(
            f,
            "memory={memory},operations={operations},stateWrites={state_writes},state={state},totalMemory={},totalState={}",
            self.total_memory, self.total_state
        )
    }
}

/// An error parsing a [`Ceiling`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseCeilingError(String);

impl FromStr for Ceiling {
    type Err = ParseCeilingError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut ceiling = Self::default();
        for pair in text.split(',').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').ok_or_else(|| {
                ParseCeilingError(format!(
                    "'{pair}' is not a NAME=VALUE pair, such as memory=256Mi"
                ))
            })?;
            let bytes = || {
                let bytes: Result<Bytes, _> = value.parse();
                bytes.map_err(|error| ParseCeilingError(format!("{name}: {error}")))
            };
            match name {
                "memory" => ceiling.each.memory = bytes()?,
                "state" => ceiling.each.state = bytes()?,
                "stateWrites" => ceiling.each.state_writes = bytes()?,
                "operations" => {
                    ceiling.each.operations = value.parse().map_err(|_| {
                        ParseCeilingError(format!("operations: '{value}' is not a number"))
                    })?;
                }
                "totalMemory" => ceiling.total_memory = bytes()?,
                "totalState" => ceiling.total_state = bytes()?,
                _ => {
                    return Err(ParseCeilingError(format!(
                        "unknown limit '{name}'; expected memory, operations, stateWrites, \
                         state, totalMemory or totalState"
                    )));
                }
            }
        }
        Ok(ceiling)
    }
}

/// Whether a framework in namespace `own` serves `namespace`. It serves the namespaces it lists and
/// their descendants. An empty list means its own namespace, or all namespaces for a built-in
/// framework.
pub fn serves(
    own: &Namespace,
    named: &[Namespace],
    is_built_in: bool,
    namespace: &Namespace,
) -> bool {
    match named {
        [] => is_built_in || namespace.is_within(own),
        roots => roots.iter().any(|root| namespace.is_within(root)),
    }
}

/// The name and kinds that a framework holds exclusively.
#[derive(Debug, Clone, Copy)]
pub struct FrameworkClaim<'a> {
    /// The namespace of its object.
    pub namespace: &'a Namespace,
    /// The name of its object.
    pub name: &'a str,
    /// Whether it has an active component.
    pub is_active: bool,
    /// That component's description.
    pub description: Option<&'a Description>,
}

/// Reports another active framework that already has this name.
pub fn name_conflict<'a>(
    key: &ObjectKey,
    others: impl IntoIterator<Item = FrameworkClaim<'a>>,
) -> Option<String> {
    let mut others = others.into_iter();
    let other = others.find(|other| other.is_active && other.name == key.name)?;
    Some(format!(
        "its name conflicts with framework {}/{}; framework names are cluster-wide",
        other.namespace, other.name
    ))
}

/// Reports another framework that already defines one of these kinds.
pub fn kind_conflict<'a>(
    kinds: &[KindDescription],
    others: impl IntoIterator<Item = FrameworkClaim<'a>>,
) -> Option<String> {
    let others: Vec<FrameworkClaim<'_>> = others.into_iter().collect();
    kinds.iter().find_map(|kind| {
        let owner = others.iter().find(|other| {
            let has = other.description.map(|it| it.kinds.as_slice());
            has.unwrap_or_default()
                .iter()
                .any(|it| it.kind == kind.kind)
        })?;
        Some(format!(
            "kind {} is already defined by framework {}/{}",
            kind.kind, owner.namespace, owner.name
        ))
    })
}

/// Why a framework's latest specification is not active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FrameworkFailureCause {
    /// The component is invalid, violates the scheduler API, or fails to describe itself.
    #[default]
    BadComponent,
    /// Its description and configuration exceed the size stored per framework.
    TooLarge,
    /// It requests a kind, namespace or limits that are not allowed.
    NotAllowed,
    /// It would remove something that is still in use, and waits until it no longer is.
    Held,
    /// Its dry run failed or stops too many tasks, and the manifest does not confirm the change.
    Unconfirmed,
    /// It failed during probation and was rolled back to the previous component.
    WentBack,
    /// It lacks a certificate with the level and signers that its manifest requires.
    NotCertified,
    /// It is active and on probation, and a seat's turns are currently aborting.
    Failing,
}

impl FrameworkFailureCause {
    /// The machine-readable reason that `status` and `why` print.
    pub fn reason(self) -> &'static str {
        match self {
            Self::BadComponent => "BadComponent",
            Self::TooLarge => "TooLarge",
            Self::NotAllowed => "NotAllowed",
            Self::Held => "Held",
            Self::Unconfirmed => "Unconfirmed",
            Self::WentBack => "WentBack",
            Self::NotCertified => "NotCertified",
            Self::Failing => "Failing",
        }
    }

    /// Whether it can clear without a change to the framework.
    pub fn is_transient(self) -> bool {
        matches!(self, Self::Held | Self::Failing)
    }

    /// Whether it is [`FrameworkFailureCause::BadComponent`], which is omitted when serializing.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The specification of `kind: Framework`, normalised.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FrameworkSpec {
    /// The component's file in the same commit.
    pub component: ComponentRef,
    /// The sha256 of the component; filled in by the reconciler.
    #[serde(default)]
    pub digest: Option<Digest>,
    /// The namespaces it serves, including their descendants. Empty means its own.
    #[serde(default)]
    pub namespaces: Vec<Namespace>,
    /// Its resource limits.
    #[serde(default)]
    pub limits: Limits,
    /// Passed to the component as JSON.
    #[serde(default)]
    pub config: Value,
    /// The period in which a failing new component is rolled back. Defaults to [`Self::PROBATION`].
    #[serde(default)]
    pub probation: Option<Millis>,
    /// The digest of a component to activate regardless of its dry run's result.
    #[serde(default)]
    pub confirmed: Option<Digest>,
    /// The required certification level and signers.
    #[serde(default)]
    pub certified: Option<CertificationRequirement>,
}

impl FrameworkSpec {
    /// The default probation: ten minutes.
    pub const PROBATION: Millis = Millis(600_000);
}

/// The body of `POST /v1/frameworks/recording`, which starts or stops recording a seat's turns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RecordRequest {
    /// The framework's name.
    pub framework: String,
    /// The seat's namespace.
    pub namespace: Namespace,
    /// Whether to record. False also discards the existing recording.
    pub records: bool,
}

/// Where a component comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ComponentRef {
    /// A file of the same commit, relative to the repository's root; empty with a `url`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// An HTTP URL or `oci://REGISTRY/REPOSITORY`, which has the content of the Framework's digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The credentials for that registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull_secret: Option<crate::secret::SecretRef>,
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_ceiling_parses_from_pairs_and_reports_errors() {
        let ceiling: Ceiling = "memory=32Mi,operations=7,totalState=1Gi".parse().unwrap();
        assert_eq!(ceiling.each.memory, Bytes(32 << 20));
        assert_eq!(ceiling.each.operations, 7);
        assert_eq!(ceiling.total_state, Bytes(1 << 30));
        assert_eq!(ceiling.total_memory, Ceiling::default().total_memory);
        assert_eq!("".parse::<Ceiling>().unwrap(), Ceiling::default());
        assert_eq!(ceiling.to_string().parse::<Ceiling>().unwrap(), ceiling);
        for (text, as_str) in [
            ("memory", "NAME=VALUE"),
            ("memory=1G", "1Gi"),
            ("operations=many", "not a number"),
            ("birds=1", "unknown limit 'birds'"),
        ] {
            let error = text.parse::<Ceiling>().unwrap_err().to_string();
            assert!(error.contains(as_str), "{error}");
        }
    }

    #[test]
    fn a_ceiling_applies_per_framework_and_in_total() {
        let ceiling = Ceiling::default();
        let requested = Limits::default();
        assert_eq!(ceiling.violation(&requested, []), None);
        let large = Limits {
            memory: Bytes(1 << 30),
            ..Limits::default()
        };
        let violation = ceiling.violation(&large, []).unwrap();
        assert_eq!(violation, "limits.memory is 1Gi; the operator allows 512Mi");
        let others = vec![Limits::default(); 64];
        let violation = ceiling.violation(&requested, &others).unwrap();
        assert!(violation.contains("of all frameworks"), "{violation}");
        assert_eq!(ceiling.violation(&requested, others.iter().take(63)), None);
    }
}
