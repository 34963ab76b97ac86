//! Lists the target, and applies the sender's changes to it.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Permissions};
use std::io::{Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use rustix::fs::{CWD, FallocateFlags, FileType, Mode, fallocate, fstatvfs, mknodat, syncfs};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::blocks::{Hashing, MAX_BLOCK};
use crate::error::{CopyError, Result};
use crate::tree::Node;
use crate::wire::{Message, UNEXPECTED, VERSION, Wire};

const HASHES_PER_MESSAGE: usize = 4096;

/// Makes a directory equal to the sender's, and returns once the final pass is durable. It reuses
/// what an interrupted copy has left there.
///
/// # Errors
/// The tree cannot be written, or the connection failed.
pub fn receive(stream: impl Read + Write, root: &Path) -> std::result::Result<(), CopyError> {
    run(Wire::new(stream), &Node::root(root)?)
}

fn run(mut wire: Wire<'_>, root: &Node) -> Result<()> {
    let (hashing, total) = match wire.receive()? {
        Message::Hello(VERSION, hashing, total) if hashing.is_valid() => (hashing, total),
        _ => {
            return Err(CopyError::Protocol(
                "another protocol version; upgrade both agents",
            ));
        }
    };
    // Filling the disk first would harm the node's other tasks.
    let disk = fstatvfs(&root.handle)?;
    if total.saturating_sub(root.usage(&root.names()?)?)
        > disk.f_bavail.saturating_mul(disk.f_frsize)
    {
        return Err(CopyError::Full);
    }
    let mut receiver = Receiver {
        wire,
        root,
        hashing,
        buffer: Vec::new(),
    };
    receiver.list(root, &mut HashSet::new())?;
    receiver.wire.flush()?;
    loop {
        let Message::Sync(is_final) = receiver.entries(root)? else {
            return Err(UNEXPECTED);
        };
        syncfs(&root.handle)?;
        receiver.wire.send(&Message::Synced)?;
        receiver.wire.flush()?;
        if is_final {
            return Ok(());
        }
    }
}

struct Receiver<'a, 'w> {
    wire: Wire<'w>,
    root: &'a Node,
    hashing: Hashing,
    buffer: Vec<u8>,
}

fn existing(parent: &Node, name: &OsStr) -> Result<Node> {
    parent.child(name)?.ok_or(UNEXPECTED)
}

/// Without a user namespace, an agent is subject to the modes of its own files.
fn make_writable(node: &Node) -> Result<()> {
    if node.stat.mode() & 0o200 == 0 && !geteuid().is_root() {
        fs::set_permissions(node.path(), Permissions::from_mode(0o700))?;
    }
    Ok(())
}

fn remove(parent: &Node, name: &OsStr) -> Result<()> {
    match parent.child(name)? {
        Some(node) if node.stat.is_dir() => {
            make_writable(&node)?;
            node.names()?.iter().try_for_each(|it| remove(&node, it))?;
            fs::remove_dir(parent.entry(name)?)?;
        }
        Some(_) => fs::remove_file(parent.entry(name)?)?,
        None => {}
    }
    Ok(())
}

fn link(directory: &Node, target: &[OsString], new: &Path) -> Result<()> {
    match target {
        [] => Err(UNEXPECTED),
        [name] => Ok(fs::hard_link(directory.entry(name)?, new)?),
        [first, rest @ ..] => link(
            &directory
                .child(first)?
                .filter(|it| it.stat.is_dir())
                .ok_or(UNEXPECTED)?,
            rest,
            new,
        ),
    }
}

impl Receiver<'_, '_> {
    fn list(&mut self, directory: &Node, seen: &mut HashSet<(u64, u64)>) -> Result<()> {
        for name in directory.names()? {
            let node = existing(directory, &name)?;
            if node.stat.is_dir() {
                self.wire.send(&Message::Enter(name))?;
                self.list(&node, seen)?;
            } else if node.stat.is_file() && node.shared_inode().is_none_or(|it| seen.insert(it)) {
                self.wire.send(&Message::HasFile(name))?;
                let blocks = self
                    .hashing
                    .scan(&File::open(node.path())?, node.stat.len())?;
                for part in blocks.chunks(HASHES_PER_MESSAGE) {
                    self.wire.send(&Message::Hashes(part.to_vec()))?;
                }
            } else {
                self.wire.send(&Message::HasOther(name))?;
            }
        }
        self.wire.send(&Message::Listed)
    }

    /// Changes the entries of a directory, and returns the first message that is about none.
    fn entries(&mut self, parent: &Node) -> Result<Message> {
        loop {
            let (outcome, name) = match self.wire.receive()? {
                Message::Enter(name) => (self.directory(parent, &name), name),
                Message::Open(name, length) => (self.file(parent, &name, length), name),
                Message::Remove(name) => (remove(parent, &name), name),
                Message::Link(name, target) => {
                    (link(self.root, &target, &parent.entry(&name)?), name)
                }
                Message::Symlink(name, target, attributes) => {
                    let created = symlink(target, parent.entry(&name)?).map_err(CopyError::from);
                    (
                        created.and_then(|()| attributes.apply(&existing(parent, &name)?)),
                        name,
                    )
                }
                Message::Special(name, device, attributes) => {
                    let kind = FileType::from_raw_mode(attributes.mode);
                    let created = mknodat(CWD, parent.entry(&name)?, kind, Mode::RUSR, device)
                        .map_err(CopyError::from);
                    (
                        created.and_then(|()| attributes.apply(&existing(parent, &name)?)),
                        name,
                    )
                }
                other => return Ok(other),
            };
            outcome.map_err(|it| it.within(name))?;
        }
    }

    fn directory(&mut self, parent: &Node, name: &OsStr) -> Result<()> {
        if parent.child(name)?.is_none() {
            fs::create_dir(parent.entry(name)?)?;
        }
        let node = parent
            .child(name)?
            .filter(|it| it.stat.is_dir())
            .ok_or(UNEXPECTED)?;
        make_writable(&node)?;
        let Message::Close(attributes) = self.entries(&node)? else {
            return Err(UNEXPECTED);
        };
        attributes.apply(&node)
    }

    fn file(&mut self, parent: &Node, name: &OsStr, length: u64) -> Result<()> {
        let (file, node) = match parent.child(name)? {
            None => (
                File::create_new(parent.entry(name)?)?,
                existing(parent, name)?,
            ),
            Some(node) if node.stat.is_file() => {
                make_writable(&node)?;
                (File::options().write(true).open(node.path())?, node)
            }
            Some(_) => return Err(UNEXPECTED),
        };
        file.set_len(length)?;
        loop {
            match self.wire.receive()? {
                Message::Data(offset, count) if count <= MAX_BLOCK => {
                    self.buffer.resize(count as usize, 0);
                    self.wire.read(&mut self.buffer)?;
                    file.write_all_at(&self.buffer, offset)?;
                }
                Message::Hole(offset) if offset < length => {
                    let (flags, block) = (
                        FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                        self.hashing.block,
                    );
                    match fallocate(&file, flags, offset, block) {
                        Err(Errno::NOTSUP) => file
                            .write_all_at(&vec![0; block.min(length - offset) as usize], offset)?,
                        punched => punched?,
                    }
                }
                Message::Close(attributes) => return attributes.apply(&node),
                _ => return Err(UNEXPECTED),
            }
        }
    }
}
