//! Label selectors, in the syntax of Kubernetes: `tier=web,zone in (a,b),!canary`.

use std::collections::BTreeMap;
use std::str::FromStr;

/// Requirements that must all hold. The default matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selector(Vec<Requirement>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Requirement {
    key: String,
    /// `None` accepts any value.
    values: Option<Vec<String>>,
    is_negated: bool,
}

/// A malformed requirement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid selector requirement {0:?}: expected KEY=VALUE, KEY!=VALUE, KEY, !KEY, \
     KEY in (A,B) or KEY notin (A,B)"
)]
pub struct SelectorError(String);

impl Selector {
    /// Whether the labels meet every requirement. `!=` and `notin` match a missing label.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.0.iter().all(|it| {
            let accepts = |value| it.values.as_ref().is_none_or(|all| all.contains(value));
            labels.get(&it.key).is_some_and(accepts) != it.is_negated
        })
    }

    /// Whether it has no requirement.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromStr for Selector {
    type Err = SelectorError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let mut is_in_set = false;
        let parts = text.split(|character| {
            is_in_set = character == '(' || is_in_set && character != ')';
            character == ',' && !is_in_set
        });
        let parse = |part: &str| {
            requirement(part).ok_or_else(|| SelectorError(part.chars().take(80).collect()))
        };
        let parsed: Result<_, _> = parts.map(str::trim).map(parse).collect();
        parsed.map(Self)
    }
}

fn requirement(text: &str) -> Option<Requirement> {
    let (key, values, is_negated) = if let Some((head, set)) = text.split_once('(') {
        let (key, operator) = head.trim_end().rsplit_once(char::is_whitespace)?;
        let set = set.strip_suffix(')').filter(|it| !it.trim().is_empty())?;
        if !matches!(operator, "in" | "notin") {
            return None;
        }
        (key, Some(set), operator == "notin")
    } else if let Some((key, value)) = text.split_once("!=") {
        (key, Some(value), true)
    } else if let Some((key, value)) = text.split_once("==").or_else(|| text.split_once('=')) {
        (key, Some(value), false)
    } else if let Some(key) = text.strip_prefix('!') {
        (key, None, true)
    } else {
        (text, None, false)
    };
    let key = key.trim();
    let has_operator = |it: &str| it.contains(['=', '!', '(', ')', '<', '>']);
    let is_key = !key.is_empty() && !key.contains(char::is_whitespace) && !has_operator(key);
    (is_key && !values.is_some_and(has_operator)).then(|| Requirement {
        key: key.to_owned(),
        values: values.map(|all| all.split(',').map(|it| it.trim().to_owned()).collect()),
        is_negated,
    })
}
