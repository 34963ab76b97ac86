//! Writes what was set by hand into an overlay, as its last patches: its bases are also others'.
//!
//! *Guarantees*: all else in the file stays as it is written, and the new text is read once more
//! to see that it says just that much more.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::declaration::items;
use super::variables::OPENING;
use crate::manifest::loading::commit::LoadedObject;
use crate::manifest::patch::unified;
use crate::manifest::pointer;
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::parse::{read, read_value};
use crate::manifest::yaml::tree::{Node, Position};

/// `merge` or `json`, and what stands there.
type Change = (&'static str, Value);

/// The unified diff by which the file of [`LoadedObject::overlay`], which has this text, gives an
/// object the fields at these JSON pointers as the specification `live` has them. `None`: that
/// cannot be written beyond doubt.
pub fn amended(
    object: &LoadedObject,
    text: &str,
    live: Value,
    pointers: &[&str],
) -> Option<String> {
    let after = amended_text(object, text, live, pointers)?;
    Some(unified(object.overlay()?, text, &after))
}

/// Like [`amended`], but returns the new content of the file.
pub(crate) fn amended_text(
    object: &LoadedObject,
    text: &str,
    live: Value,
    pointers: &[&str],
) -> Option<String> {
    // Drift says so where more fields differ than it names.
    if pointers.contains(&"/spec") {
        return None;
    }
    let changes = changes(object, &json!({"spec": live}), pointers)?;
    let (key, mut wanted) = (&object.desired.key, read_value(text).ok()?);
    let spec = wanted.get_mut("spec")?.as_object_mut()?;
    // The overlay's namespace comes after its patches, and leaves no two objects of one name.
    let target = match spec.contains_key("namespace") {
        true => json!({"kind": key.kind, "name": key.name}),
        false => json!({"kind": key.kind, "name": key.name, "namespace": key.namespace}),
    };
    let patches = spec.entry("patches").or_insert_with(|| json!([]));
    let mut new = Vec::new();
    for (how, what) in changes {
        // The overlay would put a variable there.
        if what.to_string().contains(OPENING) {
            return None;
        }
        new.push([
            format!("target: {}", flow(&target)),
            format!("{how}: {}", flow(&what)),
        ]);
        patches
            .as_array_mut()?
            .push(json!({"target": target, how: what}));
    }
    let after = with_patches(text, &new)?;
    (read_value(&after).ok()? == wanted).then_some(after)
}

/// A merge for fields, and JSON patches for lists that are written: a merge would keep their items.
fn changes(object: &LoadedObject, live: &Value, pointers: &[&str]) -> Option<Vec<Change>> {
    let git = object.document();
    let (mut merge, mut lists) = (Value::Null, BTreeSet::new());
    for &path in pointers {
        let ends = path
            .match_indices('/')
            .map(|(at, _)| at)
            .chain([path.len()]);
        let mut way = ends.filter_map(|end| path.get(..end));
        let list = way.find(|it| live.pointer(it).is_some_and(Value::is_array));
        let path = list.unwrap_or(path);
        if list.is_some() && object.spans.is_written(path) {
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
        // Single values where that is enough, so that the others go on following the base.
        let (inside, mut trial) = (format!("{list}/"), git.clone());
        let mut paths = pointers.to_vec();
        paths.retain(|path| path.starts_with(&inside) && object.spans.is_written(path));
        for path in &paths {
            if let (Some(old), Some(new)) = (trial.pointer_mut(path), live.pointer(path)) {
                new.clone_into(old);
            }
        }
        if trial.pointer(list) != live.pointer(list) {
            // A file's source would be looked for from the overlay's folder.
            if object
                .needs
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

/// A value as YAML on one line.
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

/// The text of an overlay with more patches, each of two fields; in brackets where it has them.
fn with_patches(text: &str, new: &[[String; 2]]) -> Option<String> {
    let (documents, lines) = (read(text).documents, Lines::new(text));
    let document = documents.first()?;
    let spec = document.at("/spec")?;
    let own = spec.at("/patches");
    let start = lines.byte(own.unwrap_or(spec).position)?;
    let all = Vec::from_iter(new.iter().map(|it| format!("{{{}}}", it.join(", ")))).join(", ");
    let (at, more) = match (text.get(start..)?.chars().next()?, items(own).last()) {
        ('[', Some(last)) => (lines.byte(last.last())?, format!(", {all}")),
        ('[', None) => (start + 1, all),
        ('{', None) => (start + 1, format!("patches: [{all}], ")),
        _ => in_lines(document, &lines, new)?,
    };
    let (before, behind) = text.split_at_checked(at)?;
    Some([before, more.as_str(), behind].concat())
}

/// At which byte patches go into an overlay that is written by indentation, and their lines.
fn in_lines(document: &Node, lines: &Lines<'_>, new: &[[String; 2]]) -> Option<(usize, String)> {
    let number = |at: Position| usize::try_from(at.line).unwrap_or_default();
    let indent = |line: &str| line.len() - line.trim_start().len();
    let spec = document.at("/spec")?;
    let (own, fields) = (spec.get("patches"), spec.as_mapping()?);
    let key = own.or(fields.last())?.key_range.start;
    let depth = indent(lines.at(key));
    let keys = fields.iter().chain(document.as_mapping()?);
    let next = keys
        .map(|it| it.key_range.start)
        .filter(|it| *it > key)
        .min();
    let below = number(key)..next.map_or(lines.count() + 1, number);
    // Comments at the end are about what follows.
    let last = below.clone().rfind(|it| {
        let line = lines.get(*it);
        !line.trim().is_empty() && (indent(line) > depth || !line.trim().starts_with('#'))
    });
    let at = lines.start(last? + 1);
    let mut more = String::new();
    if !lines.text().get(..at)?.ends_with('\n') {
        more.push('\n');
    }
    let dash = if own.is_some() {
        let mut below = below.map(|it| lines.get(it));
        indent(below.find(|line| line.trim_start().starts_with('-'))?)
    } else {
        more.push_str(&format!("{:depth$}patches:\n", ""));
        depth + 2
    };
    for [target, change] in new {
        more.push_str(&format!("{0:dash$}- {target}\n{0:dash$}  {change}\n", ""));
    }
    Some((at, more))
}
