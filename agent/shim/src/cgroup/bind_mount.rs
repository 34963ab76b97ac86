//! Bind mounts that are private to one task.

use std::path::PathBuf;

use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use rustix::thread::UnshareFlags;
use serde::{Deserialize, Serialize};

/// A directory and its mount point in the task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BindMount {
    /// The source.
    pub directory: PathBuf,
    /// The mount point, whose own content is hidden by the mount.
    pub at: PathBuf,
}

/// Bind-mounts directories for this thread and its descendants. Other processes do not see the
/// mounts, which vanish when the last user exits.
pub fn bind(bindings: &[BindMount]) -> std::io::Result<()> {
    if bindings.is_empty() {
        return Ok(());
    }
    unshare_mounts()?;
    for BindMount { directory, at } in bindings {
        mount_bind(directory, at)?;
    }
    Ok(())
}

/// Moves this thread into a mount namespace of its own.
pub fn unshare_mounts() -> std::io::Result<()> {
    #[expect(
        deprecated,
        reason = "the successor is unsafe for the sake of file descriptors, which are shared on"
    )]
    rustix::thread::unshare(UnshareFlags::NEWNS)?;
    // Mounts propagate from the host into this namespace, but not back.
    let downstream = MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC;
    mount_change("/", downstream)?;
    Ok(())
}
