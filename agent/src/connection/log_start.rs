//! Finds where the requested part of a rotated log starts. Positions are bytes before its end.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use kelson_proto::v1::LogFilter;
use kelson_task_log::rotation::rotated_path;
use kelson_task_log::time_index::TimeIndex;

/// Maximum number of rotated files that are read.
pub(super) const MAX_FILES: u32 = 32;
const BLOCK: u64 = 64 << 10;

/// One file of a log, with its size when it was opened.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) file: File,
    pub(super) size: u64,
    inode: u64,
}

/// Opens the files of a log, newest first.
pub(super) fn segments(log: &Path) -> Vec<Segment> {
    let open = |age| {
        let file = File::open(rotated_path(log, age)).ok()?;
        let metadata = file.metadata().ok()?;
        Some(Segment {
            file,
            size: metadata.len(),
            inode: metadata.ino(),
        })
    };
    // A concurrent rotation can leave a gap, or show one file under two names.
    let mut segments: Vec<Segment> = (0..MAX_FILES).filter_map(open).collect();
    segments.dedup_by_key(|it| it.inode);
    segments
}

/// The start that satisfies `tail` and the filter. It exceeds the size of the log if older output
/// would have been included.
pub(super) fn start(
    log: &Path,
    segments: &[Segment],
    tail: u64,
    filter: LogFilter,
) -> io::Result<u64> {
    let needs_times = filter.timestamps || filter.since_ms.is_some();
    if needs_times
        && segments.iter().any(|it| it.size > 0)
        && segments
            .iter()
            .all(|it| TimeIndex::open(log, &it.file).is_none())
    {
        return Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "this log has no timestamps, because an older agent started the task",
        ));
    }
    if filter.lines.is_none() && filter.since_ms.is_none() {
        return Ok(tail);
    }
    let recent = filter
        .since_ms
        .map_or(u64::MAX, |since| written_since(log, segments, since));
    whole_lines(segments, filter.lines.unwrap_or(u64::MAX), tail.min(recent))
}

fn written_since(log: &Path, segments: &[Segment], since_ms: u64) -> u64 {
    let mut bytes = 0;
    for segment in segments {
        if let Some(index) = TimeIndex::open(log, &segment.file)
            && let first @ 1.. = index.partition_point(|it| it.unix_ms < since_ms)
        {
            return bytes
                + index
                    .entry(first)
                    .map_or(0, |it| segment.size.saturating_sub(it.offset));
        }
        bytes += segment.size;
    }
    u64::MAX
}

/// The earliest start of a line that keeps within both limits.
fn whole_lines(segments: &[Segment], mut lines: u64, max_bytes: u64) -> io::Result<u64> {
    let (mut scanned, mut start) = (0, 0);
    for segment in segments {
        let mut end = segment.size;
        while end > 0 {
            let length = end.min(BLOCK);
            end -= length;
            let mut block = vec![0; length as usize];
            segment.file.read_exact_at(&mut block, end)?;
            for byte in block.into_iter().rev() {
                // The log's final newline starts no line.
                if byte == b'\n' && scanned > 0 {
                    (start, lines) = (scanned, lines - 1);
                }
                scanned += 1;
                if lines == 0 || scanned > max_bytes {
                    return Ok(start);
                }
            }
        }
    }
    Ok(max_bytes)
}
