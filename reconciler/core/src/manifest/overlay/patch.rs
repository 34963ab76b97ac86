//! Matches patch targets and applies merge patches and JSON patches to documents.

use std::collections::BTreeSet;

use kelson_model::code::Code;
use kelson_model::secret::SECRET_REF;

use super::declaration::items;
use super::render::{Budget, overlay_error};
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::loading::source_digest;
use crate::manifest::pointer;
use crate::manifest::schema::shorthands::env_to_mapping;
use crate::manifest::yaml::parse::MAX_DEPTH;
use crate::manifest::yaml::tree::{Content, Entry, Node, ScalarType, truncate};

/// The keys by which list items are merged. The first that all items have is used.
const MERGE_KEYS: [&str; 2] = ["name", "path"];
/// The field that removes an item from a keyed list.
const REMOVE: &str = "$remove";

fn text_at<'a>(node: &'a Node, path: &str) -> Option<&'a str> {
    node.at(path)?.as_text()
}

fn has_type(node: &Node, meaning: ScalarType) -> bool {
    matches!(&node.content, Content::Scalar(scalar) if scalar.scalar_type == meaning)
}

/// The number of fields scanned to match a document against a target.
pub(super) fn match_cost(document: &Node) -> usize {
    let mappings = ["", "/metadata", "/metadata/labels"].into_iter();
    let mappings = mappings.filter_map(|path| document.at(path)?.as_mapping());
    mappings.map(<[Entry]>::len).sum()
}

/// Whether a document meets all conditions of a target.
pub(super) fn is_target(target: &Node, document: &Node) -> bool {
    let namespace = text_at(document, "/metadata/namespace").or(Some("default"));
    let fields = [
        ("/kind", text_at(document, "/kind")),
        ("/name", text_at(document, "/metadata/name")),
        ("/namespace", namespace),
    ];
    let matches_field = |(field, is): (&str, Option<&str>)| {
        target.at(field).is_none_or(|wanted| wanted.as_text() == is)
    };
    let has = |label: &Entry| {
        let own = document
            .at("/metadata/labels")
            .and_then(|it| it.get(&label.key));
        own.is_some_and(|own| own.value.as_text() == label.value.as_text())
    };
    let labels = target.at("/labels").and_then(Node::as_mapping);
    fields.into_iter().all(matches_field) && labels.unwrap_or_default().iter().all(has)
}

/// Applies a merge patch. Added values keep their positions in the patch. `removed` collects the
/// keys that a `null` has removed.
pub(super) fn merge(
    node: &mut Node,
    patch: &Node,
    removed: &mut BTreeSet<String>,
    budget: &mut Budget,
) -> Result<(), SpanError> {
    match (&mut node.content, &patch.content) {
        (Content::Mapping(entries), Content::Mapping(changes)) => {
            budget.charge(entries.len() * changes.len() / 16, patch)?;
            let is_empty = entries.is_empty();
            for change in changes {
                if change.key == REMOVE {
                    // Ignoring it is an error only if that would keep something that should be
                    // removed.
                    if is_empty
                        || has_type(&change.value, ScalarType::Bool(false))
                        || has_type(&change.value, ScalarType::Null)
                    {
                        continue;
                    }
                    let message =
                        format!("{REMOVE} applies only to a list item with a name or path");
                    let hint = "set a field to null to remove it; to omit an object, leave its file out of `bases`";
                    return Err(SpanError::at_key(
                        Code::BadOverlay,
                        patch,
                        change,
                        message,
                        hint,
                    ));
                } else if has_type(&change.value, ScalarType::Null) {
                    removed.extend(
                        entries
                            .extract_if(.., |it| it.key == change.key)
                            .map(|it| it.key),
                    );
                } else if let Some(entry) = entries.iter_mut().find(|it| it.key == change.key) {
                    let aligned = align_env(entry, &change.value, budget)?;
                    merge(
                        &mut entry.value,
                        aligned.as_ref().unwrap_or(&change.value),
                        removed,
                        budget,
                    )?;
                } else {
                    budget.charge(entries.len() / 16, patch)?;
                    entries.push(Entry {
                        key: change.key.clone(),
                        key_range: change.key_range,
                        value: added(&change.value, budget)?,
                    });
                }
            }
        }
        (Content::Sequence(own), Content::Sequence(changes))
            if let Some(key) = merge_key(own, changes) =>
        {
            for change in changes {
                budget.charge(own.len(), change)?;
                merge_item(own, change, key, removed, budget)?;
            }
        }
        (_, Content::Scalar(_) | Content::Sequence(_) | Content::Mapping(_)) => {
            *node = added(patch, budget)?;
        }
    }
    Ok(())
}

