//! The binary that the service manager started, as it describes itself to the installed one.

use std::path::PathBuf;

use semver::Version;

/// Holds `VERSION PATH`, and survives each later `exec`.
pub(super) const VARIABLE: &str = "KELSON_STARTED_BINARY";

/// A binary that has executed the one installed through git.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StartedBinary {
    /// Its release version.
    pub(crate) version: String,
    pub(super) path: PathBuf,
}

impl StartedBinary {
    /// The binary that started this process, if it is a later release than this one.
    pub(super) fn if_newer() -> Option<Self> {
        Self::parse(&std::env::var(VARIABLE).ok()?, kelson_kernel::version())
    }

    fn parse(text: &str, own: &str) -> Option<Self> {
        let (version, path) = text.split_once(' ')?;
        (Version::parse(version).ok()? > Version::parse(own).ok()?).then(|| Self {
            version: version.to_owned(),
            path: path.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_release_counts() {
        let path = |text| StartedBinary::parse(text, "0.9.0").map(|it| it.path);
        assert_eq!(path("0.10.0 /my bin/kelson"), Some("/my bin/kelson".into()));
        for other in ["0.9.0 /kelson", "0.8.1 /kelson", "new /kelson", ""] {
            assert_eq!(path(other), None);
        }
    }
}
