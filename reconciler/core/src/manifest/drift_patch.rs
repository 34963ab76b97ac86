//! Builds a patch that writes manual changes back to a manifest.

use serde_json::Value;
use similar::TextDiff;

use super::loading::commit::LoadedObject;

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
            true => edits.push((range.start, range.end, value.to_string())),
            false => skipped.push((pointer, value)),
        }
    }
    // Apply the edits in reverse, so that earlier positions stay valid.
    edits.sort();
    let mut lines: Vec<String> = text.split_inclusive('\n').map(str::to_owned).collect();
    let before = |place: u32| usize::try_from(place).unwrap_or(0).saturating_sub(1);
    for (start, end, value) in edits.into_iter().rev() {
        if let Some(line) = lines.get_mut(before(start.line)) {
            let head = line.chars().take(before(start.column));
            let tail = line.chars().skip(before(end.column));
            *line = head.chain(value.chars()).chain(tail).collect();
        }
    }
    (
        unified_diff(&object.desired.origin.file, text, &lines.concat()),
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
