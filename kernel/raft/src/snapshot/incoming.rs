//! Stores a partially received snapshot, so that an interrupted transfer can resume.
//!
//! *Guarantees*: there is at most one partial file, and it never exceeds the offered size. Another
//! offer or a newer local snapshot removes it. *Assumes*: one writer at a time.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::error::SnapshotError;
use crate::types::LogId;

/// The extension of a partial file.
const PART: &str = "part";
/// The trailing bytes that distinguish two snapshots of the same entry.
const TAIL: u64 = 64;

/// Identifies an offered snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OfferedSnapshot {
    /// Its last entry.
    pub(crate) last: LogId,
    /// Its length.
    pub(crate) bytes: u64,
    /// See [`tail_checksum`].
    pub(crate) checksum: u32,
}

impl OfferedSnapshot {
    fn file_name(&self) -> String {
        format!(
            "{:020}-{:020}-{}-{:08x}.{PART}",
            self.last.index, self.last.leader_id.term, self.bytes, self.checksum
        )
    }
}

/// Checksums the end of a snapshot, which contains the body's checksum.
pub(crate) fn tail_checksum(file: &File, bytes: u64) -> io::Result<u32> {
    let length = bytes.min(TAIL);
    let mut tail = vec![0; usize::try_from(length).unwrap_or_default()];
    file.read_exact_at(&mut tail, bytes - length)?;
    Ok(crc32c::crc32c(&tail))
}

/// A partially received snapshot file.
#[derive(Debug)]
pub(crate) struct PartialSnapshot {
    path: PathBuf,
    file: File,
    length: u64,
    offered: u64,
}

impl PartialSnapshot {
    /// Opens or creates the partial file and removes those of other offers. Blocks on I/O.
    pub(super) fn open(directory: &Path, offered: &OfferedSnapshot) -> Result<Self, SnapshotError> {
        let path = directory.join(offered.file_name());
        let own = path.clone();
        remove_files(directory, |part| part != own)?;
        let io = |source| SnapshotError::io("opening", &path, source);
        let file = OpenOptions::new()
            .append(true)
            .create(true)
            .open(&path)
            .map_err(io)?;
        let mut length = file.metadata().map_err(io)?.len();
        if length > offered.bytes {
            file.set_len(0).map_err(io)?;
            length = 0;
        }
        Ok(Self {
            path,
            file,
            length,
            offered: offered.bytes,
        })
    }

    /// The file.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// How many bytes have arrived.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Whether all bytes have arrived.
    pub(crate) fn is_complete(&self) -> bool {
        self.length == self.offered
    }

    /// Whether `bytes` more bytes stay within the offered size.
    pub(crate) fn fits(&self, bytes: usize) -> bool {
        u64::try_from(bytes).is_ok_and(|bytes| bytes <= self.offered - self.length)
    }

    /// Appends a chunk. Blocks on I/O.
    pub(crate) fn write(&mut self, data: &[u8]) -> Result<(), SnapshotError> {
        self.file
            .write_all(data)
            .map_err(|source| SnapshotError::io("writing", &self.path, source))?;
        self.length += u64::try_from(data.len()).unwrap_or(u64::MAX);
        Ok(())
    }

    /// Makes it durable. Blocks on I/O.
    pub(crate) fn sync(&self) -> Result<(), SnapshotError> {
        self.file
            .sync_all()
            .map_err(|source| SnapshotError::io("syncing", &self.path, source))
    }

    /// Deletes the file.
    pub(crate) fn discard(self) -> Result<(), SnapshotError> {
        fs::remove_file(&self.path)
            .map_err(|source| SnapshotError::io("removing", &self.path, source))
    }
}

/// Removes the partial files whose last index matches. The index is `None` if the name has none.
/// Blocks on I/O.
pub(super) fn remove_parts(
    directory: &Path,
    is_obsolete: impl Fn(Option<u64>) -> bool,
) -> Result<(), SnapshotError> {
    let index = |path: &Path| path.file_name()?.to_str()?.get(..20)?.parse().ok();
    remove_files(directory, |path| is_obsolete(index(path)))
}

fn remove_files(
    directory: &Path,
    is_obsolete: impl Fn(&Path) -> bool,
) -> Result<(), SnapshotError> {
    let listing = |source| SnapshotError::io("listing", directory, source);
    for entry in fs::read_dir(directory).map_err(listing)? {
        let path = entry.map_err(listing)?.path();
        let is_part = path.extension().is_some_and(|extension| extension == PART);
        if is_part && is_obsolete(&path) {
            fs::remove_file(&path)
                .map_err(|source| SnapshotError::io("removing", &path, source))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::types::log_id;

    fn offered(index: u64) -> OfferedSnapshot {
        OfferedSnapshot {
            last: log_id(1, index),
            bytes: 10,
            checksum: 7,
        }
    }

    fn count(directory: &Path) -> usize {
        fs::read_dir(directory).unwrap().count()
    }

    #[test]
    fn a_partial_file_is_kept_until_another_snapshot_is_offered() {
        let directory = tempfile::tempdir().unwrap();
        let mut incoming = PartialSnapshot::open(directory.path(), &offered(5)).unwrap();
        incoming.write(b"1234").unwrap();
        drop(incoming);
        let incoming = PartialSnapshot::open(directory.path(), &offered(5)).unwrap();
        assert_eq!((incoming.length(), incoming.is_complete()), (4, false));
        assert!(incoming.fits(6) && !incoming.fits(7));
        drop(incoming);
        let other = PartialSnapshot::open(directory.path(), &offered(6)).unwrap();
        assert_eq!((other.length(), count(directory.path())), (0, 1));
        other.discard().unwrap();
        assert_eq!(count(directory.path()), 0);
    }

    #[test]
    fn obsolete_partial_files_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        drop(PartialSnapshot::open(directory.path(), &offered(5)).unwrap());
        remove_parts(directory.path(), |part| part <= Some(4)).unwrap();
        assert_eq!(count(directory.path()), 1);
        remove_parts(directory.path(), |part| part <= Some(5)).unwrap();
        assert_eq!(count(directory.path()), 0);
    }
}
