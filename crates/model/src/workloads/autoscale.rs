//! Autoscaling: the policy in `spec.autoscale`, and the count that the autoscaler chooses under it.
//!
//! The count is not part of the specification, so changing it creates no generation and no drift.
//! Metric values and targets are integers, in thousandths of the metric's unit.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::framework::KindDescription;
use crate::quantity::Millis;
use crate::resources::Amount;
use crate::time::{WallTime, rfc3339};

/// The JSON pointer of the policy in a specification.
pub const POINTER: &str = "/autoscale";
/// The schema annotation with which a kind opts in.
pub const KEYWORD: &str = "x-kelson-autoscale";

/// Whether a kind's schema opts in. A field of its own named `autoscale` takes precedence.
pub fn is_enabled(schema: &Value) -> bool {
    schema.get(KEYWORD) == Some(&Value::Bool(true))
        && schema.pointer("/properties/autoscale").is_none()
}

impl KindDescription {
    /// The JSON pointer of the count that the autoscaler sets, if the kind supports autoscaling.
    pub fn autoscaled_count(&self) -> Option<&str> {
        self.count.as_deref().filter(|_| is_enabled(&self.schema))
    }
}

/// A valid `spec.autoscale`: `min <= max`, and at least one metric has a positive target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Autoscale {
    /// The lowest count.
    pub min: u32,
    /// The highest count.
    pub max: u32,
    /// The target CPU usage of a task, in percent of its request.
    pub cpu: Option<u32>,
    /// The target of requests or connections in flight per task, in thousandths.
    pub concurrency: Option<u64>,
    /// The target of requests per second per task, in thousandths.
    pub requests_per_second: Option<u64>,
    /// An external metric.
    pub query: Option<ScaleQuery>,
    /// How long the load must stay low before the count drops; `None` for the default.
    pub scale_down_after: Option<Millis>,
}

/// A Prometheus query whose value is divided among the tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScaleQuery {
    /// The name of a server in the cluster configuration.
    pub server: String,
    /// The query.
    pub expr: String,
    /// The target per task, in thousandths.
    pub target: u64,
}

/// An invalid policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("spec.autoscale{}: {message}", .field.replace('/', "."))]
pub struct AutoscaleError {
    /// A JSON pointer below `autoscale`.
    pub field: &'static str,
    /// The problem and its fix.
    pub message: String,
}

fn invalid(field: &'static str, message: impl Into<String>) -> AutoscaleError {
    let message = message.into();
    AutoscaleError { field, message }
}

/// A field's parser, and a description of what it accepts.
type Parser<T> = (fn(&Value) -> Option<T>, &'static str);

const COUNT: Parser<u32> = (
    |it| {
        u32::try_from(it.as_u64()?)
            .ok()
            .filter(|it| *it <= Autoscale::MAX_COUNT)
    },
    "a whole number of at most 20000",
);
const PERCENT: Parser<u32> = (
    |it| {
        it.as_str()?
            .strip_suffix('%')?
            .parse()
            .ok()
            .filter(|it| *it > 0)
    },
    "a percentage, such as 70%",
);
const TARGET: Parser<u64> = (thousandths, "a number of at least 0.001");
const DURATION: Parser<Millis> = (
    |it| it.as_str()?.parse().ok().filter(|it| *it >= Millis(1000)),
    "a duration of at least 1s",
);
const STRING: Parser<String> = (
    |it| {
        it.as_str()
            .filter(|it| !it.trim().is_empty())
            .map(str::to_owned)
    },
    "a string that is not empty",
);

/// Reads a positive number without floating point, ignoring decimals after the third.
fn thousandths(value: &Value) -> Option<u64> {
    let text = Some(value.as_number()?.to_string()).filter(|it| !it.contains('e'))?;
    let (whole, decimals) = text.split_once('.').unwrap_or((&text, ""));
    format!("{whole}{decimals:0<3.3}")
        .parse()
        .ok()
        .filter(|it| *it > 0)
}

fn optional<T>(
    policy: &Value,
    field: &'static str,
    (parse, expected): Parser<T>,
) -> Result<Option<T>, AutoscaleError> {
    let parsed = |it| parse(it).ok_or_else(|| invalid(field, format!("must be {expected}")));
    policy.pointer(field).map(parsed).transpose()
}

fn required<T>(
    policy: &Value,
    field: &'static str,
    parser: Parser<T>,
) -> Result<T, AutoscaleError> {
    optional(policy, field, parser)?.ok_or_else(|| invalid(field, "is required"))
}

impl Autoscale {
    /// The highest `max`.
    pub const MAX_COUNT: u32 = 20_000;

    /// Parses the normalized value of `spec.autoscale`.
    ///
    /// # Errors
    /// A field is malformed, or the fields contradict each other.
    pub fn parse(value: &Value) -> Result<Self, AutoscaleError> {
        let query = match value.get("query") {
            Some(_) => Some(ScaleQuery {
                server: required(value, "/query/server", STRING)?,
                expr: required(value, "/query/expr", STRING)?,
                target: required(value, "/query/target", TARGET)?,
            }),
            None => None,
        };
        let policy = Self {
            min: optional(value, "/min", COUNT)?.unwrap_or(1),
            max: required(value, "/max", COUNT)?,
            cpu: optional(value, "/cpu", PERCENT)?,
            concurrency: optional(value, "/concurrency", TARGET)?,
            requests_per_second: optional(value, "/requestsPerSecond", TARGET)?,
            query,
            scale_down_after: optional(value, "/scaleDownAfter", DURATION)?,
        };
        let Self { min, max, .. } = policy;
        let can_activate = policy.uses_traffic() || policy.query.is_some();
        if max == 0 {
            Err(invalid("/max", "must be at least 1"))
        } else if min > max {
            Err(invalid(
                "/min",
                format!("min ({min}) is greater than max ({max}): lower min or raise max"),
            ))
        } else if !can_activate && policy.cpu.is_none() {
            Err(invalid(
                "",
                "has no metric: add cpu, concurrency, requestsPerSecond or query",
            ))
        } else if !can_activate && min == 0 {
            Err(invalid(
                "/min",
                "CPU usage cannot start a workload that has no tasks: set min to 1, or add concurrency, requestsPerSecond or query",
            ))
        } else {
            Ok(policy)
        }
    }

    /// Whether it needs the proxies' load reports.
    pub fn uses_traffic(&self) -> bool {
        self.concurrency.is_some() || self.requests_per_second.is_some()
    }

    /// The nearest count within the bounds.
    pub fn clamp(&self, count: u32) -> u32 {
        count.max(self.min).min(self.max)
    }
}

/// What a count is computed from.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum ScaleMetric {
    /// CPU usage, in CPUs.
    Cpu,
    /// Requests or connections in flight, including held ones.
    Concurrency,
    /// Requests per second.
    RequestsPerSecond,
    /// The value of the query.
    Query,
}

