//! Normalizes and joins repository paths. They are UTF-8, relative to the root, separated by `/`,
//! and free of `.` and `..`.

use super::error::SourceError;

/// The longest path that Linux can open.
const MAX_PATH_BYTES: usize = 4096;

/// Normalizes a user-supplied path. The root is the empty string.
pub(super) fn normalised(path: &str) -> Result<String, SourceError> {
    let bad = |reason| SourceError::BadPath {
        path: truncate(path),
        reason,
    };
    if path.len() > MAX_PATH_BYTES {
        return Err(bad("it is longer than 4096 bytes"));
    }
    if path.starts_with('/') {
        return Err(bad("it is absolute"));
    }
    if path.contains('\0') {
        return Err(bad("it contains a zero byte"));
    }
    let mut names: Vec<&str> = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => {
                names
                    .pop()
                    .ok_or_else(|| bad("it points outside the repository"))?;
            }
            name => names.push(name),
        }
    }
    Ok(names.join("/"))
}

/// Joins a directory, which may be the root, and a name.
pub(super) fn joined(directory: &str, name: &str) -> String {
    if directory.is_empty() {
        name.to_owned()
    } else {
        format!("{directory}/{name}")
    }
}

/// Returns `path` relative to `directory`, if it is below it.
pub(super) fn below<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    if directory.is_empty() {
        return Some(path);
    }
    path.strip_prefix(directory)?.strip_prefix('/')
}

/// The directories from the root down to `directory`, inclusive.
pub(super) fn directories_down_to(directory: &str) -> impl Iterator<Item = &str> {
    let inner = directory
        .match_indices('/')
        .map(|(at, _)| directory.split_at(at).0);
    std::iter::once("")
        .chain(inner)
        .chain((!directory.is_empty()).then_some(directory))
}

fn truncate(text: &str) -> String {
    text.chars().take(200).collect()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn paths_are_normalized() {
        for (written, wanted) in [
            ("", ""),
            (".", ""),
            ("./a//b/", "a/b"),
            ("a/../b", "b"),
            ("a/./b/..", "a"),
            ("ä/b c", "ä/b c"),
        ] {
            assert_eq!(normalised(written).unwrap(), wanted, "{written}");
        }
    }

    #[test]
    fn a_path_cannot_leave_the_repository() {
        for written in ["/etc/passwd", "..", "a/../../b", "a\0b"] {
            assert!(
                matches!(normalised(written), Err(SourceError::BadPath { .. })),
                "{written}"
            );
        }
        assert!(matches!(
            normalised(&"a/".repeat(4000)),
            Err(SourceError::BadPath { .. })
        ));
    }

    #[test]
    fn directories_are_listed_from_the_root_down() {
        assert_eq!(directories_down_to("").collect::<Vec<_>>(), [""]);
        assert_eq!(
            directories_down_to("a/b/c").collect::<Vec<_>>(),
            ["", "a", "a/b", "a/b/c"]
        );
    }

    #[test]
    fn below_matches_whole_segments() {
        assert_eq!(below("kelson/a.yaml", "kelson"), Some("a.yaml"));
        assert_eq!(below("kelson2/a.yaml", "kelson"), None);
        assert_eq!(below("kelson", "kelson"), None);
        assert_eq!(below("a.yaml", ""), Some("a.yaml"));
    }
}
