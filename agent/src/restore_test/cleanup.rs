//! Removes what a restore test has created.
//!
//! *Guarantees*: the scratch directory is created first and removed last, so an agent that starts
//! after a crash finds the rest by it.

use std::io;
use std::path::Path;

use super::confinement::COPY;
use crate::driver::remove_tree;
use crate::launch::Launcher;

/// Kills the copy of an interrupted or finished test, and deletes its data. Blocks.
pub(crate) fn remove_leftovers(launcher: &Launcher) -> io::Result<()> {
    let scratch = launcher.volumes.scratch_root();
    if !scratch.exists() {
        return Ok(());
    }
    if launcher.layout.task(COPY).exists() {
        if !launcher.processes(COPY).kill_all() {
            return Err(io::Error::other("its processes cannot be killed"));
        }
        launcher.remove(COPY);
    }
    remove_if_present(&scratch)
}

/// Blocks.
pub(super) fn remove_if_present(tree: &Path) -> io::Result<()> {
    match remove_tree(tree) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
