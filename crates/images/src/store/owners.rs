//! File owners in the layers of an agent that is not root.

use std::path::Path;
use std::{fs, io};

use super::cache::Store;
use crate::archive::tree::{Tree, is_rootless};

/// Changes files from inside a user namespace with subordinate IDs. Its methods block.
pub trait SubordinateIds: std::fmt::Debug + Send + Sync {
    /// The first user ID and their count, and the same for groups.
    fn ranges(&self) -> [[u32; 2]; 2];
    /// Applies the file `list`, which has a user and a group by inode, as JSON.
    fn set_owners(&self, tree: &Path, list: &Path) -> io::Result<()>;
    /// Deletes a tree that has such owners.
    fn remove_tree(&self, tree: &Path) -> io::Result<()>;
}

/// The format of layers that are unpacked without subordinate IDs.
pub(super) fn unmapped_format() -> &'static str {
    if is_rootless() {
        "rootless layer"
    } else {
        "layer"
    }
}

impl Store {
    /// Names how layers are unpacked: owners and whiteouts depend on the agent's user and IDs.
    pub(super) fn layer_format(&self) -> String {
        match self.subordinate_ids().map(|it| it.ranges()) {
            Some([[user, users], [group, groups]]) => {
                format!("layer for {user}+{users}:{group}+{groups}")
            }
            None => unmapped_format().to_owned(),
        }
    }

    /// Stores beside an unpacked layer the owners that this process cannot set.
    pub(super) fn record_owners(&self, staged: &Path, tree: &Tree) -> io::Result<()> {
        if self.subordinate_ids().is_none() || tree.unset_owners.is_empty() {
            return Ok(());
        }
        fs::write(
            staged.join("owners.json"),
            serde_json::to_vec(&tree.unset_owners)?,
        )
    }

    /// Sets them, once the layer is verified.
    pub(super) fn apply_owners(&self, staged: &Path) -> io::Result<()> {
        let list = staged.join("owners.json");
        if let Some(ids) = self.subordinate_ids().filter(|_| list.exists()) {
            ids.set_owners(&staged.join("fs"), &list)?;
            fs::remove_file(list)?;
        }
        Ok(())
    }

    /// Deletes a tree below `tmp`. Files of IDs that the agent no longer has must not stop pulls.
    pub(super) fn remove_tree(&self, tree: &Path) {
        let removed = match self.subordinate_ids() {
            Some(ids) => ids.remove_tree(tree),
            None => fs::remove_dir_all(tree),
        };
        if let Some(error) = removed
            .err()
            .filter(|it| it.kind() != io::ErrorKind::NotFound)
        {
            tracing::warn!(%error, path = %tree.display(), "cannot delete unused layers; delete them as root");
        }
    }
}
