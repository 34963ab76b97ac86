//! `.kelsonignore`: the syntax and meaning of `.gitignore`, and nothing of git's own ignore files.
//!
//! The `ignore` crate matches it. git2 would consult the `.gitignore` files of the working tree,
//! and a commit must mean the same wherever it is read. A test compares the results with
//! `git check-ignore`.

use std::sync::Arc;

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use kelson_reconciler_core::manifest::Utf16;

use super::ignore_syntax::{is_pattern, translate};
use super::limits::IGNORE_PATTERNS;
use super::listing::FaultCause;
use super::object_id::BlobId;
use super::path::below;

/// The name of such a file.
pub(super) const FILE_NAME: &str = ".kelsonignore";

/// Holds the patterns of one file.
#[derive(Debug, Clone)]
pub(super) struct IgnoreFile {
    patterns: Gitignore,
}

/// Why a file cannot be used, and where in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BadIgnore {
    /// Why.
    pub(super) reason: &'static str,
    /// Begins at 1; 0 where the whole file is at fault.
    pub(super) line: u32,
    /// Begins at 1, in characters; 0 where the whole file is at fault.
    pub(super) column: u32,
}

impl BadIgnore {
    /// The whole file is at fault.
    pub(super) fn whole(reason: &'static str) -> Self {
        Self {
            reason,
            line: 0,
            column: 0,
        }
    }

    /// The byte after these is at fault.
    fn after(reason: &'static str, good: &[u8]) -> Self {
        let number = |count: usize| u32::try_from(count + 1).unwrap_or(u32::MAX);
        let line_start = good
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |at| at + 1);
        let before = String::from_utf8_lossy(good.get(line_start..).unwrap_or_default());
        Self {
            reason,
            line: number(good.iter().filter(|byte| **byte == b'\n').count()),
            column: number(before.chars().count()),
        }
    }

    /// As what is wrong with a listing.
    pub(super) fn cause(self) -> FaultCause {
        let Self {
            reason,
            line,
            column,
        } = self;
        FaultCause::BadIgnoreFile {
            reason,
            line,
            column,
        }
    }
}

impl IgnoreFile {
    /// Reads a file; the error says why and where it cannot be used.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, BadIgnore> {
        let decoded = Utf16::detect(bytes).map(|it| it.decode(bytes)).transpose();
        let decoded =
            decoded.map_err(|good| BadIgnore::after("it is not valid UTF-16", good.as_bytes()))?;
        let bytes = decoded.as_ref().map_or(bytes, String::as_bytes);
        let text = std::str::from_utf8(bytes).map_err(|error| {
            let good = bytes.get(..error.valid_up_to()).unwrap_or_default();
            BadIgnore::after("it is not UTF-8", good)
        })?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let lines = text
            .split('\n')
            .map(|it| it.strip_suffix('\r').unwrap_or(it));
        let lines = (1..).zip(lines).filter(|(_, it)| is_pattern(it));
        let mut builder = GitignoreBuilder::new(".");
        for (count, (line, pattern)) in lines.enumerate() {
            let bad = |reason| BadIgnore {
                reason,
                line,
                column: 1,
            };
            if count == IGNORE_PATTERNS {
                return Err(bad("it has more than 1000 patterns"));
            }
            if let Some(pattern) = translate(pattern) {
                let added = builder.add_line(None, &pattern);
                added.map_err(|_| bad("it has an invalid pattern"))?;
            }
        }
        let patterns = builder.build();
        let patterns = patterns.map_err(|_| BadIgnore::whole("its patterns are too complex"))?;
        Ok(Self { patterns })
    }

    /// Says whether a path is ignored, if any pattern speaks of it; the last one that does wins.
    pub(super) fn verdict(&self, path: &str, is_folder: bool) -> Option<bool> {
        let found = self.patterns.matched(path, is_folder);
        (!found.is_none()).then(|| found.is_ignore())
    }
}

