//! Parses and matches `.kelsonignore` files, which have the syntax and semantics of `.gitignore`.
//! Git's own ignore files are not read.
//!
//! The `ignore` crate does the matching. git2 would consult the working tree's `.gitignore` files,
//! but a commit must mean the same wherever it is read. A test compares the results with `git
//! check-ignore`.

use std::sync::Arc;

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use kelson_reconciler_core::manifest::{DecodeCause, DecodeError, decode_text};

use super::ignore_syntax::{is_pattern, translate};
use super::limits::MAX_IGNORE_PATTERNS;
use super::listing::TreeErrorKind;
use super::object_id::BlobId;
use super::path::below;

/// The name of an ignore file.
pub(super) const FILE_NAME: &str = ".kelsonignore";

/// The patterns of one ignore file.
#[derive(Debug, Clone)]
pub(super) struct IgnoreFile {
    patterns: Gitignore,
}

/// Why an ignore file is unusable, and the position of the error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IgnoreFileError {
    /// The error message.
    pub(super) reason: &'static str,
    /// The line, from 1, or 0 for the whole file.
    pub(super) line: u32,
    /// The column in characters, from 1, or 0 for the whole file.
    pub(super) column: u32,
}

impl IgnoreFileError {
    /// An error about the whole file.
    pub(super) fn whole_file(reason: &'static str) -> Self {
        Self {
            reason,
            line: 0,
            column: 0,
        }
    }

    fn undecodable(DecodeError { cause, position }: DecodeError) -> Self {
        Self {
            reason: match cause {
                DecodeCause::Utf8 => "it is not UTF-8",
                DecodeCause::Utf16 => "it is not valid UTF-16",
                DecodeCause::Nul => "it is binary, UTF-32, or UTF-16 without a byte order mark",
            },
            line: position.line,
            column: position.column,
        }
    }

    /// Converts to the cause of a listing error.
    pub(super) fn cause(self) -> TreeErrorKind {
        let Self {
            reason,
            line,
            column,
        } = self;
        TreeErrorKind::BadIgnoreFile {
            reason,
            line,
            column,
        }
    }
}

impl IgnoreFile {
    /// Parses an ignore file.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, IgnoreFileError> {
        let text = decode_text(bytes).map_err(IgnoreFileError::undecodable)?;
        let lines = text
            .split('\n')
            .map(|it| it.strip_suffix('\r').unwrap_or(it));
        let lines = (1..).zip(lines).filter(|(_, it)| is_pattern(it));
        let mut builder = GitignoreBuilder::new(".");
        for (count, (line, pattern)) in lines.enumerate() {
            let bad = |reason| IgnoreFileError {
                reason,
                line,
                column: 1,
            };
            if count == MAX_IGNORE_PATTERNS {
                return Err(bad("it has more than 1000 patterns"));
            }
            if let Some(pattern) = translate(pattern) {
                let added = builder.add_line(None, &pattern);
                added.map_err(|_| bad("it has an invalid pattern"))?;
            }
        }
        let patterns = builder.build();
        let patterns =
            patterns.map_err(|_| IgnoreFileError::whole_file("its patterns are too complex"))?;
        Ok(Self { patterns })
    }

    /// Whether a path is ignored, or `None` if no pattern matches. The last match wins.
    pub(super) fn is_ignored(&self, path: &str, is_directory: bool) -> Option<bool> {
        let found = self.patterns.matched(path, is_directory);
        (!found.is_none()).then(|| found.is_ignore())
    }
}

/// The ignore files that apply to a directory: its own and those of its ancestors.
#[derive(Debug, Clone, Default)]
pub(super) struct IgnoreStack {
    levels: Vec<Level>,
}

#[derive(Debug, Clone)]
struct Level {
    directory: Arc<str>,
    blob: BlobId,
    file: Arc<IgnoreFile>,
}

impl IgnoreStack {
    /// Adds the file of a subdirectory.
    pub(super) fn with(&self, directory: &str, blob: BlobId, file: Arc<IgnoreFile>) -> Self {
        let mut levels = self.levels.clone();
        levels.push(Level {
            directory: Arc::from(directory),
            blob,
            file,
        });
        Self { levels }
    }

    /// Whether a path is ignored, given that its directory is not. The deepest file with a match
    /// wins.
    pub(super) fn ignores(&self, path: &str, is_directory: bool) -> bool {
        self.levels
            .iter()
            .rev()
            .find_map(|level| {
                level
                    .file
                    .is_ignored(below(path, &level.directory)?, is_directory)
            })
            .unwrap_or(false)
    }

    /// The IDs of the ignore files. With a directory's path and content, they determine its
    /// listing.
    pub(super) fn blob_ids(&self) -> Vec<BlobId> {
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
            .fold(IgnoreStack::default(), |stack, (directory, text)| {
                stack.with(
                    directory,
                    BlobId::from_bytes([0; 20]),
                    Arc::new(IgnoreFile::parse(text.as_bytes()).unwrap()),
                )
            })
    }

    #[test]
    fn the_last_matching_pattern_wins() {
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
    fn an_unusable_file_reports_the_reason() {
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
