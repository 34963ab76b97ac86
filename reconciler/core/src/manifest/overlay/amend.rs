//! Writes manual changes back to an overlay as its last patches, because its bases are shared.
//!
//! *Guarantees*: the rest of the file is unchanged, and the result is parsed again to verify that
//! it differs only by the new patches.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::variables::VARIABLE_PREFIX;
use crate::manifest::loading::commit::LoadedObject;
use crate::manifest::pointer;
use crate::manifest::yaml::editor::Editor;
use crate::manifest::yaml::parse::read_value;

/// A patch type, `merge` or `json`, and its body.
type Change = (&'static str, Value);

/// Edits the file of [`LoadedObject::overlay`], whose content is `text`, to set the fields at
/// `pointers` to their values in the specification `live`. Returns the new content, or `None` if no
/// safe edit exists.
pub fn amended_text(
    object: &LoadedObject,
    text: &str,
    live: Value,
    pointers: &[&str],
) -> Option<String> {
    // A drift item has this pointer when its list of fields is truncated.
    if pointers.contains(&"/spec") {
        return None;
    }
    let changes = changes(object, &json!({"spec": live}), pointers)?;
    let (key, mut wanted) = (&object.desired.key, read_value(text).ok()?);
    let spec = wanted.get_mut("spec")?.as_object_mut()?;
    // The overlay's namespace is applied after its patches, and implies that names are unique.
    let target = match spec.contains_key("namespace") {
        true => json!({"kind": key.kind, "name": key.name}),
        false => json!({"kind": key.kind, "name": key.name, "namespace": key.namespace}),
    };
    let patches = spec.entry("patches").or_insert_with(|| json!([]));
    let mut new = Vec::new();
    for (patch_type, body) in changes {
        // The overlay would substitute a variable here.
        if body.to_string().contains(VARIABLE_PREFIX) {
            return None;
        }
        new.push(vec![
            format!("target: {}", flow(&target)),
            format!("{patch_type}: {}", flow(&body)),
        ]);
        patches
            .as_array_mut()?
            .push(json!({"target": target, patch_type: body}));
    }
    let after = Editor::new(text).push(0, "/spec/patches", &new)?;
    (read_value(&after).ok()? == wanted).then_some(after)
}

/// Uses a merge patch for fields, and JSON patches for explicit lists, because a merge would keep
/// their items.
fn changes(object: &LoadedObject, live: &Value, pointers: &[&str]) -> Option<Vec<Change>> {
    let git = object.document();
    let (mut merge, mut lists) = (Value::Null, BTreeSet::new());
    for &path in pointers {
        let ends = path
            .match_indices('/')
            .map(|(at, _)| at)
            .chain([path.len()]);
        let mut prefixes = ends.filter_map(|end| path.get(..end));
        let list = prefixes.find(|it| live.pointer(it).is_some_and(Value::is_array));
        let path = list.unwrap_or(path);
        if list.is_some() && object.spans.is_explicit(path) {
            lists.insert(path);
            continue;
        }
        let mut place = &mut merge;
        for part in pointer::parts(path) {
            if place.is_null() {
                *place = json!({});
            }
            place = place
                .as_object_mut()?
                .entry(part.into_owned())
                .or_insert(Value::Null);
        }
        *place = live.pointer(path).cloned().unwrap_or_default();
    }
    let mut changes = Vec::from_iter((!merge.is_null()).then_some(("merge", merge)));
    for list in lists {
        // Patch individual values where possible, so that the others still track the base.
        let (inside, mut trial) = (format!("{list}/"), git.clone());
        let mut paths = pointers.to_vec();
        paths.retain(|path| path.starts_with(&inside) && object.spans.is_explicit(path));
        for path in &paths {
            if let (Some(old), Some(new)) = (trial.pointer_mut(path), live.pointer(path)) {
                new.clone_into(old);
            }
        }
        if trial.pointer(list) != live.pointer(list) {
            // A file's `source` would be resolved relative to the overlay's directory.
            if object
                .file_refs
                .iter()
                .any(|it| it.pointer.starts_with(&inside))
            {
                return None;
            }
            paths = vec![list];
        }
        for path in paths {
            let replace = json!([{"op": "replace", "path": path, "value": live.pointer(path)?}]);
            changes.push(("json", replace));
        }
    }
    (!changes.is_empty()).then_some(changes)
}

/// Formats a value as single-line flow YAML.
fn flow(value: &Value) -> String {
    let field = |(key, value): (&String, &Value)| {
        let is_word = key.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
        match is_word && !key.is_empty() {
            true => format!("{key}: {}", flow(value)),
            false => format!("{}: {}", json!(key), flow(value)),
        }
    };
    match value {
        Value::Object(all) => format!("{{{}}}", Vec::from_iter(all.iter().map(field)).join(", ")),
        Value::Array(all) => format!("[{}]", Vec::from_iter(all.iter().map(flow)).join(", ")),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.to_string(),
    }
}
