//! A commit of several files, of which some may be overlays.

use crate::commit::{Commit, Reader, answer};
use crate::faults::hold_load;

const MAX_FILES: usize = 8;
const MAX_SELECTED: usize = 3;

/// Takes the input for a commit: a line `#> PATH` begins a file.
///
/// # Panics
/// An error is unbounded or has no position in the file that it names, or a reader that has seen
/// another commit or overlay gives another result than a new one.
pub fn overlays(input: &[u8]) {
    let commit = commit_of(input);
    let mut reader = Reader::default();
    let plain = reader.load(&commit, None);
    hold_load(&commit, &plain);
    for name in plain.overlays.iter().take(MAX_SELECTED) {
        // All lines of one file move, so that nothing which is remembered of it is right.
        let mut before = commit.clone();
        if let Some(bytes) = before.0.values_mut().nth(input.len() % commit.0.len()) {
            bytes.insert(0, b'\n');
        }
        reader.load(&before, Some(name));
        let rendered = reader.load(&commit, Some(name));
        hold_load(&commit, &rendered);
        assert_eq!(answer(&rendered), answer(&commit.load(Some(name))));
    }
}

fn commit_of(input: &[u8]) -> Commit {
    let mut commit = Commit::default();
    let mut path = "first.yaml";
    for line in input.split_inclusive(|byte| *byte == b'\n') {
        match path_in(line).filter(|_| commit.0.len() < MAX_FILES) {
            Some(next) => path = next,
            None => commit.0.entry(path.to_owned()).or_default().extend(line),
        }
    }
    commit
}

/// Only what a listing could have.
fn path_in(line: &[u8]) -> Option<&str> {
    let path = str::from_utf8(line.strip_prefix(b"#> ")?).ok()?.trim_end();
    let is_name = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_lowercase());
    let mut parts = path.strip_suffix(".yaml")?.split('/');
    (path.len() <= 64 && parts.all(is_name)).then_some(path)
}
