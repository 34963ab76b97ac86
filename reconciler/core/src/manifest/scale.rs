//! Edits that change a count in a manifest and leave its comments and layout alone.

use std::fmt::Display;

use super::loading::commit::LoadedObject;
use super::overlay::amended_text;
use super::yaml::lines::Lines;
use super::yaml::parse::read;
use super::yaml::tree::{Content, Node, Position};

/// Candidates, smallest edit first, for the file of `object` or of its overlay, with `count` at the
/// JSON pointer. An anchor or a patch can be shared, so the caller must load a candidate and check
/// that no other value has changed.
pub fn scaled(object: &LoadedObject, text: &str, pointer: &str, count: u32) -> Vec<String> {
    let body = text.trim_start_matches('\u{feff}');
    let mark = text.strip_suffix(body).unwrap_or_default();
    let (documents, lines) = (read(body).documents, Lines::new(body));
    let document_at = |line: u32| documents.iter().rfind(|it| it.position.line <= line);
    let candidates = match object.overlay() {
        None => {
            let document = document_at(object.desired.origin.line);
            vec![
                document.and_then(|it| replace(it.at(pointer)?, &lines, count)),
                document.and_then(|it| insert(it, &lines, pointer, count)),
            ]
        }
        Some(overlay) => {
            let origin = object.origin_of(pointer);
            let is_patched = origin.file == overlay && object.spans.is_explicit(pointer);
            let in_place = document_at(origin.line)
                .filter(|_| is_patched)
                .and_then(|document| {
                    let position = Position {
                        line: origin.line,
                        column: origin.column?,
                    };
                    replace(document.at(&document.pointer_to(position)?)?, &lines, count)
                });
            // The count may come from any variable that has its value.
            let current = object.document().pointer(pointer).map(ToString::to_string);
            let variables = documents
                .iter()
                .filter_map(|it| it.at("/spec/vars")?.as_mapping());
            let variables = variables.flatten().filter(|it| match &it.value.content {
                Content::Scalar(scalar) => current.as_ref() == Some(&scalar.text),
                Content::Sequence(_) | Content::Mapping(_) => false,
            });
            let edits = variables.map(|it| replace(&it.value, &lines, count));
            edits
                .chain([in_place, add_patch(object, body, pointer, count)])
                .collect()
        }
    };
    candidates
        .into_iter()
        .flatten()
        .map(|it| format!("{mark}{it}"))
        .collect()
}

pub(super) fn replace(value: &Node, lines: &Lines<'_>, new: impl Display) -> Option<String> {
    let range = value.alias_range.unwrap_or(value.range());
    let before = lines.text().get(..lines.byte(range.start)?)?;
    let after = lines.text().get(lines.byte(range.end)?..)?;
    Some(format!("{before}{new}{after}"))
}

/// Adds the field before the first one that its parent spells out.
pub(super) fn insert(
    document: &Node,
    lines: &Lines<'_>,
    pointer: &str,
    value: impl Display,
) -> Option<String> {
    let (parent, key) = pointer.rsplit_once('/')?;
    let parent = document.at(parent)?;
    let keys = parent.as_mapping()?.iter().map(|it| it.key_range.start);
    let first = keys.filter(|it| *it >= parent.position).min()?;
    let text = lines.text();
    let separator = if text.get(lines.byte(parent.position)?..)?.starts_with('{') {
        ", ".to_owned()
    } else {
        let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
        let indent = usize::try_from(first.column.saturating_sub(1)).ok()?;
        format!("{newline}{:indent$}", "")
    };
    let (before, after) = text.split_at_checked(lines.byte(first)?)?;
    let quote = if after.starts_with('"') { "\"" } else { "" };
    Some(format!(
        "{before}{quote}{key}{quote}: {value}{separator}{after}"
    ))
}

fn add_patch(object: &LoadedObject, text: &str, pointer: &str, count: u32) -> Option<String> {
    let mut document = object.document();
    let (parent, key) = pointer.rsplit_once('/')?;
    document
        .pointer_mut(parent)?
        .as_object_mut()?
        .insert(key.to_owned(), count.into());
    amended_text(object, text, document.get_mut("spec")?.take(), &[pointer])
}
