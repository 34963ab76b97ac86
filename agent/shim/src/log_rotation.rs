//! Copies a task's output from its pipes into rotated log files.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

use kelson_task_log::rotation::{record_loss, rotated_path};
use kelson_task_log::time_index::{IndexWriter, index_path};

use crate::record::LogLimit;

/// An index may fill one disk block, however small the limit of its log file is.
const MIN_INDEX_LIMIT: u64 = 4096;

/// A log file that is rotated when it is full.
#[derive(Debug)]
pub(super) struct RotatedFile {
    path: PathBuf,
    limit: LogLimit,
    file: Option<File>,
    size: u64,
    index: IndexWriter,
}

impl RotatedFile {
    pub(super) fn new(path: PathBuf, limit: LogLimit) -> Self {
        // A task that restarts in place continues its log.
        let (mut size, mut index) = (0, IndexWriter::default());
        if let Ok(log) = fs::metadata(&path) {
            size = log.len();
            index.size = fs::metadata(index_path(&path, log.ino())).map_or(0, |it| it.len());
        }
        Self {
            path,
            limit,
            file: None,
            size,
            index,
        }
    }

    /// Appends data. Output that cannot be written (a full disk) is dropped, since a task must
    /// never block on its log.
    pub(super) fn write(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            let remaining = self.limit.bytes.saturating_sub(self.size);
            // With very short writes, the index grows faster than the log.
            if remaining == 0 || self.index.size >= self.limit.bytes.max(MIN_INDEX_LIMIT) {
                self.rotate();
                continue;
            }
            let count = data
                .len()
                .min(usize::try_from(remaining).unwrap_or(usize::MAX));
            let (now, later) = data.split_at(count);
            if self.file.is_none() {
                self.file = OpenOptions::new()
                    .create(true)
                    .append(true)
                    .mode(0o600)
                    .open(&self.path)
                    .ok();
            }
            if let Some(file) = &mut self.file {
                let _ = self.index.stamp(&self.path, file);
                let _ = file.write_all(now);
            }
            self.size = self.size.saturating_add(now.len() as u64);
            data = later;
        }
    }

    fn rotate(&mut self) {
        self.file = None;
        self.size = 0;
        self.index = IndexWriter::default();
        let kept = self.limit.files.max(1);
        if let Ok(oldest) = fs::metadata(rotated_path(&self.path, kept - 1)) {
            let _ = fs::remove_file(index_path(&self.path, oldest.ino()));
            let _ = record_loss(&self.path, oldest.len());
        }
        if kept == 1 {
            let _ = fs::remove_file(&self.path);
        }
        for age in (0..kept.saturating_sub(1)).rev() {
            let _ = fs::rename(
                rotated_path(&self.path, age),
                rotated_path(&self.path, age.saturating_add(1)),
            );
        }
    }
}

/// One pipe and its file.
#[derive(Debug)]
pub(super) struct Stream<R> {
    pub(super) source: Option<R>,
    file: RotatedFile,
}

impl<R: Read> Stream<R> {
    pub(super) fn new(source: Option<R>, file: RotatedFile) -> Self {
        Self { source, file }
    }

    /// Copies up to `chunks` buffers of available output, and closes the pipe at EOF.
    pub(super) fn pump(&mut self, chunks: usize) {
        let mut buffer = [0u8; 64 << 10];
        for _ in 0..chunks {
            let Some(source) = &mut self.source else {
                return;
            };
            match source.read(&mut buffer) {
                Ok(0) => self.source = None,
                Ok(count) => self.file.write(buffer.get(..count).unwrap_or_default()),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return,
                Err(_) => self.source = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn files_are_rotated_at_the_limit_and_the_oldest_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("stdout.log");
        let mut file = RotatedFile::new(path.clone(), LogLimit { bytes: 4, files: 3 });
        file.write(b"aaaabbbbccccddddee");
        let read = |age| fs::read_to_string(rotated_path(&path, age)).unwrap();
        assert_eq!(
            (read(0), read(1), read(2)),
            ("ee".to_owned(), "dddd".to_owned(), "cccc".to_owned())
        );
        assert!(!rotated_path(&path, 3).exists());
    }

    #[test]
    fn a_single_file_is_recreated_when_full() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("stdout.log");
        let mut file = RotatedFile::new(path.clone(), LogLimit { bytes: 4, files: 1 });
        file.write(b"aaaab");
        assert_eq!(fs::read_to_string(&path).unwrap(), "b");
        assert!(!rotated_path(&path, 1).exists());
    }
}
