//! Validates object priorities against the maximum of their namespaces.

use std::collections::BTreeMap;

use kelson_model::code::Code;
use kelson_model::namespace::{NamespaceSpec, declared_namespace};
use kelson_model::object::Namespace;
use kelson_model::priority::PriorityPolicy;
use kelson_model::source::Fault;
use kelson_model::template::template_pointers;

use crate::manifest::loading::commit::{LoadedCommit, LoadedObject, diagnostic_at};
use crate::manifest::schema::kinds::Kinds;

/// Rejects objects whose priority exceeds their namespace's maximum. If any file is invalid, the
/// commit's namespaces are not fully known, so only the kernel enforces the maximum.
pub fn check_priorities(mut loaded: LoadedCommit, kinds: &Kinds) -> LoadedCommit {
    if loaded.invalid_files.is_empty() {
        let faults = find_errors(&loaded, kinds);
        loaded.reject(faults);
    }
    loaded
}

/// A cheap filter for the many objects that set no priority.
pub(crate) fn may_set_priority(object: &LoadedObject) -> bool {
    object.desired.spec.text().contains("\"priority\"")
}

fn find_errors(loaded: &LoadedCommit, kinds: &Kinds) -> Vec<Fault> {
    let manifests = loaded.objects.iter().filter_map(|object| {
        let namespace = declared_namespace(&object.desired.key)?;
        let spec = NamespaceSpec::from_spec(&object.desired.spec).ok()?;
        Some((namespace, spec))
    });
    let manifests: BTreeMap<Namespace, NamespaceSpec> = manifests.collect();
    let mut faults = Vec::new();
    for object in loaded.objects.iter() {
        let key = &object.desired.key;
        let templates = kinds.get(&key.kind).map(|kind| kind.templates.as_slice());
        if !may_set_priority(object) {
            continue;
        }
        let spec = object.desired.spec.value();
        for template in template_pointers(templates.unwrap_or_default(), &spec) {
            let place = format!("{template}/priority");
            let Some(requested) = spec
                .pointer(&place)
                .and_then(|requested| requested.as_i64())
            else {
                continue;
            };
            let ancestors = key.namespace.ancestors().map(|path| manifests.get(path));
            let max = i32::from(PriorityPolicy::resolve(ancestors).max_priority);
            if requested > i64::from(max) {
                let top = key.namespace.as_str().split('/').next().unwrap_or_default();
                let fix = if manifests.contains_key(top) {
                    "raise spec.maxPriority of the Namespace and its ancestors".to_owned()
                } else {
                    format!(
                        "add a manifest of `kind: Namespace` with `metadata: {{name: {top}}}` and `spec: {{maxPriority: {requested}}}`"
                    )
                };
                faults.push(diagnostic_at(
                    object,
                    &format!("/spec{place}"),
                    Code::BadValue,
                    format!(
                        "priority {requested} exceeds the maximum for namespace {}, which is {max}",
                        key.namespace
                    ),
                    format!("write {max} or less, or {fix}"),
                ));
            }
        }
    }
    faults
}