/// Turns `run.env` into a mapping on both sides where a list would otherwise replace the variables
/// of the base. Returns the patch to use instead.
fn align_env(
    run: &mut Entry,
    patch: &Node,
    budget: &mut Budget,
) -> Result<Option<Node>, SpanError> {
    if run.key != "run" {
        return Ok(None);
    }
    let (Some(own), Some(changes)) = (run.value.at_mut("/env"), patch.at("/env")) else {
        return Ok(None);
    };
    let is_needed = match (&own.content, &changes.content) {
        (Content::Sequence(own), Content::Sequence(new)) => {
            !new.is_empty() && merge_key(own, new).is_none()
        }
        (Content::Mapping(_), Content::Sequence(new)) => !new.is_empty(),
        (Content::Sequence(_), Content::Mapping(_)) => true,
        (Content::Scalar(_), _) | (_, Content::Scalar(_) | Content::Mapping(_)) => false,
    };
    let size = |it: &Node| {
        it.as_mapping()
            .map_or(items(Some(it)).len(), <[Entry]>::len)
    };
    budget.charge(size(own) * size(changes) / 16, patch)?;
    if !is_needed {
        clear_replaced_values(own, changes);
        return Ok(None);
    }
    budget.charge_copy(own, patch)?;
    let (mut patch, mut errors) = (patch.clone(), env_to_mapping(own));
    if let Some(changes) = patch.at_mut("/env") {
        errors.extend(remove_variables(own, changes).err());
        errors.extend(env_to_mapping(changes));
        clear_replaced_values(own, changes);
    }
    errors.into_iter().next().map_or(Ok(Some(patch)), Err)
}

/// Takes the `$remove` items out of an `env` list and applies them to an `env` mapping.
fn remove_variables(own: &mut Node, changes: &mut Node) -> Result<(), SpanError> {
    if let (Content::Mapping(own), Content::Sequence(changes)) =
        (&mut own.content, &mut changes.content)
    {
        let is_removal = |it: &mut Node| {
            it.get(REMOVE)
                .is_some_and(|it| has_type(&it.value, ScalarType::Bool(true)))
        };
        for removal in changes.extract_if(.., is_removal) {
            let variable = name(&removal, "name").unwrap_or_default();
            if own.extract_if(.., |it| it.key == variable).count() == 0 {
                let message = format!("there is no variable `{}` to remove", truncate(variable));
                return Err(overlay_error(
                    &removal,
                    message,
                    "correct the name or delete the item",
                ));
            }
        }
    }
    Ok(())
}

/// A variable has one kind of value, so a patch that sets one kind replaces the others.
fn clear_replaced_values(own: &mut Node, changes: &Node) {
    const KINDS: [&str; 3] = ["value", "template", SECRET_REF];
    let clear = |variable: &mut Node, change: Option<&Node>| {
        if let (Content::Mapping(fields), Some(change)) = (&mut variable.content, change)
            && KINDS
                .iter()
                .filter_map(|it| change.get(it))
                .any(|it| !has_type(&it.value, ScalarType::Null))
        {
            fields.retain(|it| !KINDS.contains(&it.key.as_str()) || change.get(&it.key).is_some());
        }
    };
    match &mut own.content {
        Content::Mapping(variables) => {
            for it in variables {
                clear(&mut it.value, changes.get(&it.key).map(|it| &it.value));
            }
        }
        Content::Sequence(variables) => {
            for variable in variables {
                let mut changes = items(Some(changes)).iter();
                let change = changes.find(|it| name(it, "name") == name(variable, "name"));
                clear(variable, change);
            }
        }
        Content::Scalar(_) => {}
    }
}

/// Warns of keys without a value. They are null, and usually left over from commenting lines out.
pub(super) fn implicit_nulls(patch: &Node, warnings: &mut Vec<SpanError>) {
    for item in items(Some(patch)) {
        implicit_nulls(item, warnings);
    }
    for entry in patch.as_mapping().unwrap_or_default() {
        let value = &entry.value;
        let is_empty = matches!(&value.content, Content::Scalar(it) if it.text.is_empty());
        if is_empty && has_type(value, ScalarType::Null) {
            let key = truncate(&entry.key);
            let message = format!("`{key}` has no value, which removes it from the base");
            let hint = format!("delete the key to keep the base's value, or write `{key}: null`");
            warnings.push(SpanError::at_key(
                Code::SuspiciousValue,
                patch,
                entry,
                message,
                hint,
            ));
        }
        implicit_nulls(value, warnings);
    }
}

