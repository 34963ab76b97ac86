//! Builds a patch that writes manual changes back to a manifest.

use serde_json::Value;
use similar::TextDiff;

use super::loading::commit::LoadedObject;
use super::yaml::editor::Editor;

/// Returns a unified diff that sets each value at its JSON pointer in the object's file, and the
/// values that were skipped because the file does not have them as a plain single-line scalar.
pub fn manifest_patch(
    object: &LoadedObject,
    text: &str,
    values: Vec<(String, Value)>,
) -> (String, Vec<(String, Value)>) {
    let (mut edits, mut skipped) = (Vec::new(), Vec::new());
    for (pointer, value) in values {
        let (range, alias) = object.spans.range(&pointer);
        let is_plain = value.is_string() || value.is_number() || value.is_boolean();
        let is_explicit = object.spans.is_explicit(&pointer) && alias.is_none();
        match is_plain && is_explicit && range.start.line == range.end.line {
            true => edits.push((range, value.to_string(), (pointer, value))),
            false => skipped.push((pointer, value)),
        }
    }
    let edited = Editor::new(text).splice(edits.iter().map(|it| (it.0, it.1.as_str())));
    let Some(edited) = edited else {
        skipped.extend(edits.into_iter().map(|it| it.2));
        return (String::new(), skipped);
    };
    (
        unified_diff(&object.desired.origin.file, text, &edited),
        skipped,
    )
}

/// A diff between two versions of a file, in the format of `git apply`.
pub(super) fn unified_diff(file: &str, before: &str, after: &str) -> String {
    let diff = TextDiff::from_lines(before, after);
    let mut diff = diff.unified_diff();
    let patch = diff.header(&format!("a/{file}"), &format!("b/{file}"));
    patch.to_string()
}