impl fmt::Display for ScaleMetric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cpu => "cpu",
            Self::Concurrency => "concurrency",
            Self::RequestsPerSecond => "requestsPerSecond",
            Self::Query => "query",
        })
    }
}

/// One metric's part in a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScaleInput {
    /// The metric.
    pub metric: ScaleMetric,
    /// Its total over all tasks, in thousandths.
    pub value: u64,
    /// Its target per task, in thousandths.
    pub target: u64,
    /// The count that it calls for, before bounds and limits.
    pub wanted: u32,
}

impl fmt::Display for ScaleInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (value, target) = (Amount(self.value), Amount(self.target));
        write!(
            f,
            "{} {value} at a target of {target} per task needs {}",
            self.metric, self.wanted
        )
    }
}

/// Why a count changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ScaleReason {
    /// The sustained load changed.
    Load,
    /// The load rose suddenly.
    Burst,
    /// Work arrived while the count was zero.
    Activation,
    /// There is no work.
    Idle,
    /// The count was outside new bounds.
    Bounds,
    /// Tasks are on unreachable nodes, and others must take their load.
    Unreachable,
}

/// A change of the count, with its inputs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScaleDecision {
    /// The count before.
    pub from: u32,
    /// The count after.
    pub to: u32,
    /// Why it changed.
    pub reason: ScaleReason,
    /// The number of ready tasks.
    pub ready: u32,
    /// The metrics that had a value.
    pub inputs: Vec<ScaleInput>,
}

impl fmt::Display for ScaleDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self.reason {
            ScaleReason::Load => "load",
            ScaleReason::Burst => "burst",
            ScaleReason::Activation => "activation",
            ScaleReason::Idle => "idle",
            ScaleReason::Bounds => "new bounds",
            ScaleReason::Unreachable => "unreachable tasks",
        };
        write!(f, "scaled from {} to {} ({reason}): ", self.from, self.to)?;
        self.inputs.iter().try_for_each(|it| write!(f, "{it}; "))?;
        write!(f, "{} ready", self.ready)
    }
}

/// Why the autoscaler cannot follow the load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScaleCondition {
    /// A machine-readable reason, such as `MetricsMissing`.
    pub reason: String,
    /// A human-readable message.
    pub message: String,
}

/// The autoscaling state of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AutoscaleStatus {
    /// The lowest count.
    pub min: u32,
    /// The highest count.
    pub max: u32,
    /// The current count.
    pub count: u32,
    /// When the count was set.
    #[serde(with = "rfc3339")]
    #[schemars(with = "String")]
    pub since: WallTime,
    /// The last change of the count.
    pub last_decision: Option<ScaleDecision>,
    /// Present while the autoscaler cannot follow the load.
    pub condition: Option<ScaleCondition>,
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn targets_are_read_in_thousandths() {
        let query = json!({"server": "main", "expr": "up", "target": 2_000_000});
        let value = json!({"max": 3, "cpu": "70%", "concurrency": 0.5, "requestsPerSecond": 1.23456, "query": query});
        let policy = Autoscale::parse(&value).unwrap();
        assert_eq!((policy.min, policy.cpu), (1, Some(70)));
        assert_eq!(
            (policy.concurrency, policy.requests_per_second),
            (Some(500), Some(1234))
        );
        assert_eq!(policy.query.unwrap().target, 2_000_000_000);
    }

    #[test]
    fn an_invalid_policy_names_its_field() {
        for (value, field) in [
            (json!({"cpu": "70%"}), "/max"),
            (json!({"min": 0, "max": 0, "concurrency": 1}), "/max"),
            (json!({"min": 4, "max": 3, "cpu": "70%"}), "/min"),
            (json!({"min": 0, "max": 3, "cpu": "70%"}), "/min"),
            (json!({"max": 3}), ""),
            (
                json!({"max": 3, "cpu": "70%", "scaleDownAfter": "0s"}),
                "/scaleDownAfter",
            ),
            (json!({"max": 3, "cpu": "0%"}), "/cpu"),
            (json!({"max": 3, "concurrency": -1}), "/concurrency"),
            (json!({"max": 3, "concurrency": 1.2345e-9}), "/concurrency"),
            (
                json!({"max": 3, "query": {"server": "a", "expr": " "}}),
                "/query/expr",
            ),
        ] {
            assert_eq!(
                Autoscale::parse(&value).unwrap_err().field,
                field,
                "{value}"
            );
        }
    }
}
