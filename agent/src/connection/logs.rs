//! Streams a task's logs to the kernel for a remote client.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::TaskId;
use kelson_proto::v1::{AgentMessage, LogChunk, LogFault, LogFilter, LogRequest, agent_message};
use tokio::sync::{Semaphore, mpsc};

use super::log_start::{MAX_FILES, segments, start};
use super::log_times::Stamper;
use crate::layout::Layout;
use crate::log_retention::RetainedLogs;
use crate::record::{EXITED, RESTART};
use kelson_task_log::rotation::loss_marker;

/// Maximum number of bytes in one message.
const CHUNK_BYTES: usize = 64 << 10;
/// The polling interval for a followed log.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(150);
/// Inserted where rotation has overtaken a reader; the stream has no other channel by then.
const GAP: &str = "\n[kelson: output may be missing here: the log was rotated during the read]\n";

fn rotated(path: &Path, age: u32) -> PathBuf {
    kelson_task_log::rotation::rotated_path(path, age)
}

/// Reads rotated files from oldest to newest, and follows them as they grow and rotate.
#[derive(Debug)]
struct LogReader {
    path: PathBuf,
    file: Option<File>,
    /// Whether rotation has deleted the start of the requested output.
    is_truncated: bool,
    /// Present if lines get timestamps.
    stamper: Option<Stamper>,
}

impl LogReader {
    /// Starts at most `tail` bytes before the end, or at the oldest retained output.
    fn open(path: PathBuf, tail: Option<u64>, filter: LogFilter) -> std::io::Result<Self> {
        let segments = segments(&path);
        let mut left = start(&path, &segments, tail.unwrap_or(u64::MAX), filter)?;
        let mut file = None;
        for segment in segments {
            file.insert(segment.file)
                .seek(SeekFrom::Start(segment.size.saturating_sub(left)))?;
            left = left.saturating_sub(segment.size);
            if left == 0 {
                break;
            }
        }
        Ok(Self {
            is_truncated: left > 0 && loss_marker(&path).exists(),
            stamper: filter.timestamps.then(Stamper::default),
            path,
            file,
        })
    }

    /// Returns the next chunk, which is empty if there is no new output yet.
    fn next(&mut self) -> std::io::Result<Vec<u8>> {
        loop {
            if self.file.is_none() {
                match File::open(&self.path) {
                    Ok(file) => self.file = Some(file),
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                        return Ok(Vec::new());
                    }
                    Err(error) => return Err(error),
                }
            }
            let Some(file) = &mut self.file else {
                return Ok(Vec::new());
            };
            let mut chunk = vec![0u8; CHUNK_BYTES];
            let count = file.read(&mut chunk)?;
            if count > 0 {
                chunk.truncate(count);
                return match &mut self.stamper {
                    Some(stamper) => stamper.stamp(&self.path, file, &chunk),
                    None => Ok(chunk),
                };
            }
            let finished = file.metadata()?;
            match self.newer_than(finished.ino()) {
                Some(newer) => self.file = Some(newer),
                None => return Ok(Vec::new()),
            }
            if let Some(stamper) = &mut self.stamper {
                stamper.next_file(finished.nlink() == 0);
            }
            if finished.nlink() == 0 {
                return Ok(GAP.into());
            }
        }
    }

    /// The next newer file, unless this inode is the current one.
    fn newer_than(&self, inode: u64) -> Option<File> {
        let mut oldest = None;
        for age in 0..MAX_FILES {
            let path = rotated(&self.path, age);
            let Ok(found) = fs::metadata(&path) else {
                // The current file is briefly missing during a rotation.
                if age == 0 {
                    continue;
                }
                break;
            };
            if found.ino() == inode {
                let newer = age.checked_sub(1)?;
                return File::open(rotated(&self.path, newer)).ok();
            }
            oldest = Some(path);
        }
        // The file was rotated away: continue with the oldest retained one.
        File::open(oldest?).ok()
    }
}

/// Sends the chunks of one response.
#[derive(Debug)]
pub(super) struct ChunkSender {
    request: u64,
    out: mpsc::Sender<AgentMessage>,
    window: Arc<Semaphore>,
}

impl ChunkSender {
    /// `window` limits the number of chunks that the client has not consumed.
    pub(super) fn new(
        request: u64,
        out: mpsc::Sender<AgentMessage>,
        window: Arc<Semaphore>,
    ) -> Self {
        Self {
            request,
            out,
            window,
        }
    }

    /// Waits for flow-control credit and sends; `false` if the session is closed.
    async fn send_data(&self, data: Vec<u8>) -> bool {
        let Ok(permit) = self.window.acquire().await else {
            return false;
        };
        permit.forget();
        self.send(LogChunk {
            data: data.into(),
            ..LogChunk::default()
        })
        .await
    }

    async fn send(&self, chunk: LogChunk) -> bool {
        let chunk = LogChunk {
            request: self.request,
            ..chunk
        };
        let message = Some(agent_message::Message::Log(chunk));
        self.out.send(AgentMessage { message }).await.is_ok()
    }
}

