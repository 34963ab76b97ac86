//! Placement: where the tasks of a template may go, and where they should.
//!
//! Agents have attributes, `zone: eu-1`. A constraint is about one of them, and holds or does not;
//! a preference is the same and only counts. `machine` is the name of the agent's machine, unless
//! the agent says something else.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The attribute that every agent has: its machine's name.
pub const MACHINE: &str = "machine";

/// What stands in `placement` of a template.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Rules {
    /// How tasks are laid over the agents that will do.
    #[serde(default)]
    pub strategy: Strategy,
    /// What must hold.
    #[serde(default)]
    pub constraints: Vec<Constraint>,
    /// What should hold, the most important first.
    #[serde(default)]
    pub preferences: Vec<Constraint>,
}

/// How tasks are laid over agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Strategy {
    /// Over as many as possible.
    #[default]
    Spread,
    /// On as few as possible.
    Pack,
}

/// One rule about one attribute: exactly one of the others beside it is there.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Constraint {
    /// Which attribute.
    pub attribute: String,
    /// It has this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is: Option<String>,
    /// Its value is like this: `*` stands for any characters, `|` stands between alternatives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub like: Option<String>,
    /// Its value is not like this; an agent without the attribute will do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlike: Option<String>,
    /// Each value has one task at the most: `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unique: Option<bool>,
    /// Each value has so many tasks at the most.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_per: Option<u32>,
    /// All tasks have the same value: `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<bool>,
    /// Values differ by so many tasks at the most.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_by: Option<u32>,
    /// A task of this workload of the same namespace has the same value: `Service/db`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub with: Option<String>,
    /// No task of this workload of the same namespace has the same value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without: Option<String>,
}

/// A constraint as it is decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule<'a> {
    /// The value is this one.
    Is(&'a str),
    /// The value is like this.
    Like(&'a str),
    /// There is no value, or it is not like this.
    Unlike(&'a str),
    /// A value has so many tasks at the most.
    MaxPer(u32),
    /// All tasks have one value.
    Cluster,
    /// Values differ by so many tasks at the most.
    GroupBy(u32),
    /// The value is that of a task of this workload.
    With(&'a str),
    /// The value is that of no task of this workload.
    Without(&'a str),
}

impl Constraint {
    /// Whether it is about all tasks of a version together, and not about one agent alone.
    pub fn is_about_all(&self) -> bool {
        match self.rule() {
            Some(Rule::MaxPer(_) | Rule::Cluster | Rule::GroupBy(_)) => true,
            Some(
                Rule::Is(_) | Rule::Like(_) | Rule::Unlike(_) | Rule::With(_) | Rule::Without(_),
            )
            | None => false,
        }
    }

    /// What it says; nothing where it says nothing.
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

/// For people: `disk is ssd`.
impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.attribute;
        match self.rule() {
            Some(Rule::Is(value)) => write!(f, "{name} is {value}"),
            Some(Rule::Like(pattern)) => write!(f, "{name} like {pattern}"),
            Some(Rule::Unlike(pattern)) => write!(f, "{name} unlike {pattern}"),
            Some(Rule::MaxPer(1)) => write!(f, "{name} unique"),
            Some(Rule::MaxPer(most)) => write!(f, "{name} maxPer {most}"),
            Some(Rule::Cluster) => write!(f, "{name} cluster"),
            Some(Rule::GroupBy(skew)) => write!(f, "{name} groupBy {skew}"),
            Some(Rule::With(workload)) => write!(f, "{name} with {workload}"),
            Some(Rule::Without(workload)) => write!(f, "{name} without {workload}"),
            None => f.write_str(name),
        }
    }
}

impl Rules {
    /// Whether nothing is said.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Whether a value is like a pattern: `*` stands for any characters, `|` between alternatives.
pub fn is_like(value: &str, pattern: &str) -> bool {
    pattern.split('|').any(|one| is_like_one(value, one))
}

fn is_like_one(value: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = value.strip_prefix(first) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    for part in parts {
        // The earliest place leaves the most for what follows.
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
    fn a_star_stands_for_any_characters_and_a_bar_between_alternatives() {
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
            assert_eq!(is_like(value, pattern), is, "{value} like {pattern}");
        }
    }

    #[test]
    fn a_constraint_says_one_thing() {
        let read = |text: &str| serde_json::from_str::<Constraint>(text).unwrap();
        let unique = read(r#"{"attribute":"rack","unique":true}"#);
        assert_eq!(unique.rule(), Some(Rule::MaxPer(1)));
        assert_eq!(unique.to_string(), "rack unique");
        let with = read(r#"{"attribute":"machine","with":"Service/db"}"#);
        assert_eq!(with.rule(), Some(Rule::With("Service/db")));
        assert_eq!(read(r#"{"attribute":"rack"}"#).rule(), None);
    }
}
