//! Walks the source and sends what differs from the receiver's manifest.
//!
//! A file is skipped if its stamp is the one that it had before it was last read. That is sound
//! only if any later write changes the stamp, so a stamp is kept under three conditions. The change
//! time is older than the clock's granularity. The file system was synced first, since a write to a
//! mapped page that is already dirty changes no timestamp. And the file system is known to update
//! timestamps on such writes. *Assumes*: a direct write completes within [`SETTLED`].

use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{Read, Write};
use std::ops::Range;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustix::fs::{fstatfs, readlinkat, syncfs};

use crate::attributes::Attributes;
use crate::blocks::{Block, Hashing};
use crate::error::{CopyError, Result};
use crate::tree::{MAX_DEPTH, Node};
use crate::wire::{Message, UNEXPECTED, VERSION, Wire};

const SETTLED: Duration = Duration::from_secs(2);
/// The magic numbers of ext4, XFS, Btrfs and F2FS.
const RELIABLE_TIMESTAMPS: [i128; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];

/// The device, inode, length and change time.
type Stamp = (u64, u64, u64, i64, i64);
type Manifest = BTreeMap<OsString, Entry>;

/// What the receiver has under a name.
enum Entry {
    Directory(Manifest),
    File(Option<Stamp>, Vec<Block>),
    /// Replaced when it changes. A hard link has no stamp, since its target may be replaced.
    Other(Option<Stamp>),
}

fn stamp(stat: &Metadata) -> Stamp {
    (
        stat.dev(),
        stat.ino(),
        stat.len(),
        stat.ctime(),
        stat.ctime_nsec(),
    )
}

/// The bytes of file content in one pass.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// Compared with the receiver's, or sent without a comparison.
    pub read: u64,
    /// Sent.
    pub sent: u64,
    /// In the whole tree, when the connection started.
    pub total: u64,
}

/// The sending side of a copy. After an error it must be dropped.
pub struct Sender<'a> {
    wire: Wire<'a>,
    root: Node,
    names: Vec<OsString>,
    hashing: Hashing,
    total: u64,
    manifest: Manifest,
}

impl<'a> Sender<'a> {
    /// Prepares to send the entries of `root` that have these names.
    ///
    /// # Errors
    /// The tree is unreadable, or the connection failed.
    pub fn connect(
        stream: impl Read + Write + 'a,
        root: &Path,
        names: &[&str],
    ) -> std::result::Result<Self, CopyError> {
        let (mut wire, root) = (Wire::new(stream), Node::root(root)?);
        let mut names = Vec::from_iter(names.iter().map(OsString::from));
        names.sort_unstable();
        let total = root.usage(&names)?;
        let hashing = Hashing::for_tree(total)?;
        wire.send(&Message::Hello(VERSION, hashing.clone(), total))?;
        wire.flush()?;
        let manifest = read_listing(&mut wire, 0)?;
        Ok(Self {
            wire,
            root,
            names,
            hashing,
            total,
            manifest,
        })
    }

    /// Sends what has changed, and waits until the receiver has synced it.
    ///
    /// # Errors
    /// The tree is unreadable, or the connection failed.
    pub fn pass(
        &mut self,
        is_final: bool,
        report: &mut dyn FnMut(Progress),
    ) -> std::result::Result<Progress, CopyError> {
        let mut settled = None;
        if !is_final && RELIABLE_TIMESTAMPS.contains(&fstatfs(&self.root.handle)?.f_type.into()) {
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            // A failure may concern any file of the disk, and only makes the next pass slower.
            settled = syncfs(&self.root.handle)
                .ok()
                .map(|()| now.saturating_sub(SETTLED));
        }
        let mut pass = Pass {
            wire: &mut self.wire,
            hashing: &self.hashing,
            settled,
            path: Vec::new(),
            first_names: HashMap::new(),
            buffer: Vec::new(),
            progress: Progress {
                total: self.total,
                ..Progress::default()
            },
            report,
        };
        pass.directory(&self.root, self.names.clone(), &mut self.manifest)?;
        let progress = pass.progress;
        self.wire.send(&Message::Sync(is_final))?;
        self.wire.flush()?;
        matches!(self.wire.receive()?, Message::Synced)
            .then_some(progress)
            .ok_or(UNEXPECTED)
    }
}

fn read_listing(wire: &mut Wire<'_>, depth: usize) -> Result<Manifest> {
    let mut manifest = Manifest::new();
    loop {
        let (name, entry) = match wire.receive()? {
            Message::Enter(name) if depth < MAX_DEPTH => {
                (name, Entry::Directory(read_listing(wire, depth + 1)?))
            }
            Message::HasFile(name) => (name, Entry::File(None, Vec::new())),
            Message::HasOther(name) => (name, Entry::Other(None)),
            Message::Hashes(more) => {
                // The listing is sorted, so they belong to the last entry.
                let Some(Entry::File(_, blocks)) = manifest.values_mut().next_back() else {
                    return Err(UNEXPECTED);
                };
                blocks.extend(more);
                continue;
            }
            Message::Listed => return Ok(manifest),
            _ => return Err(UNEXPECTED),
        };
        manifest.insert(name, entry);
    }
}