type LogError = (LogFault, String);

fn unreadable(error: impl std::fmt::Display) -> LogError {
    (LogFault::Unreadable, error.to_string())
}

/// Serves one request to completion. The caller aborts it if the client disconnects.
pub(super) async fn serve(
    layout: Layout,
    retained: Arc<RetainedLogs>,
    request: LogRequest,
    chunks: ChunkSender,
) {
    let (fault, message) = match read(&layout, retained, request, &chunks).await {
        Ok(()) => (LogFault::None, String::new()),
        Err(refused) => refused,
    };
    let last = LogChunk {
        end: true,
        fault: fault.into(),
        message,
        ..LogChunk::default()
    };
    chunks.send(last).await;
}

async fn read(
    layout: &Layout,
    retained: Arc<RetainedLogs>,
    request: LogRequest,
    chunks: &ChunkSender,
) -> Result<(), LogError> {
    let task = TaskId(request.task);
    if !matches!(request.stream.as_str(), "stdout" | "stderr") {
        let message = "the stream must be stdout or stderr".to_owned();
        return Err((LogFault::NoStream, message));
    }
    let Some(path) = layout.log_file(task, &request.stream) else {
        let message = tokio::task::spawn_blocking(move || retained.explain_absence(task));
        return Err((LogFault::NotKept, message.await.map_err(unreadable)?));
    };
    let directory = layout.task(task);
    let tail = match (request.from_end, request.tail_bytes) {
        (true, _) => Some(0),
        (false, 0) => None,
        (false, bytes) => Some(bytes),
    };
    let filter = request.filter.unwrap_or_default();
    let opened = tokio::task::spawn_blocking(move || LogReader::open(path, tail, filter)).await;
    let mut reader = opened
        .map_err(unreadable)?
        .map_err(|error| match error.kind() {
            std::io::ErrorKind::Unsupported => (LogFault::NoTimes, error.to_string()),
            _ => unreadable(error),
        })?;
    // An empty first chunk confirms that the log exists, even before it has output.
    let first = LogChunk {
        truncated: reader.is_truncated,
        ..LogChunk::default()
    };
    if !chunks.send(first).await {
        return Ok(());
    }
    loop {
        // Check before reading, so that all output from before the exit is read.
        let has_exited = directory.join(EXITED).exists() && !directory.join(RESTART).exists()
            || !directory.exists();
        let (back, chunk) = tokio::task::spawn_blocking(move || {
            let chunk = reader.next();
            (reader, chunk)
        })
        .await
        .map_err(unreadable)?;
        reader = back;
        let chunk = chunk.map_err(unreadable)?;
        if !chunk.is_empty() {
            // Timestamps can push a chunk over the size limit.
            for part in chunk.chunks(CHUNK_BYTES) {
                if !chunks.send_data(part.to_vec()).await {
                    return Ok(());
                }
            }
        } else if let Some(path) = layout
            .log_file(task, &request.stream)
            .filter(|path| *path != reader.path)
        {
            // The task's logs were moved to the retention directory; the open file stays valid.
            reader.path = path;
        } else if !request.follow || has_exited {
            return Ok(());
        } else {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn open(path: &Path, tail: Option<u64>) -> LogReader {
        LogReader::open(path.to_owned(), tail, LogFilter::default()).unwrap()
    }

    fn all(reader: &mut LogReader) -> String {
        let mut out = Vec::new();
        loop {
            let chunk = reader.next().unwrap();
            if chunk.is_empty() {
                return String::from_utf8(out).unwrap();
            }
            out.extend(chunk);
        }
    }

    #[test]
    fn rotated_files_are_read_from_the_oldest_and_a_tail_from_where_it_begins() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("stdout.log");
        fs::write(rotated(&path, 1), "aaaa").unwrap();
        fs::write(&path, "bb").unwrap();
        assert_eq!(all(&mut open(&path, None)), "aaaabb");
        assert_eq!(all(&mut open(&path, Some(3))), "abb");
        assert_eq!(all(&mut open(&path, Some(1))), "b");
        assert_eq!(all(&mut open(&path, Some(100))), "aaaabb");
        let mut from_end = open(&path, Some(0));
        assert_eq!(all(&mut from_end), "");
        fs::write(&path, "bbcc").unwrap();
        assert_eq!(all(&mut from_end), "cc");
    }

    #[test]
    fn a_reader_follows_a_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("stdout.log");
        let mut reader = open(&path, None);
        assert_eq!(all(&mut reader), "", "nothing is written yet");
        fs::write(&path, "one").unwrap();
        assert_eq!(all(&mut reader), "one");
        fs::rename(&path, rotated(&path, 1)).unwrap();
        fs::rename(rotated(&path, 1), rotated(&path, 2)).unwrap();
        fs::write(rotated(&path, 1), "two").unwrap();
        fs::write(&path, "three").unwrap();
        assert_eq!(all(&mut reader), "twothree");
    }
}
