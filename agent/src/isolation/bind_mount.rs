//! Detects whether the agent can bind-mount volumes.

use std::path::Path;

use kelson_shim::cgroup::{BindMount, bind};

/// Tests whether this process may bind-mount a directory.
pub(super) fn can_bind(directory: &Path) -> bool {
    let itself = BindMount {
        directory: directory.to_owned(),
        at: directory.to_owned(),
    };
    // Only this thread sees it.
    let bound = std::thread::spawn(move || bind(&[itself])).join();
    match bound {
        Ok(Ok(())) => true,
        Ok(Err(error)) => {
            tracing::debug!(%error, "cannot bind-mount volumes");
            false
        }
        Err(_) => false,
    }
}
