//! Resolves merge keys (`<<`), and drops the top-level `x-` fields that hold their anchors.
//!
//! Aliases are already expanded and counted, so this never makes a document larger.

use std::collections::BTreeSet;

use kelson_model::code::Code;
use kelson_model::report::API_VERSION;

use super::tree::{Content, Entry, Node};
use crate::manifest::diagnostics::error::SpanError;

/// Rewrites a document in place.
pub(super) fn resolve(document: &mut Node, errors: &mut Vec<SpanError>) {
    merge(document, errors);
    if document.at("/apiVersion").and_then(Node::as_text) == Some(API_VERSION)
        && let Content::Mapping(entries) = &mut document.content
    {
        entries.retain(|entry| !entry.key.starts_with("x-"));
    }
}

/// A quoted `"<<"` is an ordinary key.
fn is_merge_key(entry: &Entry) -> bool {
    entry.key == "<<" && entry.key_range.start.column + 2 == entry.key_range.end.column
}

/// Explicit keys take precedence over merged ones, and earlier mappings over later ones.
fn merge(node: &mut Node, errors: &mut Vec<SpanError>) {
    let entries = match &mut node.content {
        Content::Scalar(_) => return,
        Content::Sequence(items) => return items.iter_mut().for_each(|it| merge(it, errors)),
        Content::Mapping(entries) => entries,
    };
    for entry in entries.iter_mut() {
        merge(&mut entry.value, errors);
    }
    if !entries.iter().any(is_merge_key) {
        return;
    }
    // Only the foreign dialect allows several.
    let merged = Vec::from_iter(entries.extract_if(.., |entry| is_merge_key(entry)));
    let sources = merged
        .into_iter()
        .flat_map(|entry| match entry.value.content {
            Content::Sequence(items) => items,
            Content::Scalar(_) | Content::Mapping(_) => vec![entry.value],
        });
    let mut keys: BTreeSet<String> = entries.iter().map(|it| it.key.clone()).collect();
    for source in sources {
        if let Content::Mapping(merged) = source.content {
            entries.extend(merged.into_iter().filter(|it| keys.insert(it.key.clone())));
        } else {
            let message = format!("<< merges mappings, and this is {}", source.describe());
            let hint = "write `<<: *name` or `<<: [*first, *second]`";
            errors.push(SpanError::at_value(Code::WrongType, &source, message, hint));
        }
    }
}
