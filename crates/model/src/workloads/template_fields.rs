//! The registry of task template fields added after cluster version 2.

use serde_json::Value;

use crate::capability::Capability;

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
}

/// The registry. The entries of a released cluster version are frozen.
pub const FIELDS: &[Field] = &[
    Field::v3("health.grpc"),
    Field::v3("health.http.headers"),
    Field::v3("health.http.scheme"),
    INIT,
    Field::v3("ports.*.containerPort"),
    Field::v3("ports.*.protocol"),
    Field::v3("ports.*.servicePort"),
    Field::v3("readiness.grpc"),
    Field::v3("readiness.http.headers"),
    Field::v3("readiness.http.scheme"),
    Field::v3("run.artifacts"),
    Field::v3("run.dependencies"),
    Field::v3("run.dns"),
    Field::v3("run.env.*.template"),
    Field::v3("run.image"),
    Field::v3("run.imageDigest"),
    Field::v3("run.mounts"),
    Field::v3("run.network"),
    Field::v3("run.pullSecret"),
    Field::v3("run.rlimits"),
    Field::v3("run.sandbox"),
    Field::v3("run.user"),
    Field::v3("stop.drain"),
];

pub(crate) const INIT: Field = Field::v3("init");

impl Field {
    /// A field of cluster version 3 that every agent of that version supports.
    pub const fn v3(path: &'static str) -> Self {
        Self {
            path,
            since: 3,
            needs: Capability::TEMPLATE_V3,
        }
    }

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
    let (step, rest) = path.split_once('.').unwrap_or((path, ""));
    let has_rest = |inner: &Value| rest.is_empty() || has(inner, rest);
    match (step, value) {
        ("*", Value::Array(items)) => items.iter().any(has_rest),
        ("*", Value::Object(entries)) => entries.values().any(has_rest),
        _ => value.get(step).is_some_and(has_rest),
    }
}
