//! A patch by which a manifest says what was set by hand.

use serde_json::Value;
use similar::TextDiff;

use super::loading::commit::LoadedObject;

/// The unified diff that writes values, each at its JSON pointer, into the file of an object; and
/// those that it leaves out, because they do not stand there as one plain value on one line.
pub fn patch_of(
    object: &LoadedObject,
    text: &str,
    values: Vec<(String, Value)>,
) -> (String, Vec<(String, Value)>) {
    let (mut edits, mut left) = (Vec::new(), Vec::new());
    for (pointer, value) in values {
        let (range, alias) = object.spans.range(&pointer);
        let is_plain = value.is_string() || value.is_number() || value.is_boolean();
        let is_there = object.spans.is_written(&pointer) && alias.is_none();
        match is_plain && is_there && range.start.line == range.end.line {
            true => edits.push((range.start, range.end, value.to_string())),
            false => left.push((pointer, value)),
        }
    }
    // From the end, so that each finds its place where it was.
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
        unified(&object.desired.origin.file, text, &lines.concat()),
        left,
    )
}

/// What `git apply` takes to make one text of a file into another.
pub(super) fn unified(file: &str, before: &str, after: &str) -> String {
    let diff = TextDiff::from_lines(before, after);
    let mut diff = diff.unified_diff();
    let patch = diff.header(&format!("a/{file}"), &format!("b/{file}"));
    patch.to_string()
}