/// Holds the ignore files that speak of one folder: its own, and those of the folders above.
#[derive(Debug, Clone, Default)]
pub(super) struct IgnoreStack {
    levels: Vec<Level>,
}

#[derive(Debug, Clone)]
struct Level {
    folder: Arc<str>,
    blob: BlobId,
    file: Arc<IgnoreFile>,
}

impl IgnoreStack {
    /// Adds the file of a deeper folder.
    pub(super) fn with(&self, folder: &str, blob: BlobId, file: Arc<IgnoreFile>) -> Self {
        let mut levels = self.levels.clone();
        levels.push(Level {
            folder: Arc::from(folder),
            blob,
            file,
        });
        Self { levels }
    }

    /// Tells whether something is ignored whose folder is not. The deepest file that speaks of it
    /// wins.
    pub(super) fn ignores(&self, path: &str, is_folder: bool) -> bool {
        self.levels
            .iter()
            .rev()
            .find_map(|level| level.file.verdict(below(path, &level.folder)?, is_folder))
            .unwrap_or(false)
    }

    /// Names the files that speak; together with a folder's path and content, it fixes what the
    /// folder lists.
    pub(super) fn names(&self) -> Vec<BlobId> {
        self.levels.iter().map(|level| level.blob).collect()
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn stack(files: &[(&str, &str)]) -> IgnoreStack {
        files
            .iter()
            .fold(IgnoreStack::default(), |stack, (folder, text)| {
                stack.with(
                    folder,
                    BlobId::from_bytes([0; 20]),
                    Arc::new(IgnoreFile::parse(text.as_bytes()).unwrap()),
                )
            })
    }

    #[test]
    fn the_last_pattern_that_speaks_wins() {
        let stack = stack(&[("", "*.yaml\n!keep.yaml\n")]);
        assert!(stack.ignores("a/b.yaml", false));
        assert!(!stack.ignores("a/keep.yaml", false));
        assert!(!stack.ignores("a/b.yml", false));
    }

    #[test]
    fn a_deeper_file_wins() {
        let stack = stack(&[("", "*.yaml\n"), ("a", "!b.yaml\n")]);
        assert!(!stack.ignores("a/b.yaml", false));
        assert!(stack.ignores("a/c.yaml", false));
        assert!(stack.ignores("b.yaml", false));
    }

    #[test]
    fn comments_and_spaces_and_line_ends_are_those_of_git() {
        let stack = stack(&[("", "\u{feff}# no\n\\#yes\r\nspaced   \nkept\\ \n\n/\n!\n")]);
        assert!(!stack.ignores("# no", false));
        assert!(stack.ignores("#yes", false));
        assert!(stack.ignores("spaced", false));
        assert!(stack.ignores("kept ", false));
        assert!(!stack.ignores("kept", false));
    }

    #[test]
    fn what_cannot_be_used_says_why() {
        let wrong = |bytes: &[u8]| {
            let wrong = IgnoreFile::parse(bytes).unwrap_err();
            (wrong.reason, wrong.line, wrong.column)
        };
        assert_eq!(wrong(b"\xff"), ("it is not UTF-8", 1, 1));
        assert_eq!(
            wrong(
                "a\n\u{e9}b"
                    .as_bytes()
                    .iter()
                    .chain(b"\xff")
                    .copied()
                    .collect::<Vec<_>>()
                    .as_slice()
            ),
            ("it is not UTF-8", 2, 3)
        );
        assert_eq!(
            wrong(
                "# no pattern\n"
                    .to_owned()
                    .repeat(5)
                    .as_bytes()
                    .iter()
                    .chain("x\n".repeat(2000).as_bytes())
                    .copied()
                    .collect::<Vec<_>>()
                    .as_slice()
            ),
            ("it has more than 1000 patterns", 1006, 1)
        );
        assert!(IgnoreFile::parse("x\n".repeat(1000).as_bytes()).is_ok());
    }
}
