//! Task priorities, and each namespace's limits on priority and preemption.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::namespace::NamespaceSpec;
use crate::quantity::Millis;

/// The cap on a preempted task's grace period, since other tasks wait for it to exit.
pub const MAX_PREEMPTION_GRACE: Millis = Millis(60_000);

/// A priority from -1000 to 1000; higher is scheduled first. A task below 0 can be preempted by any
/// with 0 or more.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(try_from = "i32", into = "i32")]
pub struct Priority(i32);

impl Priority {
    /// The highest priority. The lowest is its negation.
    pub const MAX: i32 = 1000;

    /// Whether it is best-effort, using only otherwise unwanted capacity.
    pub fn is_revocable(self) -> bool {
        self.0 < 0
    }

    /// Whether it is 0.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl TryFrom<i32> for Priority {
    type Error = String;

    fn try_from(number: i32) -> Result<Self, String> {
        if (-Self::MAX..=Self::MAX).contains(&number) {
            return Ok(Self(number));
        }
        Err(format!(
            "{number} is not a priority: expected a number from -{most} to {most}",
            most = Self::MAX
        ))
    }
}

impl From<Priority> for i32 {
    fn from(priority: Priority) -> Self {
        priority.0
    }
}

impl fmt::Display for Priority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A namespace's effective limits on priority and preemption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PriorityPolicy {
    /// The maximum effective priority.
    pub max_priority: Priority,
    /// Whether its tasks may preempt lower-priority tasks that are not revocable.
    pub preempts: bool,
}

impl PriorityPolicy {
    /// Resolves the policy from the specifications of a namespace's ancestors and its own,
    /// outermost first, with `None` for an undeclared one. Each can only restrict its parent's.
    pub fn resolve<'a>(ancestors: impl Iterator<Item = Option<&'a NamespaceSpec>>) -> Self {
        let mut allowed: Option<Self> = None;
        for spec in ancestors {
            let max = spec.and_then(|spec| spec.max_priority);
            let preempts = spec.and_then(|spec| spec.preempts);
            allowed = Some(match allowed {
                None => Self {
                    max_priority: max.unwrap_or_default(),
                    preempts: preempts.unwrap_or_default(),
                },
                Some(outer) => Self {
                    max_priority: max.map_or(outer.max_priority, |max| max.min(outer.max_priority)),
                    preempts: outer.preempts && preempts.unwrap_or(true),
                },
            });
        }
        allowed.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;
    use crate::spec::Spec;

    #[test]
    fn a_priority_is_a_number_within_bounds() {
        let read = |text: &str| serde_json::from_str::<Priority>(text);
        assert!(read("-1000").unwrap() < read("1000").unwrap());
        assert!(read("-1").unwrap().is_revocable() && !read("0").unwrap().is_revocable());
        for wrong in ["1001", "-1001", "0.5", "\"5\""] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
        assert_eq!(serde_json::to_string(&read("7").unwrap()).unwrap(), "7");
    }

    #[test]
    fn a_namespace_allows_no_more_than_its_parent() {
        let spec = |spec: serde_json::Value| NamespaceSpec::from_spec(&Spec::from(spec)).unwrap();
        let (strong, plain) = (
            spec(json!({"maxPriority": 100, "preempts": true})),
            spec(json!({})),
        );
        let (more, less) = (
            spec(json!({"maxPriority": 500})),
            spec(json!({"maxPriority": 7, "preempts": false})),
        );
        let allowed = |ancestors: &[Option<&NamespaceSpec>]| {
            let allowed = PriorityPolicy::resolve(ancestors.iter().copied());
            (i32::from(allowed.max_priority), allowed.preempts)
        };
        assert_eq!(allowed(&[None]), (0, false));
        assert_eq!(allowed(&[Some(&strong)]), (100, true));
        assert_eq!(allowed(&[Some(&strong), None, Some(&plain)]), (100, true));
        assert_eq!(allowed(&[Some(&strong), Some(&more)]), (100, true));
        assert_eq!(allowed(&[Some(&strong), Some(&less), None]), (7, false));
        assert_eq!(allowed(&[None, Some(&strong)]), (0, false));
    }
}
