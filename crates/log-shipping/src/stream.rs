//! The unsent part of one log, as a directory of segments.
//!
//! A segment is named after the offset of its first byte in the whole log. It is a hard link to a
//! log file, or a file that [`Stream::append`] writes. A link also keeps the inode number from
//! being reused, so that number identifies a file through any renames. `acknowledged` holds the
//! offset to resume from, as a little-endian `u64`. It is not synced: losing it repeats records.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, ErrorKind, Seek as _, SeekFrom};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Instant;

use kelson_atomic_file::{Mode, replace};
use kelson_task_log::rotation::{lost_bytes, rotated_path};
use kelson_task_log::time_index::{TimeIndex, index_path};

use crate::record::Labels;

const LABELS: &str = "labels.json";
const ACKNOWLEDGED: &str = "acknowledged";
/// The stem of the time indexes.
const INDEX: &str = "index";
/// The size after which `append` starts another segment.
const SEGMENT_BYTES: u64 = 256 << 10;
/// The disk space that a segment is charged beyond its content, which bounds their number.
const SEGMENT_OVERHEAD: u64 = 16 << 10;

#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) start: u64,
    pub(crate) end: u64,
    inode: u64,
}

#[derive(Debug)]
pub(crate) struct Stream {
    directory: PathBuf,
    pub(crate) labels: Labels,
    pub(crate) segments: VecDeque<Segment>,
    pub(crate) acknowledged: u64,
    /// When it last grew; `None` if it no longer has a writer.
    pub(crate) written_at: Option<Instant>,
    /// Whether the last segment is known to end with a complete record.
    is_appendable: bool,
}

/// The inode and size of a regular file that has content.
fn identify(path: &Path) -> Option<(u64, u64)> {
    let found = fs::symlink_metadata(path).ok()?;
    (found.is_file() && found.len() > 0).then(|| (found.ino(), found.len()))
}

/// The same for the newest file of a log, which is missing or empty just after a rotation.
fn identify_newest(log: &Path) -> Option<(u64, u64)> {
    identify(log).or_else(|| identify(&rotated_path(log, 1)))
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn link(original: &Path, link: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_file(link))?;
    ignore_missing(fs::hard_link(original, link))
}

fn open_for_writing(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
}

impl Stream {
    /// An empty stream. Its directory is created with its first segment.
    pub(crate) fn new(directory: PathBuf, labels: Labels) -> Self {
        Self {
            directory,
            labels,
            segments: VecDeque::new(),
            acknowledged: 0,
            written_at: Some(Instant::now()),
            is_appendable: false,
        }
    }

    pub(crate) fn load(directory: PathBuf) -> io::Result<Self> {
        let labels = serde_json::from_slice(&fs::read(directory.join(LABELS))?)?;
        let mut stream = Self::new(directory, labels);
        for entry in fs::read_dir(&stream.directory)? {
            let entry = entry?;
            if let Ok(start) = entry.file_name().to_string_lossy().parse() {
                stream.push(start)?;
            }
        }
        stream.segments.make_contiguous().sort_by_key(|it| it.start);
        let saved = fs::read(stream.directory.join(ACKNOWLEDGED)).unwrap_or_default();
        // A power loss can leave a log shorter than what was sent of it.
        stream.acknowledged = saved.try_into().map_or(0, u64::from_le_bytes);
        stream.acknowledged = stream.acknowledged.min(stream.end());
        Ok(stream)
    }

    fn path(&self, start: u64) -> PathBuf {
        self.directory.join(start.to_string())
    }

    fn push(&mut self, start: u64) -> io::Result<()> {
        let found = fs::metadata(self.path(start))?;
        self.segments.push_back(Segment {
            start,
            end: start.saturating_add(found.len()),
            inode: found.ino(),
        });
        Ok(())
    }

    fn create_directory(&self) -> io::Result<()> {
        let labels = self.directory.join(LABELS);
        if labels.exists() {
            return Ok(());
        }
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        replace(&labels, &serde_json::to_vec(&self.labels)?, Mode::Private)
    }

    pub(crate) fn end(&self) -> u64 {
        self.segments.back().map_or(self.acknowledged, |it| it.end)
    }

    pub(crate) fn pending_bytes(&self) -> u64 {
        let pending = |it: &Segment| it.end.saturating_sub(it.start.max(self.acknowledged));
        self.segments.iter().map(pending).sum()
    }

    pub(crate) fn open(&self, segment: &Segment) -> io::Result<(File, Option<TimeIndex>)> {
        let file = File::open(self.path(segment.start))?;
        let index = TimeIndex::open(&self.directory.join(INDEX), &file);
        Ok((file, index))
    }

    fn resize_last(&mut self, size: u64) {
        if let Some(last) = self
            .segments
            .back_mut()
            .filter(|it| it.end != it.start + size)
        {
            if last.start + size < last.end {
                // The log was truncated to free space. Its content is new, and offsets only grow.
                let [from, to] =
                    [last.start, last.end].map(|it| self.directory.join(it.to_string()));
                if fs::rename(from, to).is_ok() {
                    last.start = last.end;
                }
            }
            last.end = last.start + size;
            self.written_at = Some(Instant::now());
        }
    }

    /// Measures the last segment through its link, since its original may be gone.
    pub(crate) fn measure_last(&mut self) {
        if let Some((_, size)) = self
            .segments
            .back()
            .and_then(|it| identify(&self.path(it.start)))
        {
            self.resize_last(size);
        }
    }

