//! The mode `ns-chown`: gives the files of a rootless layer the owners that its archive names.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::node::{Node, ignoring};

/// Runs in the user namespace that is its input. `list` has a user and a group by inode, as JSON.
pub(crate) fn set_layer_owners(tree: &Path, list: &Path) -> io::Result<()> {
    rustix::thread::move_into_link_name_space(io::stdin().as_fd(), None)?;
    let owners: BTreeMap<u64, (u32, u32)> = serde_json::from_slice(&std::fs::read(list)?)?;
    let root = Node::open(tree)?;
    root.walk(&mut |node| {
        let Some((user, group)) = owners.get(&node.stat.ino()).copied() else {
            return Ok(());
        };
        let mut mode = node.stat.mode();
        for (user, group, bit) in [(Some(user), None, 0o4000), (None, Some(group), 0o2000)] {
            // An ID beyond the subordinate range stays root, and must not become setuid root.
            let changed = node.set_owner(user, group).inspect_err(|_| mode &= !bit);
            ignoring(ErrorKind::InvalidInput, changed)?;
        }
        node.set_mode(mode)
    })?;
    // The agent reads the account files from outside the namespace.
    if let Some(etc) = root.child("etc")?.filter(|it| it.stat.is_dir()) {
        for (node, bits) in [
            (etc.child("passwd")?, 0o4),
            (etc.child("group")?, 0o4),
            (Some(etc), 0o5),
        ] {
            if let Some(node) = node.filter(|it| it.stat.uid() != 0) {
                node.set_mode(node.stat.mode() | bits)?;
            }
        }
    }
    Ok(())
}