struct Pass<'a, 'w> {
    wire: &'a mut Wire<'w>,
    hashing: &'a Hashing,
    /// The Unix time before which a change time can be trusted.
    settled: Option<Duration>,
    path: Vec<OsString>,
    /// The path under which each inode with several names was sent.
    first_names: HashMap<(u64, u64), Vec<OsString>>,
    buffer: Vec<u8>,
    progress: Progress,
    report: &'a mut dyn FnMut(Progress),
}

impl Pass<'_, '_> {
    fn directory(
        &mut self,
        node: &Node,
        names: Vec<OsString>,
        manifest: &mut Manifest,
    ) -> Result<()> {
        // Deletions come first, to make room.
        for name in manifest
            .keys()
            .filter(|it| names.binary_search(it).is_err())
        {
            self.wire.send(&Message::Remove(name.clone()))?;
        }
        let mut before = std::mem::take(manifest);
        for name in names {
            self.path.push(name.clone());
            let entry = self
                .entry(node, &name, before.remove(&name))
                .map_err(|it| it.within(&name))?;
            self.path.pop();
            manifest.extend(entry.map(|it| (name, it)));
        }
        Ok(())
    }

    fn entry(
        &mut self,
        parent: &Node,
        name: &OsStr,
        known: Option<Entry>,
    ) -> Result<Option<Entry>> {
        let remove = Message::Remove(name.into());
        let Some(node) = parent
            .child(name)?
            .filter(|it| !it.stat.file_type().is_socket())
        else {
            return known
                .map_or(Ok(()), |_| self.wire.send(&remove))
                .map(|()| None);
        };
        if let Some(inode) = node.shared_inode() {
            let first = self
                .first_names
                .entry(inode)
                .or_insert_with(|| self.path.clone());
            if *first != self.path {
                self.wire.send(&remove)?;
                self.wire.send(&Message::Link(name.into(), first.clone()))?;
                return Ok(Some(Entry::Other(None)));
            }
        }
        let (stat, mut children, mut blocks) = (&node.stat, Manifest::new(), Vec::new());
        match known {
            Some(Entry::File(Some(known_stamp), _) | Entry::Other(Some(known_stamp)))
                if known_stamp == stamp(stat) =>
            {
                return Ok(known);
            }
            Some(Entry::Directory(known)) if stat.is_dir() => children = known,
            Some(Entry::File(_, known)) if stat.is_file() => blocks = known,
            Some(_) => self.wire.send(&remove)?,
            None => {}
        }
        let changed = Duration::new(stat.ctime().unsigned_abs(), stat.ctime_nsec() as u32);
        let kept = self
            .settled
            .is_some_and(|it| changed < it)
            .then(|| stamp(stat));
        let attributes = Attributes::of(&node)?;
        let (last, entry) = if stat.is_dir() {
            self.wire.send(&Message::Enter(name.into()))?;
            self.directory(&node, node.names()?, &mut children)?;
            (Message::Close(attributes), Entry::Directory(children))
        } else if stat.is_file() {
            self.wire.send(&Message::Open(name.into(), stat.len()))?;
            let blocks = self.content(&File::open(node.path())?, stat.len(), &blocks)?;
            (Message::Close(attributes), Entry::File(kept, blocks))
        } else if stat.is_symlink() {
            let target = readlinkat(&node.handle, "", Vec::new())?.into_bytes();
            (
                Message::Symlink(name.into(), OsString::from_vec(target), attributes),
                Entry::Other(kept),
            )
        } else {
            (
                Message::Special(name.into(), stat.rdev(), attributes),
                Entry::Other(kept),
            )
        };
        self.wire.send(&last)?;
        Ok(Some(entry))
    }

    /// Sends the blocks that are not `known`, and returns those that the receiver then has.
    fn content(&mut self, file: &File, length: u64, known: &[Block]) -> Result<Vec<Block>> {
        let mut blocks = Vec::with_capacity(known.len());
        if known.is_empty() {
            for range in self.hashing.reads(file, length)? {
                self.send_range(file, &range, &mut blocks)?;
            }
            blocks.shrink_to_fit();
            return Ok(blocks);
        }
        let mut known = known.iter().take_while(|it| it.0 < length).peekable();
        for block in self.hashing.scan(file, length)? {
            while let Some(hole) = known.next_if(|it| it.0 < block.0) {
                self.wire.send(&Message::Hole(hole.0))?;
            }
            let range = block.0..(block.0 + self.hashing.block).min(length);
            if known.next_if(|it| it.0 == block.0) == Some(&block) {
                self.progress.read += range.end - range.start;
                blocks.push(block);
            } else {
                self.send_range(file, &range, &mut blocks)?;
            }
        }
        known.try_for_each(|it| self.wire.send(&Message::Hole(it.0)))?;
        (self.report)(self.progress);
        Ok(blocks)
    }

    /// Records the hashes of the very bytes that it sends, whatever a scan saw before.
    fn send_range(
        &mut self,
        file: &File,
        range: &Range<u64>,
        blocks: &mut Vec<Block>,
    ) -> Result<()> {
        blocks.extend(self.hashing.read(file, range, &mut self.buffer)?);
        let length = range.end - range.start;
        self.wire.send(&Message::Data(range.start, length))?;
        self.wire.write(&self.buffer)?;
        self.progress.read += length;
        self.progress.sent += length;
        (self.report)(self.progress);
        Ok(())
    }
}
