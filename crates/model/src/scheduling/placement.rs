//! Placement constraints and preferences of a task template.
//!
//! Agents have attributes, such as `zone: eu-1`. A constraint is a hard rule about one attribute,
//! and a preference is a soft one. The attribute `machine` defaults to the node's name.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The attribute that every agent has: its node's name.
pub const NODE_ATTRIBUTE: &str = "machine";
/// The attribute over whose values a workload's tasks are spread by default.
pub const ZONE_ATTRIBUTE: &str = "zone";

/// A template's `placement` field.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Rules {
    /// How tasks are distributed over eligible agents.
    #[serde(default)]
    pub strategy: Strategy,
    /// Hard constraints.
    #[serde(default)]
    pub constraints: Vec<Constraint>,
    /// Soft constraints, the most important first.
    #[serde(default)]
    pub preferences: Vec<Constraint>,
    /// If `false`, `unique` and `maxPer` do not count the tasks of other versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub across_versions: Option<bool>,
}

/// How tasks are distributed over agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Strategy {
    /// Over as many as possible.
    #[default]
    Spread,
    /// On as few as possible.
    Pack,
}

/// A rule about one attribute. Exactly one of the operator fields is set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Constraint {
    /// The attribute's name.
    pub attribute: String,
    /// It has this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is: Option<String>,
    /// Its value matches this pattern: `*` is any string, and `|` separates alternatives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub like: Option<String>,
    /// Its value does not match this pattern, or the agent lacks the attribute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlike: Option<String>,
    /// If `true`, each value has at most one task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unique: Option<bool>,
    /// Each value has at most this many tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_per: Option<u32>,
    /// All tasks have the same value: `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<bool>,
    /// The task counts of the values differ by at most this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_by: Option<u32>,
    /// A task of this workload of the same namespace has the same value: `Service/db`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub with: Option<String>,
    /// No task of this workload of the same namespace has the same value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without: Option<String>,
}

/// A constraint's operator with its operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule<'a> {
    /// The value is this one.
    Is(&'a str),
    /// The value matches this pattern.
    Like(&'a str),
    /// The value is missing or does not match this pattern.
    Unlike(&'a str),
    /// A value has at most this many tasks.
    MaxPer(u32),
    /// All tasks have one value.
    Cluster,
    /// The task counts of the values differ by at most this.
    GroupBy(u32),
    /// The value is that of a task of this workload.
    With(&'a str),
    /// The value is that of no task of this workload.
    Without(&'a str),
}

impl Constraint {
    /// Whether it constrains all tasks of a generation together, instead of one agent.
    pub fn is_collective(&self) -> bool {
        match self.rule() {
            Some(Rule::MaxPer(_) | Rule::Cluster | Rule::GroupBy(_)) => true,
            Some(
                Rule::Is(_) | Rule::Like(_) | Rule::Unlike(_) | Rule::With(_) | Rule::Without(_),
            )
            | None => false,
        }
    }

    /// Its operator, if one is set.
    pub fn rule(&self) -> Option<Rule<'_>> {
        let on = |flag: Option<bool>| flag.filter(|is_on| *is_on);
        let rules = [
            self.is.as_deref().map(Rule::Is),
            self.like.as_deref().map(Rule::Like),
            self.unlike.as_deref().map(Rule::Unlike),
            on(self.unique).map(|_| Rule::MaxPer(1)),
            self.max_per.map(Rule::MaxPer),
            on(self.cluster).map(|_| Rule::Cluster),
            self.group_by.map(Rule::GroupBy),
            self.with.as_deref().map(Rule::With),
            self.without.as_deref().map(Rule::Without),
        ];
        rules.into_iter().flatten().next()
    }
}

/// Formats like `disk is ssd`.
impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.attribute;
        match self.rule() {
            Some(Rule::Is(value)) => write!(f, "{name} is {value}"),
            Some(Rule::Like(pattern)) => write!(f, "{name} like {pattern}"),
            Some(Rule::Unlike(pattern)) => write!(f, "{name} unlike {pattern}"),
            Some(Rule::MaxPer(1)) => write!(f, "{name} unique"),
            Some(Rule::MaxPer(max)) => write!(f, "{name} maxPer {max}"),
            Some(Rule::Cluster) => write!(f, "{name} cluster"),
            Some(Rule::GroupBy(skew)) => write!(f, "{name} groupBy {skew}"),
            Some(Rule::With(workload)) => write!(f, "{name} with {workload}"),
            Some(Rule::Without(workload)) => write!(f, "{name} without {workload}"),
            None => f.write_str(name),
        }
    }
}

impl Rules {
    /// Whether all fields have their defaults.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Whether a value matches a pattern: `*` is any string, and `|` separates alternatives.
pub fn matches_pattern(value: &str, pattern: &str) -> bool {
    pattern.split('|').any(|one| matches_glob(value, one))
}

fn matches_glob(value: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = value.strip_prefix(first) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    for part in parts {
        // The leftmost match leaves the most input for the remaining parts.
        match rest.find(part) {
            Some(at) => rest = rest.get(at + part.len()..).unwrap_or_default(),
            None => return false,
        }
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_star_matches_any_string_and_a_bar_separates_alternatives() {
        for (value, pattern, is) in [
            ("ssd", "ssd", true),
            ("ssd", "ss", false),
            ("eu-1", "eu-*", true),
            ("eu-1", "*-1", true),
            ("eu-1-a", "eu*1*", true),
            ("eu-1", "us-*|eu-*", true),
            ("eu-1", "us-*|ap-*", false),
            ("aba", "ab*ba", false),
            ("", "*", true),
            ("x", "", false),
        ] {
            assert_eq!(
                matches_pattern(value, pattern),
                is,
                "{value} like {pattern}"
            );
        }
    }

    #[test]
    fn a_constraint_has_one_operator() {
        let read = |text: &str| serde_json::from_str::<Constraint>(text).unwrap();
        let unique = read(r#"{"attribute":"rack","unique":true}"#);
        assert_eq!(unique.rule(), Some(Rule::MaxPer(1)));
        assert_eq!(unique.to_string(), "rack unique");
        let with = read(r#"{"attribute":"machine","with":"Service/db"}"#);
        assert_eq!(with.rule(), Some(Rule::With("Service/db")));
        assert_eq!(read(r#"{"attribute":"rack"}"#).rule(), None);
    }
}
