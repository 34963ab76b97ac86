//! The write queue and index that the store, its readers and its writer share under one short lock.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};

use super::error::LogError;
use super::frame::Frame;
use super::index::{EntryLookup, FrameLocation, Index};
use super::record::{Record, payload_bytes};
use super::recovery::Recovered;
use super::segment::{SegmentHeader, segment_path};
use super::writer::{Completion, Work};
use crate::ClusterId;
use crate::config::WriteObserver;
use crate::disk_reserve::DiskReserve;
use crate::lock::DirectoryLock;
use crate::types::{Entry, LogId};
use kelson_kernel_runtime::watchdog::Watchdog;

/// Appends block when this many bytes are queued.
const QUEUE_LIMIT: usize = 64 * 1024 * 1024;

/// The log's location and size limits.
#[derive(Debug, Clone)]
pub(crate) struct LogOptions {
    /// The directory of the segments.
    pub(crate) directory: PathBuf,
    /// The cluster that it belongs to.
    pub(crate) cluster: ClusterId,
    /// The size in bytes at which a segment is rotated.
    pub(crate) segment_bytes: u64,
    /// How many bytes of durable entries stay in memory.
    pub(crate) cache_bytes: usize,
    /// The space to release when the disk is full.
    pub(crate) reserve: Arc<DiskReserve>,
    /// The writer's watchdog.
    pub(crate) watchdog: Watchdog,
    /// Receives write latencies.
    pub(crate) on_write: WriteObserver,
}

/// The work of one group commit.
pub(crate) struct Batch {
    /// What to write.
    pub(crate) work: Vec<Work>,
    /// The callbacks to complete.
    pub(crate) completions: Vec<Completion>,
    /// The segment and offset at which the batch ends.
    pub(crate) end: (u64, u64),
}

/// The state under the lock.
pub(super) struct State {
    pub(super) index: Index,
    files: BTreeMap<u64, Arc<File>>,
    /// The active segment and its length, including queued bytes.
    current: (u64, u64),
    next_sequence: u64,
    work: Vec<Work>,
    waiting_bytes: usize,
    completions: Vec<Completion>,
    /// Whether the writer has to run now. A commit mark alone can wait for the next entry.
    is_urgent: bool,
    pub(super) is_closing: bool,
    pub(super) failure: Option<Arc<LogError>>,
}

/// What the store, its readers and its writer share.
pub(crate) struct Shared {
    pub(crate) options: LogOptions,
    /// Bytes that were there when the log was opened, and all written since.
    pub(crate) written: AtomicU64,
    state: Mutex<State>,
    wake: Condvar,
    /// Wakes the simulation's writer task.
    #[cfg(feature = "testing")]
    wake_task: Notify,
    /// Up to where everything is durable.
    #[cfg(feature = "testing")]
    pub(super) durable: Mutex<(u64, u64)>,
    capacity: Notify,
    pub(super) stopped: Notify,
    pub(super) writer: Mutex<Option<JoinHandle<()>>>,
    /// The lock of the data directory, held for as long as the writer may write.
    pub(super) lock: Mutex<Option<DirectoryLock>>,
}

