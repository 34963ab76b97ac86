//! Detects fields that are siblings of their intended parent, and suggests the indentation that
//! fixes them.

use serde_json::Value;

use super::error::{Rewrite, SpanError};
use super::suggestions::nearest;
use crate::manifest::schema::normalize::resolve;
use crate::manifest::yaml::indent::indented;
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::tree::{Content, Entry, Node, ScalarType};
use kelson_model::code::Code;

/// The indentation used below a field that has no children yet.
const INDENT_STEP: u32 = 2;

/// Whether a field has nothing after its colon.
pub(crate) fn is_empty(entry: &Entry) -> bool {
    matches!(&entry.value.content, Content::Scalar(scalar)
        if scalar.scalar_type == ScalarType::Null && scalar.text.is_empty())
}

/// The schema of the property `key`.
fn field_schema<'a>(root: &'a Value, schema: &'a Value, key: &str) -> Option<&'a Value> {
    Some(resolve(root, schema.get("properties")?.get(key)?))
}

/// Reindents `entry` as a child of `parent`, whose schema is `schema`.
///
/// Later children of `parent` may have been parsed as children of `entry`. They keep their
/// indentation.
pub(crate) fn indented_below(
    entry: &Entry,
    parent: &Entry,
    schema: &Value,
    lines: &Lines<'_>,
) -> Option<Rewrite> {
    let start = entry.key_range.start;
    if start.column != parent.key_range.start.column || parent.value.alias_range.is_some() {
        return None;
    }
    let extra_indent = if is_empty(parent) {
        INDENT_STEP
    } else {
        let field = parent.value.as_mapping()?.first()?.key_range.start;
        let is_block = field.line > parent.key_range.start.line;
        field
            .column
            .checked_sub(start.column)
            .filter(|extra_indent| is_block && *extra_indent > 0)?
    };
    let own = own_fields(entry, schema);
    let children = last_fields(&entry.value);
    if let Some(others) = children.get(own..)
        && let Some(first) = others.first()
    {
        let fits = |other: &Entry| {
            let is_new = parent.value.get(&other.key).is_none();
            is_new && field_schema(schema, schema, &other.key).is_some()
        };
        if first.key_range.start.column != start.column + extra_indent || !others.iter().all(fits) {
            return None;
        }
    }
    let last = match own.checked_sub(1).and_then(|at| children.get(at)) {
        Some(child) => last_line(child),
        None if children.is_empty() => last_line(entry),
        None => start.line,
    };
    reindent(entry, last, extra_indent, lines)
}

/// The entries of a mapping, or of the last item of a sequence.
fn last_fields(value: &Node) -> &[Entry] {
    match &value.content {
        Content::Mapping(entries) => entries,
        Content::Sequence(items) => items.last().and_then(Node::as_mapping).unwrap_or_default(),
        Content::Scalar(_) => &[],
    }
}

/// Counts the trailing fields that really belong to `entry`: those before the first that it does
/// not accept but its parent's `schema` does.
fn own_fields(entry: &Entry, schema: &Value) -> usize {
    let children = last_fields(&entry.value);
    let own = field_schema(schema, schema, &entry.key).and_then(|own| match entry.value.content {
        Content::Sequence(_) => Some(resolve(schema, own.get("items")?)),
        Content::Mapping(_) | Content::Scalar(_) => Some(own),
    });
    let is_other = |child: &Entry| {
        own.is_some_and(|own| {
            own.get("properties").is_some() && field_schema(schema, own, &child.key).is_none()
        }) && field_schema(schema, schema, &child.key).is_some()
    };
    let first = children.iter().position(is_other);
    first.unwrap_or(children.len())
}

/// The last line of an entry.
fn last_line(entry: &Entry) -> u32 {
    entry.value.last().max(entry.key_range.end).line
}

fn reindent(entry: &Entry, last: u32, extra_indent: u32, lines: &Lines<'_>) -> Option<Rewrite> {
    let number = |number: u32| usize::try_from(number).ok();
    let first = number(entry.key_range.start.line)?;
    // Values set by an overlay are not in this file.
    if first.max(number(last)?) > lines.count() {
        return None;
    }
    let (range, text) = indented(lines, first, number(last)?, number(extra_indent)?);
    Some(Rewrite::certain(range, text))
}

/// If a field is empty and the following unknown fields are valid children of it, replaces their
/// hints with one to indent them, and drops the type error of the empty field.
pub(crate) fn suggest_nesting(
    errors: &mut Vec<SpanError>,
    node: &Node,
    schema: &Value,
    lines: &Lines<'_>,
) {
    if errors.iter().any(|error| error.code == Code::UnknownField) {
        visit(errors, node, schema, schema, lines);
    }
}

fn visit(
    errors: &mut Vec<SpanError>,
    node: &Node,
    root: &Value,
    schema: &Value,
    lines: &Lines<'_>,
) {
    let entries = node.as_mapping().unwrap_or_default();
    for (at, entry) in entries.iter().enumerate() {
        let Some(field) = field_schema(root, schema, &entry.key) else {
            continue;
        };
        if !is_empty(entry) {
            visit(errors, &entry.value, root, field, lines);
            continue;
        }
        let following = entries.iter().skip(at + 1);
        let misplaced: Vec<&Entry> = following
            .take_while(|it| belongs(root, schema, field, it))
            .collect();
        let mut is_any = false;
        for other in misplaced {
            let is_its = |error: &&mut SpanError| {
                error.code == Code::UnknownField && error.position == other.key_range.start
            };
            let Some(error) = errors.iter_mut().find(is_its) else {
                continue;
            };
            is_any = true;
            let (name, key) = (&entry.key, &other.key);
            error.hint = format!("indent it below `{name}:`, which is empty without it: `{key}`");
            error
                .related
                .push((entry.key_range.start, format!("{name} is here")));
            let is_block = other.key_range.start.column == entry.key_range.start.column
                && other.key_range.start.line > entry.key_range.start.line
                && node.alias_range.is_none();
            error.replacement = reindent(other, last_line(other), INDENT_STEP, lines)
                .filter(|_| is_block)
                .map(Box::new);
        }
        if is_any {
            errors.retain(|error| {
                error.code != Code::WrongType || error.position != entry.value.position
            });
        }
    }
}

/// Whether an entry is unknown in the `parent` schema but valid in `field`.
fn belongs(root: &Value, parent: &Value, field: &Value, entry: &Entry) -> bool {
    let known = parent.get("properties").and_then(Value::as_object);
    if known.is_none_or(|known| known.contains_key(&entry.key)) {
        return false;
    }
    if field_schema(root, field, &entry.key).is_some() {
        return true;
    }
    // A string map with arbitrary keys, such as labels or environment variables.
    let is_string_map = field
        .pointer("/additionalProperties/type")
        .is_some_and(|kind| kind == "string");
    let is_typo =
        known.is_some_and(|known| nearest(&entry.key, known.keys().map(String::as_str)).is_some());
    is_string_map && !is_typo && matches!(entry.value.content, Content::Scalar(_))
}
