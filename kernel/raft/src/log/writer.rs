//! The log's writer thread, which implements group commit.
//!
//! *Flow*: it drains the queue, writes, calls fdatasync and completes the callbacks in order. The
//! next batch accumulates during the sync, so batches grow with load and no timer is needed.
//! *Guarantees*: a callback completes only when its bytes are durable. On a full disk it releases
//! the reserve and retries. Any other error fails all later writes, because the disk's content is
//! unknown after a failed sync. *Assumes*: it is the directory's only writer.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use openraft::storage::IOFlushed;
use tokio::sync::oneshot;

use super::error::LogError;
use super::segment::segment_path;
use super::shared::Shared;
use crate::identity::sync_directory;
use crate::types::TypeConfig;
use kelson_kernel_runtime::faults::{Bug, FailPoint, fail_point, has_bug};
use kelson_kernel_runtime::watchdog::WatchdogHandle;

/// One step of a batch.
#[derive(Debug)]
pub(crate) enum Work {
    /// Append to the segment being written.
    Bytes(Vec<u8>),
    /// Finish that segment and start the next with these bytes.
    Roll {
        /// The number of the new segment.
        number: u64,
        /// Its header and first records.
        bytes: Vec<u8>,
    },
    /// Unlink segments, once everything before this is durable.
    Unlink(Vec<u64>),
}

/// A callback for a durable write.
pub(crate) enum Completion {
    /// openraft's callback for appended entries.
    Flushed(IOFlushed<TypeConfig>),
    /// A caller in this crate.
    Signal(oneshot::Sender<io::Result<()>>),
}

impl Completion {
    /// Reports the outcome.
    pub(crate) fn complete(self, outcome: Result<(), &LogError>) {
        let outcome = outcome.map_err(LogError::to_io);
        match self {
            Self::Flushed(flushed) => flushed.io_completed(outcome),
            // The caller may have been cancelled.
            Self::Signal(signal) => drop(signal.send(outcome)),
        }
    }
}

/// Watchdog deadline for one batch.
const WRITE_DEADLINE: Duration = Duration::from_secs(30);
/// How often a full disk is tried again.
const DISK_FULL_RETRY: Duration = Duration::from_millis(100);

/// Writes until the log is closed and empty, or until the first failure.
pub(crate) fn run_writer(
    shared: &Shared,
    watchdog: &WatchdogHandle,
    mut number: u64,
    mut file: Arc<File>,
) {
    loop {
        watchdog.waiting("for something to write", None);
        let Some(batch) = shared.next_batch() else {
            return;
        };
        watchdog.working("writes to the disk", WRITE_DEADLINE);
        let began = Instant::now();
        let written = write(shared, batch.work, &mut number, &mut file);
        let completions = inject_early_completion(batch.completions);
        let outcome = written.and_then(|written| sync_batch(shared, &written, number, &file));
        if outcome.is_ok() {
            shared.options.on_write.observe(began.elapsed());
        }
        if !complete_batch(shared, outcome, batch.end, completions) {
            return;
        }
    }
}

/// Completes the callbacks before the sync if a test has injected that bug.
fn inject_early_completion(completions: Vec<Completion>) -> Vec<Completion> {
    if !has_bug(Bug::AnswerBeforeSync) {
        return completions;
    }
    for completion in completions {
        completion.complete(Ok(()));
    }
    Vec::new()
}

/// Reports a batch's outcome. Returns whether the log is still writable.
fn complete_batch(
    shared: &Shared,
    outcome: Result<(), LogError>,
    end: (u64, u64),
    completions: Vec<Completion>,
) -> bool {
    let Err(error) = outcome else {
        shared.batch_durable(end, completions);
        return true;
    };
    tracing::error!(%error, "the log is no longer writable");
    shared.fail(error, completions);
    false
}

/// The writer as a simulation task. Its sync is slow, so that a crash can lose written but unsynced
/// data.
#[cfg(feature = "testing")]
pub(crate) async fn run_simulated_writer(
    shared: Arc<Shared>,
    watchdog: WatchdogHandle,
    mut number: u64,
    mut file: Arc<File>,
) {
    while let Some(batch) = shared.next_batch_async().await {
        watchdog.working("writes to the disk", WRITE_DEADLINE);
        let space = || kelson_kernel_runtime::simulation::disk::space_at(&shared.options.directory);
        if space().is_full() {
            shared.options.reserve.release();
            kelson_kernel_runtime::simulation::context::count("full");
        }
        while space() == kelson_kernel_runtime::simulation::disk::DiskSpace::Exhausted {
            tokio::time::sleep(DISK_FULL_RETRY).await;
        }
        let written = write(&shared, batch.work, &mut number, &mut file);
        let completions = inject_early_completion(batch.completions);
        kelson_kernel_runtime::simulation::context::simulate_latency(Duration::from_millis(300))
            .await;
        let outcome = written.and_then(|written| sync_batch(&shared, &written, number, &file));
        if !complete_batch(&shared, outcome, batch.end, completions) {
            return;
        }
    }
}

