//! Defines which files are manifests, for both commits and directories.
//!
//! Manifests are the `.yaml` and `.yml` files below `--path`, or else below `kelson/` if it exists,
//! or else anywhere. Dot directories and paths in a `.kelsonignore` are skipped. The manifest
//! directory itself is never skipped, because it was chosen explicitly.

use super::ignore::IgnoreStack;
use super::listing::TreeErrorKind;

/// The default manifest directory, if it exists.
pub(super) const DEFAULT_DIRECTORY: &str = "kelson";

/// Whether a file name has a manifest extension.
pub(super) fn is_manifest_name(name: &[u8]) -> bool {
    [&b".yaml"[..], b".yml"]
        .iter()
        .any(|extension| name.len() > extension.len() && name.ends_with(extension))
}

/// Whether a non-directory entry is relevant: a manifest, or a link that may hide some.
pub(super) fn is_candidate(name: &[u8], is_link: bool) -> bool {
    is_manifest_name(name) || is_link && !is_skipped_directory(name) && str::from_utf8(name).is_ok()
}

/// The error for a link, unless it is ignored as a directory.
pub(super) fn link_error(path: &str, stack: &IgnoreStack) -> Option<TreeErrorKind> {
    if is_manifest_name(path.as_bytes()) || path == DEFAULT_DIRECTORY {
        return Some(TreeErrorKind::Symlink);
    }
    (!stack.ignores(path, true)).then_some(TreeErrorKind::LinkedDirectory { target: None })
}

/// Whether a directory is skipped because of its name.
pub(super) fn is_skipped_directory(name: &[u8]) -> bool {
    name.starts_with(b".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_are_recognized_by_extension() {
        for (name, wanted) in [
            ("a.yaml", true),
            ("a.yml", true),
            (".a.yaml", true),
            ("a.yaml.bak", false),
            ("yaml", false),
            (".yaml", false),
            ("a.YAML", false),
            ("a.json", false),
        ] {
            assert_eq!(is_manifest_name(name.as_bytes()), wanted, "{name}");
        }
    }
}
