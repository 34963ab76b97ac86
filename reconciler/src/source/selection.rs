//! Which files are manifests: the one rule, for commits and folders alike.
//!
//! Below `--path` if one is given, else below `kelson/` if it is there, else everywhere; `.yaml`
//! and `.yml`. Folders whose name starts with a dot are skipped, and so is what a `.kelsonignore`
//! names. The folder that holds the manifests is itself neither: it was chosen.

use super::ignore::IgnoreStack;
use super::listing::FaultCause;

/// The folder that is used where there is one.
pub(super) const USUAL_FOLDER: &str = "kelson";

/// Tells whether a name is that of a manifest.
pub(super) fn is_manifest_name(name: &[u8]) -> bool {
    [&b".yaml"[..], b".yml"]
        .iter()
        .any(|ending| name.len() > ending.len() && name.ends_with(ending))
}

/// Tells whether an entry that is no folder matters: a manifest, or a link that may hide some.
pub(super) fn is_looked_at(name: &[u8], is_link: bool) -> bool {
    is_manifest_name(name) || is_link && !is_skipped_folder(name) && str::from_utf8(name).is_ok()
}

/// The error for a link, unless it is ignored as a directory.
pub(super) fn link_fault(path: &str, stack: &IgnoreStack) -> Option<FaultCause> {
    if is_manifest_name(path.as_bytes()) || path == USUAL_FOLDER {
        return Some(FaultCause::Symlink);
    }
    (!stack.ignores(path, true)).then_some(FaultCause::LinkedDirectory { target: None })
}

/// Tells whether a folder is skipped by its name.
pub(super) fn is_skipped_folder(name: &[u8]) -> bool {
    name.starts_with(b".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_are_told_by_their_ending() {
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
