//! Where a catalog is. An instance records it for upgrades.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The location of a catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Origin {
    /// Embedded in this binary.
    BuiltIn,
    /// A directory of packages; a relative path starts at the repository root.
    Directory(String),
    /// The directory of one package, likewise. Its siblings provide its dependencies.
    Package(String),
    /// A git repository.
    Git {
        /// Its URL or absolute path.
        url: String,
        /// A branch, tag or commit; by default the remote's `HEAD`.
        #[serde(default, rename = "ref", skip_serializing_if = "Option::is_none")]
        reference: Option<String>,
        /// Public keys. If there are any, one must have signed the commit.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        signers: Vec<String>,
        /// The commit that was fetched.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        commit: Option<String>,
    },
}

impl Origin {
    /// The keys that must sign it.
    pub fn signers(&self) -> &[String] {
        match self {
            Self::Git { signers, .. } => signers,
            Self::BuiltIn | Self::Directory(_) | Self::Package(_) => &[],
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BuiltIn => out.write_str("built-in"),
            Self::Directory(path) | Self::Package(path) => out.write_str(path),
            Self::Git { url, reference, .. } => match reference {
                Some(reference) => write!(out, "{url}#{reference}"),
                None => out.write_str(url),
            },
        }
    }
}
