//! Installs the init binary (`agent/init`) of a container.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Its path in a container.
pub const INIT: &str = "/.kelson-init";

/// Where the agent writes it, for a container that needs it.
pub fn written_path(bundle: &Path) -> PathBuf {
    bundle.join("init")
}

/// The copy that is mounted. It is on the shim's tmpfs, since the data directory may be `noexec`.
pub fn mounted_path(bundle: &Path) -> PathBuf {
    bundle.join(crate::container::RUN).join("init")
}

pub(crate) fn install(bundle: &Path) -> io::Result<()> {
    if written_path(bundle).exists() {
        fs::copy(written_path(bundle), mounted_path(bundle))?;
        fs::set_permissions(mounted_path(bundle), Permissions::from_mode(0o555))?;
    }
    Ok(())
}
