//! Reads tar archives: plain, gzip or zstd.

use std::cell::Cell;
use std::ffi::OsStr;
use std::io::{self, BufReader, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use kelson_model::text::truncate;
use tar::{Entry, EntryType};

use super::tree::{Metadata, Scope, Tree};
use super::whiteouts;
use crate::error::Error;

/// Long names and PAX records are read into memory.
const MAX_HEADERS: usize = 1 << 20;
const BUFFER: usize = 128 << 10;

/// Unpacks an archive. In [`Scope::Root`] it is an image layer, with owners and whiteouts.
pub(crate) fn unpack(input: impl Read, tree: &mut Tree) -> Result<(), Error> {
    let allowance = Cell::new(Some(MAX_HEADERS));
    let input = BufReader::with_capacity(BUFFER, decompress(input)?);
    let mut archive = tar::Archive::new(Framing {
        input,
        position: 0,
        allowance: &allowance,
    });
    for entry in archive.entries()? {
        let mut entry = entry.map_err(|error| {
            Error::invalid(truncate(&error.to_string(), 60))
                .context("not a valid tar archive (plain, gzip or zstd)")
        })?;
        allowance.set(None);
        let name = entry.path()?.into_owned();
        write(&mut entry, &name, tree).map_err(|error| {
            error.context(format!(
                "entry \"{}\"",
                truncate(&name.to_string_lossy(), 200)
            ))
        })?;
        allowance.set(Some(MAX_HEADERS));
    }
    Ok(())
}

/// Goes by the content, because registries hold layers with the wrong media type.
fn decompress<'a>(mut input: impl Read + 'a) -> Result<Box<dyn Read + 'a>, Error> {
    let mut magic = Vec::new();
    input.by_ref().take(4).read_to_end(&mut magic)?;
    let whole = BufReader::with_capacity(BUFFER, io::Cursor::new(magic.clone()).chain(input));
    Ok(match magic.as_slice() {
        [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(whole)),
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => {
            Box::new(zstd::Decoder::with_buffer(whole)?)
        }
        [0xfd, b'7', b'z', b'X'] | [b'B', b'Z', b'h', b'1'..=b'9'] => {
            return Err(Error::invalid(
                "xz and bzip2 are not supported; use gzip or zstd",
            ));
        }
        _ => Box::new(whole),
    })
}

fn write(entry: &mut Entry<'_, impl Read>, name: &Path, tree: &mut Tree) -> Result<(), Error> {
    let (kind, size) = (entry.header().entry_type(), entry.size());
    tree.count(size)?;
    if kind.is_pax_global_extensions() || kind.is_pax_local_extensions() {
        return Ok(());
    }
    let (path, is_layer) = (tree.relative(name)?, tree.scope == Scope::Root);
    if is_layer && whiteouts::convert(tree, &path)? {
        return Ok(());
    }
    let metadata = metadata(entry, is_layer)?;
    let target = entry.link_name()?.unwrap_or_default().into_owned();
    // Old archives mark a directory only by its final slash.
    if kind.is_dir() || kind.is_file() && entry.path_bytes().ends_with(b"/") {
        if is_layer {
            whiteouts::recreate_directory(tree, &path)?;
        }
        return tree.directory(&path, metadata);
    }
    match kind {
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            tree.file(&path, entry, size, &metadata)
        }
        EntryType::Symlink => tree.symlink(&path, &target, &metadata),
        EntryType::Link => tree.hard_link(&path, &target),
        EntryType::Fifo => tree.fifo(&path, &metadata),
        // A container sees only the devices that are assigned to it.
        EntryType::Char | EntryType::Block if is_layer => Ok(()),
        other => Err(Error::invalid(format!(
            "the type {other:?} is not supported"
        ))),
    }
}

fn metadata(entry: &mut Entry<'_, impl Read>, is_layer: bool) -> Result<Metadata, Error> {
    let header = entry.header();
    // Some builders leave these fields blank.
    let id = |field: io::Result<u64>| {
        let id = u32::try_from(field.unwrap_or(0))
            .ok()
            .filter(|it| *it != u32::MAX);
        id.ok_or_else(|| Error::invalid("its owner is out of range"))
    };
    let mut metadata = Metadata {
        mode: header.mode()?,
        modified: header.mtime().ok().and_then(|it| it.try_into().ok()),
        ..Metadata::default()
    };
    if is_layer {
        metadata.owner = Some((id(header.uid())?, id(header.gid())?));
    }
    for record in entry.pax_extensions()?.into_iter().flatten() {
        // The parser cannot read a value that contains a newline.
        let Ok(record) = record else {
            tracing::warn!("skipping an unreadable PAX record");
            continue;
        };
        if record.key_bytes().starts_with(b"GNU.sparse.") {
            return Err(Error::invalid(
                "PAX sparse files are not supported; pack it without --sparse",
            ));
        }
        if let Some(name) = record.key_bytes().strip_prefix(b"SCHILY.xattr.")
            && is_layer
            && is_allowed(name)
        {
            metadata
                .xattrs
                .push((OsStr::from_bytes(name).into(), record.value_bytes().into()));
        }
    }
    Ok(metadata)
}

/// An image must not steer overlayfs or set security labels.
fn is_allowed(xattr: &[u8]) -> bool {
    matches!(xattr, b"security.capability" | b"system.posix_acl_access")
        || xattr.starts_with(b"user.") && !xattr.starts_with(b"user.overlay.")
}

/// Limits what is read between two entries, and adds the final padding that some builders omit.
struct Framing<'a, R> {
    input: R,
    /// Within the current block of 512 bytes.
    position: usize,
    /// `None` inside an entry.
    allowance: &'a Cell<Option<usize>>,
}

impl<R: Read> Read for Framing<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut count = self.input.read(buffer)?;
        if let Some(allowance) = self.allowance.get() {
            if count == 0 && self.position > 0 {
                count = buffer.len().min(512 - self.position);
                buffer.fill(0);
            }
            let left = allowance.checked_sub(count);
            self.allowance.set(Some(
                left.ok_or_else(|| io::Error::other("a header exceeds 1 MiB"))?,
            ));
        }
        self.position = (self.position + count) % 512;
        Ok(count)
    }
}
