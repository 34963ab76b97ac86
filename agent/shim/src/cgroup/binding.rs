//! Directories that stand in the place of others, for one task alone.

use std::path::PathBuf;

use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use rustix::thread::UnshareFlags;
use serde::{Deserialize, Serialize};

/// A directory, and where a task finds it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Binding {
    /// The source.
    pub directory: PathBuf,
    /// A directory too, which is not seen meanwhile.
    pub at: PathBuf,
}

/// Binds directories for this thread and whatever it starts: nobody else sees that, and nothing is
/// left of it once they have ended.
pub fn bind(bindings: &[Binding]) -> std::io::Result<()> {
    if bindings.is_empty() {
        return Ok(());
    }
    unshare_mounts()?;
    for Binding { directory, at } in bindings {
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
    // What the machine mounts is seen here too, and nothing the other way round.
    let downstream = MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC;
    mount_change("/", downstream)?;
    Ok(())
}
