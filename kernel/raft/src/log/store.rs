//! Implements openraft's log storage traits. Calls update the index and queue bytes, and the writer
//! thread makes them durable.

use std::fmt::Debug;
use std::fs;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::{Stream, StreamExt, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};

use super::error::LogError;
use super::record::Record;
use super::recovery::{TornTail, recover};
use super::segment::{SegmentHeader, segment_path};
use super::shared::{LogOptions, Shared};
use super::writer::{Completion, create_segment, run_writer, unlink_segments};
use crate::identity::sync_directory;
use crate::lock::DirectoryLock;
use crate::types::{Entry, LogId, TypeConfig, Vote};
use kelson_kernel_runtime::faults::{Bug, Event, FailPoint, fail_point, has_bug, record_event};

/// Maximum bytes of entries read for one replication message.
const READ_LIMIT: usize = 1024 * 1024;
/// Entries read at once while a stream of them is applied.
const STREAM_CHUNK: usize = 256;

/// The log store. Dropping it closes the log, and the writer drains its queue.
pub(crate) struct LogStore {
    shared: Arc<Shared>,
}

impl LogStore {
    /// Opens or makes the log of a directory, and starts its writer. Blocks on I/O.
    pub(crate) fn open(options: LogOptions, lock: Option<DirectoryLock>) -> Result<Self, LogError> {
        let directory = options.directory.clone();
        fs::create_dir_all(&directory)
            .map_err(|source| LogError::io("creating", &directory, source))?;
        let mut recovered = recover(
            &directory,
            options.cluster,
            options.cache_bytes,
            TornTail::Truncate,
        )?;
        let mut current = match recovered.current {
            Some(current) => current,
            None => {
                let bytes = SegmentHeader {
                    cluster: options.cluster,
                    number: 1,
                    first_sequence: recovered.next_sequence,
                }
                .encode();
                let file = create_segment(&directory, 1, &bytes)?;
                recovered.files.insert(1, Arc::new(file));
                recovered.index.begin_segment(1);
                (1, u64::try_from(bytes.len()).unwrap_or(u64::MAX))
            }
        };
        let path = segment_path(&directory, current.0);
        let file = recovered
            .files
            .get(&current.0)
            .cloned()
            .ok_or(LogError::Closed)?;
        if recovered.files.len() > 1 {
            // Rewrite the preamble: a crash may have torn it, and the older segments that hold the
            // same records may now be removed.
            let mut bytes = Vec::new();
            for record in recovered.index.preamble() {
                record.append(&mut bytes, recovered.next_sequence);
                recovered.next_sequence += 1;
            }
            let write = || {
                file.write_all_at(&bytes, current.1)
                    .map_err(|source| LogError::io("writing", &path, source))
            };
            match write() {
                Err(LogError::DiskFull { .. }) if options.reserve.release() => write()?,
                written => written?,
            }
            current.1 += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        }
        io::Seek::seek(&mut &*file, io::SeekFrom::Start(current.1))
            .map_err(|source| LogError::io("seeking in", &path, source))?;
        // A killed process may have left unsynced data. It must be durable now, because a resent
        // entry is acknowledged without another write.
        #[cfg(feature = "testing")]
        kelson_kernel_runtime::simulation::disk::note_synced(&path);
        file.sync_data()
            .map_err(|source| LogError::io("syncing", &path, source))?;
        sync_directory(&directory).map_err(|source| LogError::io("syncing", &directory, source))?;
        // Remove segments only if there is a purge mark, so that a log without one is complete
        // exactly if it starts at segment 1.
        let dead = if recovered.index.purged.is_some() {
            recovered.index.take_dead_segments()
        } else {
            Vec::new()
        };
        for number in &dead {
            recovered.files.remove(number);
        }
        unlink_segments(&directory, &dead)?;

        let watchdog = options.watchdog.register("log");
        let shared = Arc::new(Shared::new(options, recovered, current, lock));
        let writing = Arc::clone(&shared);
        #[cfg(feature = "testing")]
        if kelson_kernel_runtime::simulation::context::is_simulated() {
            tokio::spawn(super::writer::run_simulated_writer(
                writing, watchdog, current.0, file,
            ));
            return Ok(Self { shared });
        }
        let writer = std::thread::Builder::new()
            .name("kelson-log".to_owned())
            .spawn(move || run_writer(&writing, &watchdog, current.0, file))
            .map_err(|source| LogError::io("starting the writer of", &directory, source))?;
        *shared.writer.lock() = Some(writer);
        Ok(Self { shared })
    }

