//! Evaluates the active Policies for the kernel, which checks manual changes against them.

use kelson_model::declared::{self, POLICY};
use kelson_model::object::{DesiredObject, ObjectKey, Origin};
use kelson_model::spec::Spec;
use kelson_reconciler_core::manifest::denials;
use kelson_state::State;

/// The Policies that would deny a commit that gives an existing object this specification, each
/// with its message.
pub fn policy_denials(state: &State, key: &ObjectKey, spec: &Spec) -> Vec<(ObjectKey, String)> {
    let Some(object) = state.objects.get(key) else {
        return Vec::new();
    };
    let source = object.source.as_deref().unwrap_or_default();
    // A nested source's policies do not bind the sources above it.
    let is_below = |owner: &str| match state.tenancy(owner) {
        Some(tenancy) => tenancy.is_delegated_from(source),
        None => declared::source_key(source).is_none(),
    };
    let policies = state.objects_of_kind(POLICY).filter(|(_, it)| {
        let owner = it.source.as_deref().unwrap_or_default();
        !it.is_removed && (owner == source || !is_below(owner))
    });
    let edited = DesiredObject {
        key: key.clone(),
        labels: object.labels.clone(),
        lifecycle: object.lifecycle.clone(),
        spec: spec.clone(),
        origin: Origin {
            file: String::new(),
            line: 0,
            column: None,
        },
        written: None,
        commits: Vec::new(),
    };
    denials(policies.map(|(key, it)| (key, &it.spec)), &edited)
}
