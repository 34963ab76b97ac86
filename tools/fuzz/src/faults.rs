//! The invariants of the errors of every load.

use kelson_model::source::{Fault, Replacement};
use kelson_reconciler_core::manifest::{LoadedCommit, MAX_DIAGNOSTICS};
use kelson_reconciler_core::render::{replacement_line, source_snippet};

use crate::commit::Commit;

/// The size limit of an error message, whatever it quotes.
const MAX_MESSAGE_BYTES: usize = 4096;
const MAX_SOURCE_CHARS: usize = 200;

/// Asserts that errors are bounded and have positions, and that no invalid file gives an object.
pub(crate) fn hold_load(commit: &Commit, loaded: &LoadedCommit) {
    assert!(loaded.faults.len() <= MAX_DIAGNOSTICS);
    for fault in &loaded.faults {
        assert_valid_error(commit, fault);
    }
    for object in loaded.objects.iter() {
        let origin = &object.desired.origin;
        let fault = loaded.faults.iter().find(|it| it.file == origin.file);
        assert_eq!(fault, None, "a file with a fault gives an object");
        let place = (origin.line, origin.column.unwrap_or(1));
        assert!(has_place(commit, &origin.file, place), "{origin:?}");
    }
}

/// Asserts that an error is bounded, can be rendered, and names only existing positions.
pub(crate) fn assert_valid_error(commit: &Commit, fault: &Fault) {
    let words = fault.message.len() + fault.hint.len();
    assert!((1..=MAX_MESSAGE_BYTES).contains(&words), "{fault:?}");
    assert!(fault.source_line.chars().count() <= MAX_SOURCE_CHARS);
    assert!(fault.related.len() <= Fault::MAX_RELATED);
    let (start, end) = (
        (fault.line, fault.column),
        (fault.end_line, fault.end_column),
    );
    assert!(end == (0, 0) || start <= end, "ends too early: {fault:?}");
    let mut places = vec![(&fault.file, start), (&fault.file, end)];
    places.retain(|(_, place)| *place != (0, 0));
    let related = fault.related.iter();
    places.extend(related.map(|it| (&it.file, (it.line, it.column))));
    if let Some(new) = &fault.replacement {
        let (start, end) = ((new.line, new.column), (new.end_line, new.end_column));
        assert!(start <= end, "its replacement ends too early: {fault:?}");
        assert!(new.text.len() <= Replacement::MAX_TEXT);
        places.extend([(&fault.file, start), (&fault.file, end)]);
    }
    for (file, place) in places {
        assert!(has_place(commit, file, place), "no {place:?}: {fault:?}");
    }
    drop((source_snippet(fault), replacement_line(fault)));
}

/// Whether a file has a line and a column. The end of a line counts, and a last line without an end
/// is taken to have one.
fn has_place(commit: &Commit, file: &str, (line, column): (u32, u32)) -> bool {
    let Some(bytes) = commit.0.get(file) else {
        return false;
    };
    let mut text = String::from_utf8_lossy(bytes).replace("\r\n", "\n");
    if !text.ends_with(['\n', '\r']) {
        text.push('\n');
    }
    let mut lines = (1..).zip(text.split(['\n', '\r']));
    lines.any(|(number, text)| {
        number == line && (1..=text.chars().count() + 1).contains(&(column as usize))
    })
}
