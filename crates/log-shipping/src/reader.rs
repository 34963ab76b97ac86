//! Cuts the streams of a queue into batches of records.

use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::time::Duration;

use bytes::Bytes;

use crate::queue::{Queue, Watermark};
use crate::record::{Group, Record, RecordType, now_ms, prefix_length};
use crate::stream::Stream;

/// A longer line becomes several records.
const MAX_RECORD_BYTES: usize = 64 << 10;
/// What one stream contributes to a batch.
const READ_BYTES: u64 = 256 << 10;
/// A batch of this size takes no further stream.
const BATCH_BYTES: u64 = 512 << 10;
/// How long an unterminated line waits for its end.
const PARTIAL_LINE_DELAY: Duration = Duration::from_secs(5);
const NANOS_PER_MS: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) groups: Vec<Group>,
    pub(crate) records: u64,
    /// The bytes read, including records that the sink does not select.
    pub(crate) bytes: u64,
}

/// Reads ahead of what is acknowledged. Clearing `position` rewinds it.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    pub(crate) position: Watermark,
    /// The stream that was read last. Streams take turns.
    last: String,
}

impl Reader {
    /// Reads up to `limit` records. Blocks.
    pub(crate) fn read(&mut self, queue: &mut Queue, limit: u64) -> Batch {
        let mut batch = Batch::default();
        let mut streams: Vec<_> = queue.streams.iter_mut().collect();
        let served = streams.partition_point(|it| *it.0 <= self.last);
        streams.rotate_left(served);
        for (name, stream) in streams {
            let from = self
                .position
                .0
                .get(name)
                .copied()
                .unwrap_or_default()
                .max(stream.acknowledged);
            let window = match Window::read(stream, from) {
                Ok(window) => window,
                // Such as running out of file descriptors, which passes.
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    queue.status.set_queue_error(Some(error));
                    continue;
                }
                Err(_) => {
                    let (records, bytes) = stream.evict().unwrap_or((1, 0));
                    queue
                        .status
                        .count_dropped(records, bytes, "a queued log was deleted");
                    continue;
                }
            };
            let start = window.start;
            let (records, length) = window.split(limit - batch.records);
            if length == 0 {
                continue;
            }
            self.position.0.insert(name.clone(), start + length);
            self.last.clone_from(name);
            batch.bytes += length;
            for group in into_groups(stream, records) {
                if queue.selection.has_record(&group.labels) {
                    batch.records += group.records.len() as u64;
                    batch.groups.push(group);
                }
            }
            if batch.records >= limit || batch.bytes >= BATCH_BYTES {
                break;
            }
        }
        batch
    }
}

fn into_groups(stream: &Stream, records: Vec<Record>) -> Vec<Group> {
    if stream.labels.record_type == RecordType::Tasks {
        return vec![Group {
            labels: stream.labels.clone(),
            records,
        }];
    }
    let mut groups = Vec::<Group>::new();
    for mut record in records {
        let labels = record.extract_metadata(stream.labels.clone());
        match groups.last_mut().filter(|it| it.labels == labels) {
            Some(last) => last.records.push(record),
            None => groups.push(Group {
                labels,
                records: vec![record],
            }),
        }
    }
    groups
}

/// The time of a window's bytes from an offset on.
struct Mark {
    /// Into the window's data.
    offset: u64,
    unix_ms: u64,
    /// The offset in the stream from which the records of this millisecond are numbered.
    origin: u64,
}

/// Contiguous bytes of a stream. A line can span segments.
#[derive(Default)]
struct Window {
    start: u64,
    data: Vec<u8>,
    times: Vec<Mark>,
    /// Whether its last line is complete even without a newline.
    is_closed: bool,
}

impl Window {
    fn read(stream: &Stream, from: u64) -> io::Result<Self> {
        let mut window = Self::default();
        for segment in stream.segments.iter().filter(|it| it.end > from) {
            let (first, filled) = (from.max(segment.start), window.data.len() as u64);
            if filled == 0 {
                window.start = first;
            } else if window.start + filled != first {
                window.is_closed = true;
                return Ok(window);
            }
            let (mut file, index) = stream.open(segment)?;
            let (offset, length) = (
                first - segment.start,
                (segment.end - first).min(READ_BYTES - filled),
            );
            file.seek(SeekFrom::Start(offset))?;
            window
                .data
                .reserve(usize::try_from(length).unwrap_or_default());
            file.take(length).read_to_end(&mut window.data)?;
            if let Some(index) = index {
                let number = index
                    .partition_point(|it| it.offset <= offset)
                    .saturating_sub(1);
                let entries = (number..).map_while(|it| index.entry(it));
                let entries = entries.take_while(|it| it.offset < offset + length);
                window.times.extend(entries.map(|it| {
                    // A file may continue the last millisecond of the one before it.
                    let is_rotated = it.offset == 0 && segment.start > 0;
                    let skipped = if is_rotated { NANOS_PER_MS / 2 } else { 0 };
                    Mark {
                        offset: filled + it.offset.saturating_sub(offset),
                        unix_ms: it.unix_ms,
                        origin: (segment.start + it.offset).wrapping_sub(skipped),
                    }
                }));
            }
            if filled + length == READ_BYTES {
                return Ok(window);
            }
        }
        window.is_closed = stream
            .written_at
            .is_none_or(|it| it.elapsed() >= PARTIAL_LINE_DELAY);
        Ok(window)
    }

    /// Up to `limit` records, and the number of bytes that they cover.
    fn split(self, limit: u64) -> (Vec<Record>, u64) {
        let (data, mut times) = (Bytes::from(self.data), self.times.into_iter().peekable());
        let (mut records, mut at, mut unix_ms, mut origin) = (Vec::new(), 0, now_ms(), 0);
        while (records.len() as u64) < limit
            && let Some(rest @ [_, ..]) = data.get(at..)
        {
            let (length, terminator) = match memchr::memchr(b'\n', rest) {
                Some(end @ 1..=MAX_RECORD_BYTES) if rest.get(end - 1) == Some(&b'\r') => {
                    (end - 1, 2)
                }
                Some(end @ ..=MAX_RECORD_BYTES) => (end, 1),
                _ if rest.len() > MAX_RECORD_BYTES || self.is_closed => {
                    (prefix_length(rest, MAX_RECORD_BYTES), 0)
                }
                _ => break,
            };
            while let Some(entry) = times.next_if(|it| it.offset <= at as u64) {
                (unix_ms, origin) = (entry.unix_ms, entry.origin);
            }
            records.push(Record {
                unix_ms,
                sequence: (self.start + at as u64).wrapping_sub(origin) % NANOS_PER_MS,
                body: data.slice(at..at + length),
                trace_id: None,
            });
            at += length + terminator;
        }
        (records, at as u64)
    }
}
