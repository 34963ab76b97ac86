//! Turns an edit of a text file into a patch for `git apply`.

use std::path::Path;

use git2::{DiffOptions, Patch};
use kelson_reconciler_core::manifest::{decode_lossy, encode_like, unified_diff};

use super::error::SourceError;

/// The patch that gives a file the text `edited`, in the encoding of its `original` content. It is
/// empty if that changes nothing.
///
/// Git treats UTF-16 as binary, so such a patch follows a readable copy, which `git apply` skips.
///
/// # Errors
/// The binary patch cannot be encoded.
pub fn file_patch(path: &str, original: &[u8], edited: &str) -> Result<String, SourceError> {
    let new = encode_like(original, edited);
    if !original.contains(&0) {
        // A byte order mark is part of the first line.
        let (before, after) = (
            String::from_utf8_lossy(original),
            String::from_utf8_lossy(&new),
        );
        return Ok(unified_diff(path, &before, &after));
    }
    if new == original {
        return Ok(String::new());
    }
    let mut options = DiffOptions::new();
    options.force_binary(true).show_binary(true);
    let name = Some(Path::new(path));
    let binary = Patch::from_buffers(original, name, &new, name, Some(&mut options))
        .and_then(|mut patch| patch.to_buf())
        .map_err(SourceError::git("to make a binary patch"))?;
    let mut text = String::new();
    for line in unified_diff(path, &decode_lossy(original), edited).lines() {
        text.extend(["# ", line, "\n"]);
    }
    text.push_str(&String::from_utf8_lossy(&binary));
    Ok(text)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_testkit::TestRepo;

    use super::*;

    #[test]
    fn git_applies_the_patches_of_files_in_every_encoding_together() {
        let repo = TestRepo::init().unwrap();
        let marks = [
            ("little.yaml", &b"\xff\xfe"[..]),
            ("plain.yaml", &b""[..]),
            ("big.yaml", &b"\xfe\xff"[..]),
            ("marked.yaml", &b"\xef\xbb\xbf"[..]),
        ];
        let (before, after) = ("a: 1\nb: é\n", "a: 2\nb: é\n");
        let mut all = String::new();
        for (file, mark) in marks {
            let original = encode_like(mark, before);
            repo.write(file, &original).unwrap();
            assert_eq!(file_patch(file, &original, before).unwrap(), "");
            all.push_str(&file_patch(file, &original, after).unwrap());
        }
        assert!(all.contains("# -a: 1\n# +a: 2\n"), "{all}");
        repo.write("patch", &all).unwrap();
        repo.git(&["apply", "patch"]).unwrap();
        for (file, mark) in marks {
            let found = std::fs::read(repo.path().join(file)).unwrap();
            assert_eq!(found, encode_like(mark, after), "{file}");
        }
    }
}
