//! Warns of references to objects that are probably misspelt.
//!
//! Another source may declare the target, so a warning needs a similar object in this one.

use kelson_model::code::Code;
use kelson_model::object::ObjectKey;
use kelson_model::source::Fault;
use kelson_model::template::template_pointers;
use serde_json::Value;

use super::suggestions::nearest;
use crate::manifest::loading::commit::{LoadedCommit, LoadedObject, diagnostic_at};
use crate::manifest::schema::kinds::Kinds;

/// Maximum number of unresolved references that are compared with all objects.
const MAX_COMPARED: usize = 100;

/// The warnings about `dependsOn`, a Job's `after`, and `with` and `without` in placement rules.
pub(super) fn misspelt_references(loaded: &LoadedCommit, kinds: &Kinds) -> Vec<Fault> {
    let all = loaded.objects.iter().flat_map(|object| {
        let own = references(object, kinds).into_iter();
        own.map(move |(at, key)| (object, at, key))
    });
    let unresolved =
        all.filter(|(_, _, key)| !loaded.wants(key) && !loaded.in_invalid_files.contains_key(key));
    let warnings = unresolved
        .take(MAX_COMPARED)
        .filter_map(|(object, at, key)| {
            let hint = format!(
                "did you mean {}?",
                similar(loaded, &key, &object.desired.key)?
            );
            let message = format!("no manifest here declares {key}");
            Some(diagnostic_at(
                object,
                &at,
                Code::SuspiciousValue,
                message,
                hint,
            ))
        });
    warnings.collect()
}

fn similar(loaded: &LoadedCommit, key: &ObjectKey, referrer: &ObjectKey) -> Option<ObjectKey> {
    let others = || {
        loaded
            .objects
            .iter()
            .map(|it| &it.desired.key)
            .filter(|it| *it != referrer)
    };
    let siblings = others().filter(|it| it.kind == key.kind && it.namespace == key.namespace);
    match nearest(&key.name, siblings.map(|it| it.name.as_str())) {
        Some(suggestion) => Some(ObjectKey::new(
            key.kind.as_str(),
            key.namespace.clone(),
            suggestion.word,
        )),
        None => others().find(|it| it.name == key.name).cloned(),
    }
}

/// The objects that `object` refers to, each with the pointer of the reference.
fn references(object: &LoadedObject, kinds: &Kinds) -> Vec<(String, ObjectKey)> {
    let own = &object.desired.key;
    let mut found = Vec::new();
    for (index, dependency) in object.desired.lifecycle.depends_on.iter().enumerate() {
        found.push((
            format!("/metadata/lifecycle/dependsOn/{index}"),
            dependency.key(own),
        ));
    }
    if kinds.framework_of(&own.kind) == Some("batch")
        && let Some(Value::Array(after)) = object.desired.spec.pointer("/after")
    {
        found.extend(after.iter().enumerate().filter_map(|(index, parent)| {
            let (kind, name) = parent.get("workload")?.as_str()?.split_once('/')?;
            let key = ObjectKey::new(kind, own.namespace.clone(), name);
            Some((format!("/spec/after/{index}/workload"), key))
        }));
    }
    let has_affinity = object.desired.spec.text().contains("\"with");
    let Some(kind) = kinds.get(&own.kind).filter(|_| has_affinity) else {
        return found;
    };
    let spec = object.desired.spec.value();
    for template in template_pointers(&kind.templates, &spec) {
        for list in ["constraints", "preferences"] {
            let list = format!("{template}/placement/{list}");
            let rules = spec.pointer(&list).and_then(Value::as_array);
            for (index, rule) in rules.into_iter().flatten().enumerate() {
                let target = rule.get("with").or_else(|| rule.get("without"));
                if let Some((kind, name)) = target.and_then(|it| it.as_str()?.split_once('/')) {
                    let key = ObjectKey::new(kind, own.namespace.clone(), name);
                    found.push((format!("/spec{list}/{index}"), key));
                }
            }
        }
    }
    found
}