impl Shared {
    /// Creates the state from a recovered log. The caller starts the writer.
    pub(super) fn new(
        options: LogOptions,
        recovered: Recovered,
        current: (u64, u64),
        lock: Option<DirectoryLock>,
    ) -> Self {
        let length = recovered
            .files
            .values()
            .filter_map(|file| file.metadata().ok())
            .map(|found| found.len())
            .sum();
        Self {
            options,
            written: AtomicU64::new(length),
            state: Mutex::new(State {
                index: recovered.index,
                files: recovered.files,
                current,
                next_sequence: recovered.next_sequence,
                work: Vec::new(),
                waiting_bytes: 0,
                completions: Vec::new(),
                is_urgent: false,
                is_closing: false,
                failure: None,
            }),
            wake: Condvar::new(),
            #[cfg(feature = "testing")]
            wake_task: Notify::new(),
            #[cfg(feature = "testing")]
            durable: Mutex::new(current),
            capacity: Notify::new(),
            stopped: Notify::new(),
            writer: Mutex::new(None),
            lock: Mutex::new(lock),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Waits for work; `None` when the log is closed and nothing is left.
    pub(crate) fn next_batch(&self) -> Option<Batch> {
        let mut state = self.state();
        while !state.is_urgent && !state.is_closing {
            self.wake.wait(&mut state);
        }
        self.take_batch(state)
    }

    /// Like [`Self::next_batch`], for the simulation's writer task.
    #[cfg(feature = "testing")]
    pub(crate) async fn next_batch_async(&self) -> Option<Batch> {
        loop {
            {
                let state = self.state();
                if state.is_urgent || state.is_closing {
                    return self.take_batch(state);
                }
            }
            self.wake_task.notified().await;
        }
    }

    fn take_batch(&self, mut state: MutexGuard<'_, State>) -> Option<Batch> {
        if state.work.is_empty() && state.completions.is_empty() && state.is_closing {
            return None;
        }
        state.is_urgent = false;
        state.waiting_bytes = 0;
        let batch = Batch {
            work: std::mem::take(&mut state.work),
            completions: std::mem::take(&mut state.completions),
            end: state.current,
        };
        drop(state);
        self.capacity.notify_waiters();
        Some(batch)
    }

    /// Records the durable position and completes the callbacks.
    pub(crate) fn batch_durable(&self, end: (u64, u64), completions: Vec<Completion>) {
        self.state().index.evict(end);
        #[cfg(feature = "testing")]
        {
            *self.durable.lock() = end;
        }
        for completion in completions {
            completion.complete(Ok(()));
        }
    }

    /// Makes a new segment readable.
    pub(crate) fn segment_created(&self, number: u64, file: Arc<File>) {
        self.state().files.insert(number, file);
    }

    /// Fails all pending and future writes with this error.
    pub(crate) fn fail(&self, error: LogError, completions: Vec<Completion>) {
        let error = Arc::new(error);
        let mut state = self.state();
        state.failure = Some(Arc::clone(&error));
        state.work.clear();
        let waiting = std::mem::take(&mut state.completions);
        drop(state);
        self.capacity.notify_waiters();
        self.stopped.notify_waiters();
        for completion in completions.into_iter().chain(waiting) {
            completion.complete(Err(&error));
        }
    }

    /// Whether the log is closing.
    pub(crate) fn is_closing(&self) -> bool {
        self.state().is_closing
    }

    pub(super) fn close(&self) {
        self.state().is_closing = true;
        self.wake_writer();
    }

    /// Queues records and applies them to the index. On return they are readable but not yet
    /// durable.
    pub(super) fn write(
        &self,
        records: impl IntoIterator<Item = Record>,
        completion: Option<Completion>,
        is_urgent: bool,
    ) -> io::Result<()> {
        let mut state = self.state();
        if let Some(failure) = &state.failure {
            return Err(failure.to_io());
        }
        if state.is_closing {
            return Err(LogError::Closed.to_io());
        }
        for record in records {
            if let Record::Entry(entry) = &record {
                state.index.check_next(entry.log_id.index).map_err(|gap| {
                    io::Error::new(
                        io::ErrorKind::InvalidInput,
                        format!(
                            "entry {} would leave a gap: expected {}",
                            gap.found, gap.expected
                        ),
                    )
                })?;
            }
            if state.current.1 >= self.options.segment_bytes {
                state.roll(self.options.cluster);
            }
            let location = state.queue(&record);
            let may_unlink = matches!(record, Record::Purge(_));
            // The only failure is a gap, which was ruled out above.
            let _ = state.index.apply(record, location);
            if may_unlink {
                let dead = state.index.take_dead_segments();
                for number in &dead {
                    state.files.remove(number);
                }
                if !dead.is_empty() {
                    state.work.push(Work::Unlink(dead));
                }
            }
        }
        state.completions.extend(completion);
        if is_urgent {
            state.is_urgent = true;
            drop(state);
            self.wake_writer();
        }
        Ok(())
    }

    /// Wakes the writer.
    fn wake_writer(&self) {
        self.wake.notify_one();
        #[cfg(feature = "testing")]
        self.wake_task.notify_one();
    }

    pub(super) async fn write_durably(&self, record: Record) -> io::Result<()> {
        let (signal, durable) = oneshot::channel();
        self.write([record], Some(Completion::Signal(signal)), true)?;
        durable
            .await
            .unwrap_or_else(|_| Err(LogError::Closed.to_io()))
    }

    pub(super) async fn wait_for_capacity(&self) {
        loop {
            let capacity = self.capacity.notified();
            let has_capacity = {
                let state = self.state();
                state.waiting_bytes < QUEUE_LIMIT || state.failure.is_some()
            };
            if has_capacity {
                return;
            }
            capacity.await;
        }
    }

    /// Reads entries, from memory or back from disk; stops after `limit` entries or, once it has
    /// one, after `bytes` bytes.
    pub(super) fn read(
        &self,
        range: (Bound<u64>, Bound<u64>),
        limit: usize,
        bytes: usize,
    ) -> io::Result<Vec<Entry>> {
        let found: Vec<(EntryLookup, Option<Arc<File>>)> = {
            // Take the file handles under the same lock. They stay readable if a concurrent purge
            // unlinks them.
            let state = self.state();
            let found = state.index.find(range, limit);
            let file_of = |found: &EntryLookup| match found {
                EntryLookup::Cached(_) => None,
                EntryLookup::OnDisk(_, location) => state.files.get(&location.segment).cloned(),
            };
            found
                .into_iter()
                .map(|found| {
                    let file = file_of(&found);
                    (found, file)
                })
                .collect()
        };
        let mut entries = Vec::with_capacity(found.len());
        let mut size = 0_usize;
        for (found, file) in found {
            let entry = match found {
                EntryLookup::Cached(entry) => entry,
                EntryLookup::OnDisk(id, location) => self.read_back(id, location, file)?,
            };
            size = size.saturating_add(payload_bytes(&entry));
            if size > bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Reads one durable entry. A blocking read of bytes that were just written, so nearly always
    /// from the page cache.
    fn read_back(
        &self,
        id: LogId,
        location: FrameLocation,
        file: Option<Arc<File>>,
    ) -> io::Result<Entry> {
        let path = segment_path(&self.options.directory, location.segment);
        let damaged = |detail: &str| {
            LogError::Damaged {
                path: path.clone(),
                offset: location.offset,
                detail: detail.to_owned(),
            }
            .to_io()
        };
        let file = file.ok_or_else(|| damaged("the segment of an entry is missing"))?;
        let mut bytes = vec![0; location.length];
        file.read_exact_at(&mut bytes, location.offset)
            .map_err(|source| LogError::io("reading", &path, source).to_io())?;
        let frame = Frame::parse(&bytes).map_err(|error| damaged(&error.to_string()))?;
        match Record::parse(&frame) {
            Some(Record::Entry(entry)) if entry.log_id == id => Ok(entry),
            _ => Err(damaged("unexpected record at the offset of an entry")),
        }
    }
}

impl State {
    /// Starts the next segment with its preamble.
    fn roll(&mut self, cluster: ClusterId) {
        let number = self.current.0 + 1;
        let mut bytes = SegmentHeader {
            cluster,
            number,
            first_sequence: self.next_sequence,
        }
        .encode();
        for record in self.index.preamble() {
            record.append(&mut bytes, self.next_sequence);
            self.next_sequence += 1;
        }
        self.index.begin_segment(number);
        self.current = (number, u64::try_from(bytes.len()).unwrap_or(u64::MAX));
        self.waiting_bytes += bytes.len();
        self.work.push(Work::Roll { number, bytes });
    }

    fn queue(&mut self, record: &Record) -> FrameLocation {
        if !matches!(self.work.last(), Some(Work::Bytes(_))) {
            self.work.push(Work::Bytes(Vec::new()));
        }
        let length = match self.work.last_mut() {
            Some(Work::Bytes(bytes)) => {
                let before = bytes.len();
                record.append(bytes, self.next_sequence);
                bytes.len() - before
            }
            Some(Work::Roll { .. } | Work::Unlink(_)) | None => 0,
        };
        let location = FrameLocation {
            segment: self.current.0,
            offset: self.current.1,
            length,
        };
        self.next_sequence += 1;
        self.current.1 += u64::try_from(length).unwrap_or(u64::MAX);
        self.waiting_bytes += length;
        location
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use std::os::fd::OwnedFd;

    use kelson_model::report::LoopState;

    use super::*;
    use crate::log::recovery::{TornTail, recover};
    use crate::log::writer::run_writer;
    use crate::types::vote;

    /// A log without its writer, so that a test can be the writer.
    fn without_writer(directory: &std::path::Path) -> Shared {
        let cluster = ClusterId::from_bytes([1; 16]);
        let mut recovered = recover(directory, cluster, 0, TornTail::Truncate).unwrap();
        recovered.index.begin_segment(1);
        let reserve = Arc::new(DiskReserve::open(directory, 0));
        let options = LogOptions {
            directory: directory.to_owned(),
            cluster,
            segment_bytes: 1 << 20,
            cache_bytes: 0,
            reserve,
            watchdog: Watchdog::default(),
            on_write: WriteObserver::default(),
        };
        Shared::new(options, recovered, (1, 52), None)
    }

    fn write_vote(shared: &Shared, term: u64) -> oneshot::Receiver<io::Result<()>> {
        let (signal, durable) = oneshot::channel();
        shared
            .write(
                [Record::Vote(vote(term, 1, false))],
                Some(Completion::Signal(signal)),
                true,
            )
            .unwrap();
        durable
    }

    #[tokio::test(start_paused = true)]
    async fn the_watchdog_reports_a_hung_writer_as_late_and_a_failed_one_as_ended() {
        let directory = tempfile::tempdir().unwrap();
        let shared = Arc::new(without_writer(directory.path()));
        let watchdog = shared.options.watchdog.clone();
        let loop_handle = watchdog.register("log");
        // A pipe blocks after 64 KiB without a reader.
        let (mut disk, full) = io::pipe().unwrap();
        let votes: Vec<_> = (1..4_000).map(|term| write_vote(&shared, term)).collect();
        let writing = Arc::clone(&shared);
        let writer = std::thread::spawn(move || {
            let file = Arc::new(File::from(OwnedFd::from(full)));
            run_writer(&writing, &loop_handle, 1, file);
        });
        io::Read::read_exact(&mut disk, &mut [0]).unwrap();
        assert_eq!(watchdog.report()[0].doing, "writes to the disk");
        assert!(watchdog.unhealthy().is_empty());
        tokio::time::advance(std::time::Duration::from_secs(31)).await;
        let late = watchdog.unhealthy();
        assert_eq!((late.len(), late[0].state), (1, LoopState::Late));
        drop(disk);
        writer.join().unwrap();
        assert_eq!(watchdog.unhealthy()[0].state, LoopState::Ended);
        drop(votes);
    }

    #[test]
    fn callbacks_complete_only_when_their_own_batch_is_durable() {
        let directory = tempfile::tempdir().unwrap();
        let shared = without_writer(directory.path());
        let (mut first, mut second) = (write_vote(&shared, 1), write_vote(&shared, 2));
        let batch = shared.next_batch().unwrap();
        assert_eq!(
            (batch.work.len(), batch.completions.len()),
            (1, 2),
            "both calls share one write"
        );
        let mut third = write_vote(&shared, 3);
        assert!(first.try_recv().is_err() && second.try_recv().is_err());
        shared.batch_durable(batch.end, batch.completions);
        assert!(first.try_recv().unwrap().is_ok() && second.try_recv().unwrap().is_ok());
        assert!(
            third.try_recv().is_err(),
            "its bytes were not in that batch"
        );
    }

    #[test]
    fn a_failure_reaches_pending_and_future_writes() {
        let directory = tempfile::tempdir().unwrap();
        let shared = without_writer(directory.path());
        let mut first = write_vote(&shared, 1);
        let batch = shared.next_batch().unwrap();
        let mut second = write_vote(&shared, 2);
        shared.fail(
            LogError::DiskFull {
                action: "writing",
                path: directory.path().to_owned(),
            },
            batch.completions,
        );
        for told in [first.try_recv().unwrap(), second.try_recv().unwrap()] {
            assert_eq!(told.unwrap_err().kind(), io::ErrorKind::StorageFull);
        }
        let refused = shared
            .write([Record::Vote(vote(3, 1, false))], None, true)
            .unwrap_err();
        assert!(refused.to_string().contains("no space left"), "{refused}");
    }

    #[test]
    fn a_commit_mark_does_not_wake_the_writer_and_joins_the_next_batch() {
        let directory = tempfile::tempdir().unwrap();
        let shared = without_writer(directory.path());
        shared
            .write([Record::Committed(None)], None, false)
            .unwrap();
        assert!(!shared.state().is_urgent);
        drop(write_vote(&shared, 1));
        let batch = shared.next_batch().unwrap();
        assert!(
            matches!(batch.work.as_slice(), [Work::Bytes(bytes)] if bytes.len() > 2 * 20),
            "one write carries both"
        );
    }
}
