//! Lists the fields in which two specifications differ, for the history.

use std::collections::BTreeSet;

use kelson_model::history::Change;
use kelson_model::spec::Spec;
use serde_json::Value;

/// The JSON pointers of the changed fields, within the limits of a [`Change`]. A list counts as one
/// field.
pub(crate) fn changed_fields(before: &Spec, after: &Spec) -> Vec<String> {
    differing("/spec".to_owned(), &before.value(), &after.value())
}

fn differing(pointer: String, before: &Value, after: &Value) -> Vec<String> {
    let (Value::Object(before), Value::Object(after)) = (before, after) else {
        return vec![pointer];
    };
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let mut found = Vec::new();
    for name in names {
        let (old, new) = (before.get(name), after.get(name));
        if old == new {
            continue;
        }
        let inner = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
        if inner.len() > Change::MAX_POINTER {
            return vec![pointer];
        }
        match old.zip(new) {
            Some((old, new)) => found.extend(differing(inner, old, new)),
            None => found.push(inner),
        }
        if found.len() > Change::MAX_FIELDS {
            return vec![pointer];
        }
    }
    found
}
