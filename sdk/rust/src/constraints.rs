//! Constraints that a kind has for all its tasks.

use serde_json::{Value, json};

/// An attribute of agents: `Attribute("gpu").is("a100")`. Every agent has `machine`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attribute(pub &'static str);

/// A placement constraint, made from an [`Attribute`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule(Attribute, &'static str, Operand);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operand {
    Text(&'static str),
    Tasks(u32),
    Flag,
}

impl Attribute {
    /// It has this value.
    pub const fn is(self, value: &'static str) -> Rule {
        Rule(self, "is", Operand::Text(value))
    }

    /// Its value matches the pattern, in which `*` is a wildcard and `|` separates alternatives.
    pub const fn like(self, pattern: &'static str) -> Rule {
        Rule(self, "like", Operand::Text(pattern))
    }

    /// Its value does not match the pattern, or the agent lacks it.
    pub const fn unlike(self, pattern: &'static str) -> Rule {
        Rule(self, "unlike", Operand::Text(pattern))
    }

    /// Each value has at most one task.
    pub const fn unique(self) -> Rule {
        Rule(self, "unique", Operand::Flag)
    }

    /// Each value has at most this many tasks.
    pub const fn max_per(self, tasks: u32) -> Rule {
        Rule(self, "maxPer", Operand::Tasks(tasks))
    }

    /// All tasks have the same value.
    pub const fn cluster(self) -> Rule {
        Rule(self, "cluster", Operand::Flag)
    }

    /// The numbers of tasks per value differ by at most this much.
    pub const fn group_by(self, tasks: u32) -> Rule {
        Rule(self, "groupBy", Operand::Tasks(tasks))
    }
}

impl Rule {
    /// The constraint in the syntax of manifests.
    pub(crate) fn written(&self) -> Value {
        let Self(Attribute(name), word, operand) = *self;
        let value = match operand {
            Operand::Text(text) => Value::from(text),
            Operand::Tasks(tasks) => tasks.into(),
            Operand::Flag => true.into(),
        };
        json!({"attribute": name, word: value})
    }
}

#[cfg(test)]
mod tests {
    use schemars::JsonSchema;
    use serde::Deserialize;

    use super::*;
    use crate::framework::describe;
    use crate::{Spec, Work};

    #[derive(Deserialize, JsonSchema)]
    struct Trainer<const LISTS: bool> {
        #[serde(rename = "parts")]
        _parts: Vec<Part>,
    }

    #[derive(Deserialize, JsonSchema)]
    struct Part {}

    impl<const LISTS: bool> Spec for Trainer<LISTS> {
        const TEMPLATES: Option<&'static str> = if LISTS { Some("parts") } else { None };
        const CONSTRAINTS: &[Rule] = &[
            Attribute("gpu").is("a100"),
            Attribute("disk").like("ssd*"),
            Attribute("os").unlike("bsd"),
            Attribute("machine").unique(),
            Attribute("rack").max_per(2),
            Attribute("region").cluster(),
            Attribute("zone").group_by(1),
        ];

        fn tend(&self, _: &mut Work<'_, '_>) -> Result<(), String> {
            Ok(())
        }
    }

    #[test]
    fn constraints_are_published_where_the_template_is_named() {
        let meant = json!([
            {"attribute": "gpu", "is": "a100"},
            {"attribute": "disk", "like": "ssd*"},
            {"attribute": "os", "unlike": "bsd"},
            {"attribute": "machine", "unique": true},
            {"attribute": "rack", "maxPer": 2},
            {"attribute": "region", "cluster": true},
            {"attribute": "zone", "groupBy": 1},
        ]);
        let places = ["", "/properties/parts/items"];
        let found = |schema: Value| {
            places.map(|it| schema.pointer(it)?.get("x-kelson-constraints").cloned())
        };
        let (one, listed) = (describe::<Trainer<false>>(), describe::<Trainer<true>>());
        assert_eq!(found(one.schema), [Some(meant.clone()), None]);
        assert_eq!(found(listed.schema), [None, Some(meant)]);
    }
}
