//! Loads the credentials of the user who runs a command.

use std::path::{Path, PathBuf};

use kelson_trust::{Addresses, Credentials, TrustDirectory};

use crate::exit::Failure;
use crate::installation::member_directory;
use crate::processes::admin_credentials::issue_local;

/// The default credentials file: `${XDG_CONFIG_HOME:-~/.config}/kelson/credentials`.
pub(crate) fn default_file() -> Option<PathBuf> {
    Some(user_directory("XDG_CONFIG_HOME", ".config")?.join("credentials"))
}

/// Where the members and the recovery epoch of each cluster are remembered.
pub(super) fn cluster_cache() -> Option<PathBuf> {
    Some(user_directory("XDG_CACHE_HOME", ".cache")?.join("clusters"))
}

/// Kelson's folder in one of the user's XDG base directories.
pub(crate) fn user_directory(variable: &str, in_home: &str) -> Option<PathBuf> {
    let absolute = |name: &str| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    absolute(variable)
        .or_else(|| absolute("HOME").map(|home| home.join(in_home)))
        .map(|base| base.join("kelson"))
}

/// Reads credentials.
///
/// # Errors
/// The file is unreadable or invalid.
pub(crate) fn load(file: &Path) -> Result<Credentials, Failure> {
    Credentials::load(file).map_err(|error| {
        Failure::usage(error.to_string())
            .with_hint("`kelson kernel init` or `kelson login` creates this file")
    })
}

/// The credentials in the default file. Without one, a user who can read the CA key of this node's
/// member, such as root, is an administrator.
///
/// # Errors
/// As [`load`].
pub(super) fn load_default() -> Result<Option<DefaultCredentials>, Failure> {
    let member = member_directory();
    let (credentials, file) = match default_file().filter(|file| file.exists()) {
        Some(file) => (load(&file)?, file),
        None if TrustDirectory::new(&member).identity_file().exists() => {
            let issued = issue_local(&member).map_err(|error| Failure::usage(format!("{error:#}")));
            (issued?, member)
        }
        None => return Ok(None),
    };
    Ok(Some(DefaultCredentials { credentials, file }))
}

/// Credentials that were not selected explicitly, with their file.
pub(super) struct DefaultCredentials {
    pub(super) credentials: Credentials,
    pub(super) file: PathBuf,
}

impl DefaultCredentials {
    /// Whether to use them for these addresses: they list one, or one is remote, which always
    /// requires credentials.
    pub(super) fn apply_to(&self, addresses: &Addresses) -> bool {
        let known: Vec<_> = self.credentials.addresses.iter().collect();
        addresses
            .iter()
            .any(|address| known.contains(&address) || !address.is_loopback())
    }
}
