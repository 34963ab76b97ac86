//! Writes manual changes back to a manifest, and shows an edit as a patch.

use serde_json::Value;
use similar::TextDiff;

use super::loading::commit::LoadedObject;
use super::yaml::editor::{Editor, Placement};

/// Sets each value at its JSON pointer in the object's file. Returns the new content, and the
/// values that were skipped because the file lacks them, or has them in an anchor.
pub fn edited_manifest(
    object: &LoadedObject,
    text: &str,
    values: Vec<(String, Value)>,
) -> (String, Vec<(String, Value)>) {
    let (mut edited, mut skipped) = (text.to_owned(), Vec::new());
    let document = Editor::new(text).document_at(object.desired.origin.line);
    for (pointer, value) in values {
        let is_scalar = value.is_string() || value.is_number() || value.is_boolean();
        let editor = Editor::new(&edited);
        let is_literal = |it: &usize| {
            let node = editor.at(*it, &pointer);
            is_scalar && node.is_some_and(|it| it.alias_range.is_none())
        };
        let new = document
            .filter(is_literal)
            .and_then(|it| editor.set(it, &pointer, &value.to_string(), Placement::Last));
        match new {
            Some(new) => edited = new,
            None => skipped.push((pointer, value)),
        }
    }
    (edited, skipped)
}

/// A diff between two versions of a file, in the format of `git apply`.
pub fn unified_diff(file: &str, before: &str, after: &str) -> String {
    let diff = TextDiff::from_lines(before, after);
    let mut diff = diff.unified_diff();
    let patch = diff.header(&format!("a/{file}"), &format!("b/{file}"));
    patch.to_string()
}