    /// Catches up with a rotated log. Returns the bytes that rotation deleted before they were
    /// linked, which are 0 if the writer does not count them.
    pub(crate) fn collect(&mut self, log: &Path) -> io::Result<Option<u64>> {
        let Some((newest, size)) = identify_newest(log) else {
            return Ok(None);
        };
        if self.segments.back().is_some_and(|it| it.inode == newest) {
            self.resize_last(size);
            return Ok(None);
        }
        self.create_directory()?;
        let (links, is_contiguous) = self.link_new_files(log)?;
        let lost = lost_bytes(log);
        if identify_newest(log).map(|it| it.0) != Some(newest) {
            // It was rotated meanwhile, so the order of the links is uncertain.
            return links
                .iter()
                .try_for_each(|it| fs::remove_file(&it.0))
                .map(|()| None);
        }
        self.measure_last();
        let gap = match lost {
            _ if is_contiguous => None,
            Some(lost) => lost.checked_sub(self.end()).filter(|it| *it > 0),
            None => self.segments.back().map(|_| 0),
        };
        let mut start = self.end() + gap.unwrap_or_default();
        for (path, inode) in links.into_iter().rev() {
            link(
                &index_path(log, inode),
                &index_path(&self.directory.join(INDEX), inode),
            )?;
            fs::rename(path, self.path(start))?;
            self.push(start)?;
            start = self.end();
        }
        self.written_at = Some(Instant::now());
        Ok(gap)
    }

    /// Links the files after the last segment under temporary names, newest first. Also returns
    /// whether the log still has that segment.
    fn link_new_files(&self, log: &Path) -> io::Result<(Vec<(PathBuf, u64)>, bool)> {
        let known = self.segments.back().map(|it| it.inode);
        let (mut links, mut age, mut misses) = (Vec::<(PathBuf, u64)>::new(), 0, 0);
        // During a rotation, one name is missing, and a file can be met twice.
        while misses < 2 {
            let path = self.directory.join(format!("incoming.{age}"));
            link(&rotated_path(log, age), &path)?;
            let inode = identify(&path).map(|it| it.0);
            misses = if inode.is_some() { 0 } else { misses + 1 };
            match inode.filter(|it| Some(*it) != known && links.iter().all(|link| link.1 != *it)) {
                Some(inode) => links.push((path, inode)),
                None => ignore_missing(fs::remove_file(path))?,
            }
            if inode.is_some() && inode == known {
                return Ok((links, true));
            }
            age += 1;
        }
        Ok((links, false))
    }

    /// Adds complete lines to a stream that has no log file.
    pub(crate) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        self.create_directory()?;
        let last = self.segments.back().map(|it| (it.start, it.end - it.start));
        let open = last.filter(|it| self.is_appendable && it.1 < SEGMENT_BYTES);
        // The gap of one byte ends a record that a crash has cut short.
        let (start, size) = open.unwrap_or((self.end() + 1, 0));
        let file = open_for_writing(&self.path(start))?;
        if open.is_none() {
            self.push(start)?;
            self.is_appendable = true;
        }
        if let Err(error) = file.write_all_at(lines, size) {
            return file.set_len(size).and(Err(error));
        }
        self.resize_last(size + lines.len() as u64);
        Ok(())
    }

    /// Releases everything before an offset. The last segment stays, to recognize its file.
    pub(crate) fn acknowledge(&mut self, offset: u64) -> io::Result<()> {
        self.acknowledged = self.acknowledged.max(offset);
        while self.segments.len() > 1 && self.segments.front().is_some_and(|it| it.end <= offset) {
            self.remove_first()?;
        }
        open_for_writing(&self.directory.join(ACKNOWLEDGED))?
            .write_all_at(&self.acknowledged.to_le_bytes(), 0)
    }

    fn remove_first(&mut self) -> io::Result<()> {
        let Some(first) = self.segments.pop_front() else {
            return Ok(());
        };
        self.acknowledged = self.acknowledged.max(first.end);
        ignore_missing(fs::remove_file(index_path(
            &self.directory.join(INDEX),
            first.inode,
        )))?;
        ignore_missing(fs::remove_file(self.path(first.start)))
    }

    /// The disk space that only this queue and those of other sinks keep in use.
    pub(crate) fn buffered_bytes(&self, log: Option<&Path>) -> u64 {
        if self.pending_bytes() == 0 {
            return 0;
        }
        let files = (0..).map_while(|age| fs::metadata(rotated_path(log?, age)).ok());
        let live: Vec<u64> = files.map(|it| it.ino()).collect();
        // The last segment of a followed log is live even if a rotation hides it.
        let count = self.segments.len() - usize::from(log.is_some());
        let retired = self
            .segments
            .iter()
            .take(count)
            .take_while(|it| !live.contains(&it.inode));
        retired.map(|it| it.end - it.start + SEGMENT_OVERHEAD).sum()
    }

    /// Drops the oldest segment. Returns its unsent records and bytes.
    pub(crate) fn evict(&mut self) -> io::Result<(u64, u64)> {
        let Some(first) = self.segments.front() else {
            return Ok((0, 0));
        };
        let from = self.acknowledged.clamp(first.start, first.end);
        let records = count_lines(&self.path(first.start), from - first.start).unwrap_or_default();
        let bytes = first.end - from;
        self.remove_first()?;
        Ok((records.max(u64::from(bytes > 0)), bytes))
    }

    pub(crate) fn delete(&self) -> io::Result<()> {
        ignore_missing(fs::remove_dir_all(&self.directory))
    }
}

fn count_lines(path: &Path, offset: u64) -> io::Result<u64> {
    let (mut file, mut count) = (BufReader::new(File::open(path)?), 0);
    file.seek(SeekFrom::Start(offset))?;
    while let data @ [_, ..] = file.fill_buf()? {
        count += memchr::memchr_iter(b'\n', data).count() as u64;
        let length = data.len();
        file.consume(length);
    }
    Ok(count)
}