    /// Discards all entries unless they continue from the snapshot that ends at `last`.
    pub(crate) fn continue_from(&self, last: LogId) -> io::Result<()> {
        if self.shared.state().index.continues_from(last) {
            return Ok(());
        }
        tracing::info!(%last, "starting a new log after the snapshot, which covers all older entries");
        // Until the purge is durable, a restart repeats this. The commit mark comes last, because
        // it must never cover entries of another history.
        let records = [
            Record::Truncate(Some(last)),
            Record::Purge(last),
            Record::Committed(Some(last)),
        ];
        self.shared.write(records, None, true)
    }

    /// Returns a handle that outlives openraft's ownership of the store.
    pub(crate) fn watch(&self) -> LogWatch {
        LogWatch {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// A handle for observing the log from outside openraft.
#[derive(Clone)]
pub(crate) struct LogWatch {
    shared: Arc<Shared>,
}

impl LogWatch {
    /// Bytes that were there when the log was opened, and all written since.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.shared.written.load(Ordering::Relaxed)
    }

    /// Whether no vote or entry was ever stored.
    pub(crate) fn is_empty(&self) -> bool {
        let state = self.shared.state();
        let index = &state.index;
        index.vote.is_none() && index.last().is_none() && index.purged.is_none()
    }

    /// The first index of the longest tail within both limits.
    pub(crate) fn tail(&self, entries: u64, bytes: u64) -> Option<u64> {
        let entries = usize::try_from(entries).unwrap_or(usize::MAX);
        self.shared.state().index.tail(entries, bytes)
    }

    /// The purge mark.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.shared.state().index.purged
    }

    /// Why the log can never be written again, if so.
    pub(crate) fn failure(&self) -> Option<Arc<LogError>> {
        self.shared.state().failure.clone()
    }

    /// Up to where it is durable: segment and offset.
    #[cfg(feature = "testing")]
    pub(crate) fn durable(&self) -> (u64, u64) {
        let durable = &self.shared.durable;
        *durable.lock()
    }

    /// Waits until the log has failed permanently.
    pub(crate) async fn failed(&self) -> Arc<LogError> {
        loop {
            let stopped = self.shared.stopped.notified();
            if let Some(failure) = &self.shared.state().failure {
                return Arc::clone(failure);
            }
            stopped.await;
        }
    }

    /// Closes the log and waits until what was queued is durable. Blocks.
    pub(crate) fn close_and_wait(&self) {
        self.shared.close();
        let writer = self.shared.writer.lock().take();
        if let Some(writer) = writer
            && writer.join().is_err()
        {
            tracing::error!("the writer of the log panicked");
        }
        drop(self.shared.lock.lock().take());
    }
}

/// Reads entries and the vote while others write.
#[derive(Clone)]
pub(crate) struct LogReader {
    shared: Arc<Shared>,
}

fn bounds(range: &impl RangeBounds<u64>) -> (Bound<u64>, Bound<u64>) {
    (range.start_bound().cloned(), range.end_bound().cloned())
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        // In chunks, so that applying a long log after a restart does not need all of it in memory.
        let shared = Arc::clone(&self.shared);
        let (start, end) = bounds(&range);
        stream::unfold(Some(start), move |start| {
            let shared = Arc::clone(&shared);
            async move {
                let chunk = shared.read((start?, end), STREAM_CHUNK, READ_LIMIT);
                let (items, next): (Vec<_>, _) = match chunk {
                    Ok(entries) => {
                        let next = entries
                            .last()
                            .map(|entry| Bound::Excluded(entry.log_id.index));
                        (entries.into_iter().map(Ok).collect(), next)
                    }
                    Err(error) => (vec![Err(error)], None),
                };
                Some((stream::iter(items), next))
            }
        })
        .flatten()
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        self.shared.read(bounds(&range), usize::MAX, usize::MAX)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.state().index.vote)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.shared.read(
            (Bound::Included(start), Bound::Excluded(end)),
            usize::MAX,
            READ_LIMIT,
        )
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.shared.state();
        Ok(LogState {
            last_purged_log_id: state.index.purged,
            last_log_id: state.index.last(),
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader {
            shared: Arc::clone(&self.shared),
        }
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        if has_bug(Bug::VoteNotSaved) {
            return Ok(());
        }
        self.shared.write_durably(Record::Vote(*vote)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        fail_point(FailPoint::BeforeCommit);
        // Written with the next batch. A stale mark only means that more entries are reapplied
        // after an election.
        self.shared
            .write([Record::Committed(committed)], None, false)?;
        fail_point(FailPoint::AfterCommit);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.state().index.committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.shared.wait_for_capacity().await;
        self.shared.write(
            entries.into_iter().map(Record::Entry),
            Some(Completion::Flushed(callback)),
            true,
        )
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        record_event(Event::Truncated);
        self.shared
            .write([Record::Truncate(last_log_id)], None, true)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.shared.write([Record::Purge(log_id)], None, true)
    }
}
