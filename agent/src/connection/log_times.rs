//! Prefixes log lines with the time of their first byte.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::path::Path;

use jiff::Timestamp;
use kelson_task_log::time_index::TimeIndex;

/// Stamps one output stream, across its files.
#[derive(Debug, Default)]
pub(super) struct Stamper {
    /// Stays open, since the files may be moved or deleted during the read.
    index: Option<TimeIndex>,
    is_mid_line: bool,
}

impl Stamper {
    /// Forgets the finished file. A notice about a gap ends the current line.
    pub(super) fn next_file(&mut self, has_gap: bool) {
        self.index = None;
        self.is_mid_line &= !has_gap;
    }

    /// Stamps the bytes that have just been read from `file`.
    pub(super) fn stamp(
        &mut self,
        log: &Path,
        mut file: &File,
        bytes: &[u8],
    ) -> io::Result<Vec<u8>> {
        self.index = self.index.take().or_else(|| TimeIndex::open(log, file));
        let mut offset = file.stream_position()? - bytes.len() as u64;
        let entries = self.index.iter().flat_map(move |index| {
            let first = index
                .partition_point(|it| it.offset <= offset)
                .saturating_sub(1);
            (first..).map_while(|number| index.entry(number))
        });
        let mut entries = entries.peekable();
        // Applies only if a full disk kept the index from being written.
        let mut time = Timestamp::try_from(file.metadata()?.modified()?).unwrap_or_default();
        let mut stamped = Vec::new();
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            while let Some(entry) = entries.next_if(|it| it.offset <= offset) {
                time = Timestamp::from_millisecond(entry.unix_ms.cast_signed()).unwrap_or(time);
            }
            if !self.is_mid_line {
                write!(stamped, "{time:.3} ")?;
            }
            stamped.extend_from_slice(line);
            self.is_mid_line = !line.ends_with(b"\n");
            offset += line.len() as u64;
        }
        Ok(stamped)
    }
}
