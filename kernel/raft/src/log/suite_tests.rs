//! Runs openraft's storage conformance suite on a fresh log, and with a reopen or a power failure
//! before every call.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::Arc;

use openraft::storage::{IOFlushed, LogState, RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{OptionalSend, RaftLogReader, StorageError};
use tempfile::TempDir;
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard, watch};

use super::shared::LogOptions;
use super::store::{LogReader, LogStore};
use crate::ClusterId;
use crate::applier::{Applier, ApplyObservers};
use crate::compaction::Compaction;
use crate::config::WriteObserver;
use crate::disk_reserve::DiskReserve;
use crate::replica::Replica;
use crate::roster::Roster;
use crate::snapshot::SnapshotDirectory;
use crate::state_machine::Position;
use crate::tests::Journal;
use crate::types::{Entry, LogId, TypeConfig, Vote};
use kelson_kernel_runtime::simulation::context;
use kelson_kernel_runtime::simulation::disk::after_power_cut;
use kelson_kernel_runtime::watchdog::Watchdog;

const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);

fn open(directory: &Path) -> LogStore {
    let options = LogOptions {
        directory: directory.join("log"),
        cluster: CLUSTER,
        // Small parts, so that the suite also crosses segments and reads entries back from disk.
        segment_bytes: 256,
        cache_bytes: 64,
        reserve: Arc::new(DiskReserve::open(directory, 0)),
        watchdog: Watchdog::default(),
        on_write: WriteObserver::default(),
    };
    LogStore::open(options, None).unwrap()
}

fn replica(directory: &Path, log: &LogStore) -> Replica {
    let snapshots =
        Arc::new(SnapshotDirectory::open(directory.join("snapshots"), CLUSTER).unwrap());
    let reserve = Arc::new(DiskReserve::open(directory, 0));
    let compaction = Arc::new(Compaction::new(u64::MAX, std::time::Duration::MAX));
    let outlets = ApplyObservers {
        progress: watch::Sender::new(Position::default()),
        roster: watch::Sender::new(Roster::default()),
        log: log.watch(),
        compaction: Arc::clone(&compaction),
        idle: Arc::new(crate::idle_time::IdleTime::new()),
    };
    let applier = Applier::start(Box::new(Journal::default()), outlets).unwrap();
    Replica::new(applier, snapshots, reserve, compaction)
}

struct Fresh;

impl StoreBuilder<TypeConfig, LogStore, Replica, TempDir> for Fresh {
    async fn build(&self) -> Result<(TempDir, LogStore, Replica), StorageError<TypeConfig>> {
        let directory = tempfile::tempdir().unwrap();
        let log = open(directory.path());
        let replica = replica(directory.path(), &log);
        Ok((directory, log, replica))
    }
}

/// How the log is closed before each call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CloseMode {
    Closed,
    PowerCut,
}

struct Opened {
    disk: TempDir,
    log: LogStore,
}

/// A log that is closed and reopened before each call.
#[derive(Clone)]
struct Reopening {
    end: CloseMode,
    opened: Arc<Mutex<Opened>>,
}

impl Reopening {
    async fn reopened(&self) -> MappedMutexGuard<'_, LogStore> {
        let mut opened = self.opened.lock().await;
        let Opened { disk, log } = &mut *opened;
        if self.end == CloseMode::PowerCut {
            // A no-op write, so that there is unsynced data.
            let last = log.get_log_state().await.unwrap().last_log_id;
            log.truncate_after(last).await.unwrap();
            tokio::task::yield_now().await;
            *disk = after_power_cut(disk.path(), log.watch().durable());
        }
        log.watch().close_and_wait();
        *log = open(disk.path());
        MutexGuard::map(opened, |opened| &mut opened.log)
    }

    async fn reader(&self) -> LogReader {
        self.reopened().await.get_log_reader().await
    }
}

/// Makes writes without a callback durable. An acknowledged later write implies them too.
async fn settle(log: &mut LogStore) {
    log.blocking_append(Vec::new()).await.unwrap();
}

impl RaftLogReader<TypeConfig> for Reopening {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        self.reader().await.try_get_log_entries(range).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.reader().await.read_vote().await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.reader()
            .await
            .limited_get_log_entries(start, end)
            .await
    }
}

impl RaftLogStorage<TypeConfig> for Reopening {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        self.reopened().await.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.reopened().await.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let mut log = self.reopened().await;
        log.save_committed(committed).await?;
        settle(&mut log).await;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        self.reopened().await.read_committed().await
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
        let entries: Vec<_> = entries.into_iter().collect();
        self.reopened().await.append(entries, callback).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let mut log = self.reopened().await;
        log.truncate_after(last_log_id).await?;
        settle(&mut log).await;
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let mut log = self.reopened().await;
        log.purge(log_id).await?;
        settle(&mut log).await;
        Ok(())
    }
}

struct ReopenedAlways(CloseMode);

impl StoreBuilder<TypeConfig, Reopening, Replica, TempDir> for ReopenedAlways {
    async fn build(&self) -> Result<(TempDir, Reopening, Replica), StorageError<TypeConfig>> {
        let directory = tempfile::tempdir().unwrap();
        let disk = tempfile::tempdir().unwrap();
        let log = open(disk.path());
        let replica = replica(directory.path(), &log);
        let log = Reopening {
            end: self.0,
            opened: Arc::new(Mutex::new(Opened { disk, log })),
        };
        Ok((directory, log, replica))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fresh_log_passes_the_conformance_suite() {
    Suite::test_all(Fresh).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_reopened_before_every_call_passes_the_conformance_suite() {
    Suite::test_all(ReopenedAlways(CloseMode::Closed))
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_log_that_loses_what_was_not_synced_before_every_call_passes_the_conformance_suite() {
    let mut dice = kelson_testkit::chaos::Dice::new(1);
    context::begin(move |limit| dice.below(limit));
    Suite::test_all(ReopenedAlways(CloseMode::PowerCut))
        .await
        .unwrap();
}
