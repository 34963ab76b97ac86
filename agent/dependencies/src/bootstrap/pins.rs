//! The pinned versions.

use std::path::Path;

use super::micromamba;
use crate::lockfile::Packages;
use crate::{Client, Lockfile};

/// A program that can be fetched.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Tool {
    Micromamba,
    Java,
    Maven,
    Python,
}

impl Tool {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Micromamba => "micromamba",
            Self::Java => "Java",
            Self::Maven => "Maven",
            Self::Python => "Python with pip",
        }
    }

    /// Its packages; `None` if none are pinned for this platform.
    pub(crate) fn lockfile(self) -> Option<Lockfile> {
        // conda-forge builds for the GNU C library.
        let loaders = ["/lib64/ld-linux-x86-64.so.2", "/lib/ld-linux-aarch64.so.1"];
        if !loaders.iter().any(|it| Path::new(it).exists()) {
            return None;
        }
        let (text, package) = match self {
            Self::Micromamba => {
                return micromamba::pinned().map(|it| Lockfile::of(Packages::Micromamba(it)));
            }
            Self::Java => (include_str!("java.lock"), "openjdk"),
            Self::Maven => (include_str!("maven.lock"), "maven"),
            Self::Python => (include_str!("python.lock"), "python"),
        };
        let lockfile = Lockfile::parse(Client::Conda, text).ok();
        lockfile.filter(|it| it.has_conda_package(package))
    }
}
