//! The time index of a log file, which keeps timestamps out of the log itself.
//!
//! An entry is two little-endian `u64`: an offset in the log file, and the Unix time in
//! milliseconds of the bytes from there on. Both ascend. *Guarantees:* an entry is written before
//! its bytes. The index is named after the log file's inode, so a reader finds the right one
//! while rotation renames the files.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

const ENTRY_BYTES: u64 = 16;

/// The index of the file with this inode; `log` is the path of its stream's newest file.
pub fn index_path(log: &Path, inode: u64) -> PathBuf {
    log.with_extension(format!("{inode}.times"))
}

/// One entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// The position in the log file.
    pub offset: u64,
    /// When the shim received the bytes at that position.
    pub unix_ms: u64,
}

/// Reads an index that may still grow.
#[derive(Debug)]
pub struct TimeIndex(File);

impl TimeIndex {
    /// Opens the index of a log file; `None` if it has none.
    pub fn open(log: &Path, file: &File) -> Option<Self> {
        File::open(index_path(log, file.metadata().ok()?.ino()))
            .ok()
            .map(Self)
    }

    /// The entry with this number.
    pub fn entry(&self, number: u64) -> Option<Entry> {
        let mut words = [[0; 8]; 2];
        self.0
            .read_exact_at(words.as_flattened_mut(), number * ENTRY_BYTES)
            .ok()?;
        let [offset, unix_ms] = words.map(u64::from_le_bytes);
        Some(Entry { offset, unix_ms })
    }

    /// The number of the first entry for which `is_before` is false.
    pub fn partition_point(&self, is_before: impl Fn(Entry) -> bool) -> u64 {
        let (mut low, mut high) = (0, self.0.metadata().map_or(0, |it| it.len() / ENTRY_BYTES));
        while low < high {
            let middle = u64::midpoint(low, high);
            if self.entry(middle).is_some_and(&is_before) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}

/// Writes the index of one log file.
#[derive(Debug, Default)]
pub struct IndexWriter {
    file: Option<File>,
    last_ms: u64,
    /// Bytes written.
    pub size: u64,
}

impl IndexWriter {
    /// Records the time of the bytes that are about to be appended to `file`.
    ///
    /// # Errors
    /// The index cannot be written.
    pub fn stamp(&mut self, log: &Path, file: &File) -> io::Result<()> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        let now = u64::try_from(now).unwrap_or(u64::MAX);
        if now <= self.last_ms {
            return Ok(());
        }
        let metadata = file.metadata()?;
        let index = match &mut self.file {
            Some(index) => index,
            None => {
                let path = index_path(log, metadata.ino());
                self.file.insert(
                    OpenOptions::new()
                        .create(true)
                        .append(true)
                        .mode(0o600)
                        .open(path)?,
                )
            }
        };
        index.write_all([metadata.len(), now].map(u64::to_le_bytes).as_flattened())?;
        self.last_ms = now;
        self.size += ENTRY_BYTES;
        Ok(())
    }
}