/// Warns of removals that had no effect on any target, given the keys that were removed.
pub(super) fn ineffective_removals(
    patch: &Node,
    removed: &BTreeSet<String>,
    warnings: &mut Vec<SpanError>,
) {
    let list = items(Some(patch));
    if merge_key(&[], list).is_some() {
        for item in list.iter().filter(|it| it.get(REMOVE).is_none()) {
            ineffective_removals(item, removed, warnings);
        }
    }
    for entry in patch.as_mapping().unwrap_or_default() {
        let is_written = matches!(&entry.value.content, Content::Scalar(it) if !it.text.is_empty());
        if entry.key == REMOVE {
            let message = format!("{REMOVE} has no effect outside a list item");
            warnings.push(SpanError::at_key(
                Code::SuspiciousValue,
                patch,
                entry,
                message,
                "delete it",
            ));
        } else if is_written
            && has_type(&entry.value, ScalarType::Null)
            && !removed.contains(&entry.key)
        {
            let message = format!(
                "no target has `{}`, so this null removes nothing",
                truncate(&entry.key)
            );
            let hint = "correct the key or delete it; a patch does not see defaults";
            warnings.push(SpanError::at_key(
                Code::SuspiciousValue,
                patch,
                entry,
                message,
                hint,
            ));
        }
        ineffective_removals(&entry.value, removed, warnings);
    }
}

/// The result of applying a merge patch to a missing value.
fn added(patch: &Node, budget: &mut Budget) -> Result<Node, SpanError> {
    let content = match &patch.content {
        Content::Mapping(_) => Content::Mapping(Vec::new()),
        Content::Sequence(changes) if merge_key(&[], changes).is_some() => {
            Content::Sequence(Vec::new())
        }
        Content::Scalar(_) | Content::Sequence(_) => return Ok(patch.clone()),
    };
    let mut node = Node {
        content,
        tag: None,
        ..*patch
    };
    merge(&mut node, patch, &mut BTreeSet::new(), budget)?;
    Ok(node)
}

fn merge_key(own: &[Node], changes: &[Node]) -> Option<&'static str> {
    let is_key = |key: &&str| own.iter().chain(changes).all(|it| name(it, key).is_some());
    MERGE_KEYS
        .into_iter()
        .find(is_key)
        .filter(|_| !changes.is_empty())
}

fn name<'a>(item: &'a Node, key: &str) -> Option<&'a str> {
    item.get(key)?.value.as_text()
}

fn merge_item(
    own: &mut Vec<Node>,
    change: &Node,
    key: &str,
    removed: &mut BTreeSet<String>,
    budget: &mut Budget,
) -> Result<(), SpanError> {
    let is_match = |item: &Node| name(item, key) == name(change, key);
    let removal = change.get(REMOVE).map(|entry| &entry.value);
    match (own.iter_mut().find(|item| is_match(item)), removal) {
        (_, Some(removal)) if !has_type(removal, ScalarType::Bool(true)) => {
            let message = format!("{REMOVE} is {}", removal.describe());
            return Err(overlay_error(removal, message, "write true, or remove it"));
        }
        (Some(_), Some(_)) => own.retain(|item| !is_match(item)),
        (Some(item), None) => merge(item, change, removed, budget)?,
        (None, None) => own.push(added(change, budget)?),
        (None, Some(_)) => {
            let name = truncate(name(change, key).unwrap_or_default());
            let message = format!("there is no item with the {key} {name} to remove");
            return Err(overlay_error(change, message, "correct or remove it"));
        }
    }
    Ok(())
}

