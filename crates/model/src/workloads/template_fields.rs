//! The registry of task template fields added after cluster version 2.
//!
//! `build.rs` derives it from `wit/schemas/template.json`, where each field is defined.

use serde_json::Value;

use crate::capability::Capability;
use crate::text::split_at_byte;

/// A template field that older members and agents cannot read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Field {
    /// Its dotted path in the template; `*` matches every list item or map entry. It covers the
    /// fields below it.
    pub path: &'static str,
    /// The cluster version that adds it.
    pub since: u32,
    /// What an agent needs to run a template that sets it.
    pub needs: Capability,
    /// Its path as messages show it, such as `ports[].protocol`.
    pub label: &'static str,
    /// Which programs may set it, if it is a field of `run`.
    pub scope: Scope,
    /// Its names in other systems, for the hint on an unknown field.
    pub known_as: &'static [&'static str],
    /// A value for that hint, if theirs has another shape.
    pub example: Option<&'static str>,
}

/// The schema keyword that registers a field.
pub const KEYWORD: &str = "x-kelson-field";

/// Which programs of a task may set a field of `run`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The main program and each init step.
    Any,
    /// Those with an image.
    Container,
    /// The main program only. Init steps share its value.
    Task,
}

impl Scope {
    /// The JSON pointers of the fields with this scope.
    pub fn pointers(self) -> impl Iterator<Item = String> {
        let fields = FIELDS.iter().filter(move |it| it.scope == self);
        fields.map(|it| format!("/{}", it.path.replace('.', "/")))
    }
}

/// The registry. The entries of a released cluster version are frozen.
pub const FIELDS: &[Field] = include!(concat!(env!("OUT_DIR"), "/template_fields.rs"));

impl Field {
    /// Whether it is a sibling of `run`, where kinds have fields of their own.
    pub(crate) fn is_top_level(&self) -> bool {
        !self.path.contains('.')
    }

    /// Whether a template has the field. An older binary rejects even an empty value.
    pub(crate) fn is_in(&self, template: &Value) -> bool {
        has(template, self.path)
    }
}

fn has(value: &Value, path: &str) -> bool {
    let (step, rest) = split_at_byte(path, b'.').unwrap_or((path, ""));
    let has_rest = |inner: &Value| rest.is_empty() || has(inner, rest);
    match (step, value) {
        ("*", Value::Array(items)) => items.iter().any(has_rest),
        ("*", Value::Object(entries)) => entries.values().any(has_rest),
        _ => value.get(step).is_some_and(has_rest),
    }
}