/// The result of a write that still needs a sync.
struct Written {
    is_dirty: bool,
    /// Segments to unlink after the sync.
    unlinked: Vec<u64>,
}

fn write(
    shared: &Shared,
    work: Vec<Work>,
    number: &mut u64,
    file: &mut Arc<File>,
) -> Result<Written, LogError> {
    let directory = shared.options.directory.as_path();
    let mut unlinked = Vec::new();
    let mut is_dirty = false;
    for step in work {
        match step {
            Work::Bytes(bytes) => {
                fail_point(FailPoint::BeforeWrite);
                let path = segment_path(directory, *number);
                write_with_retries(shared, &path, file, &bytes)?;
                shared.written.fetch_add(
                    u64::try_from(bytes.len()).unwrap_or(u64::MAX),
                    Ordering::Relaxed,
                );
                is_dirty = true;
            }
            Work::Roll {
                number: next,
                bytes,
            } => {
                // The finished segment must be durable before the next one exists: only the last
                // may ever have a torn tail.
                file.sync_data().map_err(|source| {
                    LogError::io("syncing", &segment_path(directory, *number), source)
                })?;
                *file = Arc::new(next_segment(shared, next, &bytes)?);
                *number = next;
                shared.segment_created(next, Arc::clone(file));
                is_dirty = false;
            }
            Work::Unlink(numbers) => unlinked.extend(numbers),
        }
    }
    Ok(Written { is_dirty, unlinked })
}

/// Writes all bytes, resuming when a full disk has space again. A crash in between leaves a torn
/// record, which recovery truncates.
fn write_with_retries(
    shared: &Shared,
    path: &Path,
    mut file: &File,
    mut bytes: &[u8],
) -> Result<(), LogError> {
    while !bytes.is_empty() {
        match file.write(bytes) {
            Ok(0) => {
                let source = io::ErrorKind::WriteZero.into();
                return Err(LogError::io("writing", path, source));
            }
            Ok(written) => bytes = bytes.get(written..).unwrap_or_default(),
            Err(source) if source.kind() == io::ErrorKind::Interrupted => {}
            Err(source) => wait_for_disk_space(shared, LogError::io("writing", path, source))?,
        }
    }
    Ok(())
}

/// Creates the next segment, waiting for disk space if needed.
fn next_segment(shared: &Shared, number: u64, bytes: &[u8]) -> Result<File, LogError> {
    let directory = shared.options.directory.as_path();
    loop {
        match create_segment(directory, number, bytes) {
            Ok(file) => return Ok(file),
            Err(error) => wait_for_disk_space(shared, error)?,
        }
        // Nothing in the partial file was acknowledged.
        unlink_segments(directory, &[number])?;
    }
}

/// Handles a full disk by releasing the reserve or sleeping. Returns the error if it is of another
/// kind or the log is closing.
fn wait_for_disk_space(shared: &Shared, error: LogError) -> Result<(), LogError> {
    if !matches!(error, LogError::DiskFull { .. }) || shared.is_closing() {
        return Err(error);
    }
    if !shared.options.reserve.release() {
        std::thread::sleep(DISK_FULL_RETRY);
    }
    Ok(())
}

fn sync_batch(
    shared: &Shared,
    written: &Written,
    number: u64,
    file: &File,
) -> Result<(), LogError> {
    let directory = shared.options.directory.as_path();
    if written.is_dirty {
        fail_point(FailPoint::BeforeSync);
        file.sync_data()
            .map_err(|source| LogError::io("syncing", &segment_path(directory, number), source))?;
        fail_point(FailPoint::AfterSync);
    }
    unlink_segments(directory, &written.unlinked)
}

/// Creates a segment and syncs both the file and its directory entry.
pub(crate) fn create_segment(
    directory: &Path,
    number: u64,
    bytes: &[u8],
) -> Result<File, LogError> {
    let path = segment_path(directory, number);
    let io = |action| move |source| LogError::io(action, &segment_path(directory, number), source);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .open(&path)
        .map_err(io("creating"))?;
    file.write_all(bytes).map_err(io("writing"))?;
    file.sync_all().map_err(io("syncing"))?;
    sync_directory(directory).map_err(|source| LogError::io("syncing", directory, source))?;
    Ok(file)
}

/// Removes segments, the oldest first, so that a crash in between leaves no gap.
pub(crate) fn unlink_segments(directory: &Path, numbers: &[u64]) -> Result<(), LogError> {
    for number in numbers {
        let path = segment_path(directory, *number);
        match fs::remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                return Err(LogError::io("removing", &path, source));
            }
            _ => tracing::debug!(path = %path.display(), "removed a segment covered by a snapshot"),
        }
    }
    if numbers.is_empty() {
        return Ok(());
    }
    sync_directory(directory).map_err(|source| LogError::io("syncing", directory, source))
}