/// Applies the operations of a JSON patch.
pub(super) fn json(
    document: &mut Node,
    patch: &Node,
    budget: &mut Budget,
) -> Result<(), SpanError> {
    for operation in items(Some(patch)) {
        let op = text_at(operation, "/op").unwrap_or_default();
        let field = |name: &str| {
            let missing = || overlay_error(operation, format!("{op} needs `{name}`"), "add it");
            operation.get(name).map(|it| &it.value).ok_or_else(missing)
        };
        let at = |document: &Node, path: &Node| {
            let found = path.as_text().and_then(|path| document.at(path));
            found.cloned().ok_or_else(|| path_not_found(path))
        };
        let path = field("path")?;
        let value = match op {
            "add" => field("value")?.clone(),
            "copy" => at(document, field("from")?)?,
            "move" if is_within(path, field("from")?) => {
                let message = "a value cannot be moved into itself".to_owned();
                return Err(overlay_error(
                    path,
                    message,
                    "name a path outside of `from`",
                ));
            }
            "move" => take(document, field("from")?)?,
            "replace" => take(document, path).and(field("value").cloned())?,
            "remove" => {
                take(document, path)?;
                continue;
            }
            "test" => {
                let (found, wanted) = (at(document, path)?, field("value")?);
                budget.charge_copy(&found, operation)?;
                if source_digest::digest(&found) == source_digest::digest(wanted) {
                    continue;
                }
                let message =
                    "the test failed: the object has a different value at this path".to_owned();
                let error =
                    overlay_error(wanted, message, "the base has changed; review the patch");
                return Err(error.with_related(found.position, "the actual value is here"));
            }
            _ => return Err(overlay_error(operation, "unknown operation".to_owned(), "")),
        };
        budget.charge_copy(&value, operation)?;
        put(document, path, value)?;
    }
    Ok(())
}

fn path_not_found(path: &Node) -> SpanError {
    let message = format!(
        "there is no {}",
        truncate(path.as_text().unwrap_or_default())
    );
    let hint = "a patch does not see defaults; use `merge` to add a missing field";
    overlay_error(path, message, hint)
}

/// The parent of the value at a pointer, and the pointer's last segment.
fn parent_mut<'a>(document: &'a mut Node, path: &Node) -> Option<(&'a mut Content, String)> {
    let mut parts: Vec<_> = pointer::parts(path.as_text()?).collect();
    let last = parts.pop()?.into_owned();
    let mut node = document;
    for part in parts {
        node = match &mut node.content {
            Content::Mapping(entries) => &mut entries.iter_mut().find(|it| it.key == part)?.value,
            Content::Sequence(items) => items.get_mut(part.parse::<usize>().ok()?)?,
            Content::Scalar(_) => return None,
        };
    }
    Some((&mut node.content, last))
}

/// Whether the pointer `path` is a descendant of `other`.
fn is_within(path: &Node, other: &Node) -> bool {
    let both = path.as_text().zip(other.as_text());
    let rest = both.and_then(|(path, other)| path.strip_prefix(other));
    rest.is_some_and(|rest| rest.starts_with('/'))
}

fn take(document: &mut Node, path: &Node) -> Result<Node, SpanError> {
    let taken = parent_mut(document, path).and_then(|(parent, last)| match parent {
        Content::Mapping(entries) => {
            let at = entries.iter().position(|entry| entry.key == last)?;
            Some(entries.remove(at).value)
        }
        Content::Sequence(items) => {
            let at = last.parse().ok().filter(|at| *at < items.len())?;
            Some(items.remove(at))
        }
        Content::Scalar(_) => None,
    });
    taken.ok_or_else(|| path_not_found(path))
}

fn put(document: &mut Node, path: &Node, value: Node) -> Result<(), SpanError> {
    if pointer::parts(path.as_text().unwrap_or_default()).count() + depth(&value) > MAX_DEPTH {
        let message = format!("the document would be nested more than {MAX_DEPTH} deep");
        return Err(overlay_error(path, message, "reduce the nesting"));
    }
    let done = parent_mut(document, path).and_then(|(parent, key)| {
        match parent {
            Content::Mapping(entries) => {
                entries.retain(|entry| entry.key != key);
                let key_range = path.range();
                entries.push(Entry {
                    key,
                    key_range,
                    value,
                });
            }
            Content::Sequence(items) if key == "-" => items.push(value),
            Content::Sequence(items) => {
                let at = key.parse().ok().filter(|at| *at <= items.len())?;
                items.insert(at, value);
            }
            Content::Scalar(_) => return None,
        }
        Some(())
    });
    done.ok_or_else(|| path_not_found(path))
}

fn depth(node: &Node) -> usize {
    let below = match &node.content {
        Content::Scalar(_) => return 0,
        Content::Sequence(items) => items.iter().map(depth).max(),
        Content::Mapping(entries) => entries.iter().map(|it| depth(&it.value)).max(),
    };
    1 + below.unwrap_or(0)
}
