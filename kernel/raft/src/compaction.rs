//! Schedules snapshots and purges the log behind them.
//!
//! *Flow*: the replica counts logged bytes and apply time, and wakes this loop. The loop triggers a
//! snapshot, waits for it, and purges the log up to the older of the two retained snapshots, so
//! that a corrupt latest one loses nothing. A full disk wakes it too, repeatedly until there is
//! space. *Guarantees*: attempts are serialized. A failed attempt is reported and changes nothing.
//! A log tail is retained for lagging members. *Caveats*: entries being read for a lagging member
//! are purged later.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Raft, RaftMetrics};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use super::disk_reserve::DiskReserve;
use super::log::LogWatch;
use super::replica::Replica;
use super::snapshot::{SnapshotDirectory, SnapshotError};
use super::state_machine::Position;
use super::types::TypeConfig;
use kelson_kernel_runtime::watchdog::WatchdogHandle;

/// How long a compaction waits for the purge. A blocked purge completes later.
const PURGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between compactions while the disk stays full.
const FULL_DISK_RETRY: Duration = Duration::from_secs(5);
/// Watchdog deadline for a snapshot.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(120);
/// Apply time triggers a snapshot only once it is this multiple of the last snapshot's duration.
const APPLY_TIME_FACTOR: u32 = 4;

/// Tracks when a snapshot is due and the last attempt's outcome.
pub(crate) struct Compaction {
    after_bytes: u64,
    after_applying: Duration,
    since: Mutex<SinceSnapshot>,
    /// Wakes the loop that asks for snapshots.
    due: Notify,
    /// Counts attempts, with the outcome of the last.
    pub(crate) outcome: watch::Sender<(u64, Option<Arc<SnapshotError>>)>,
}

/// The latest snapshot's cost, and the work since the last attempt.
#[derive(Debug, Default)]
struct SinceSnapshot {
    newest_bytes: u64,
    newest_took: Duration,
    /// How much was logged until that attempt.
    written: u64,
    applying: Duration,
}

impl Compaction {
    /// Creates a tracker with these thresholds.
    pub(crate) fn new(after_bytes: u64, after_applying: Duration) -> Self {
        Self {
            after_bytes,
            after_applying,
            since: Mutex::default(),
            due: Notify::new(),
            outcome: watch::Sender::new((0, None)),
        }
    }

    fn since(&self) -> MutexGuard<'_, SinceSnapshot> {
        self.since.lock()
    }

    /// Records the latest snapshot's size. At least that much must be logged before the next, so
    /// size-triggered snapshots never write more than the log does.
    pub(crate) fn note_size(&self, bytes: u64) {
        self.since().newest_bytes = bytes;
    }

    /// Records the total logged bytes and a batch's apply time, and wakes the loop at a threshold.
    /// Bytes alone predict replay time poorly: a launch takes only ten.
    pub(crate) fn note_applied(&self, written: u64, took: Duration) {
        let mut since = self.since();
        since.applying += took;
        let bytes = self.after_bytes.max(since.newest_bytes);
        let time = self
            .after_applying
            .max(since.newest_took * APPLY_TIME_FACTOR);
        if written.saturating_sub(since.written) >= bytes || since.applying >= time {
            // Counted from here even if the attempt fails: a full disk must not make one attempt
            // per entry.
            (since.written, since.applying) = (written, Duration::ZERO);
            self.due.notify_one();
        }
    }

    /// Notes the end of an attempt.
    pub(crate) fn finish(&self, failure: Option<Arc<SnapshotError>>) {
        self.outcome.send_modify(|(attempts, last)| {
            *attempts += 1;
            *last = failure;
        });
    }
}

/// The compaction loop's dependencies.
pub(crate) struct Compactor {
    /// The member's openraft.
    pub(crate) raft: Raft<TypeConfig, Replica>,
    /// Its snapshots.
    pub(crate) snapshots: Arc<SnapshotDirectory>,
    /// The disk reserve.
    pub(crate) reserve: Arc<DiskReserve>,
    /// Its log.
    pub(crate) log: LogWatch,
    /// The snapshot trigger.
    pub(crate) compaction: Arc<Compaction>,
    /// The applied position.
    pub(crate) progress: watch::Receiver<Position>,
    /// How many entries are retained for lagging members.
    pub(crate) kept_entries: u64,
    /// Their maximum total size.
    pub(crate) kept_bytes: u64,
    /// The loop's watchdog handle.
    pub(crate) watchdog: WatchdogHandle,
}

/// Makes a snapshot when enough was logged, when the disk is full, or when asked; one at a time.
pub(crate) async fn run_compactor(
    compactor: Compactor,
    mut requests: mpsc::Receiver<oneshot::Sender<Result<(), Arc<SnapshotError>>>>,
    mut stopping: watch::Receiver<bool>,
) {
    let mut is_still_full = false;
    loop {
        compactor.watchdog.waiting("for enough entries", None);
        let request = tokio::select! {
            _ = stopping.wait_for(|stop| *stop) => return,
            () = compactor.compaction.due.notified() => None,
            () = async {
                if is_still_full {
                    sleep(FULL_DISK_RETRY).await;
                }
                compactor.reserve.lost().await;
            } => None,
            request = requests.recv() => match request {
                Some(request) => Some(request),
                None => return,
            },
        };
        compactor
            .watchdog
            .working("makes a snapshot", SNAPSHOT_DEADLINE);
        let outcome = tokio::select! {
            _ = stopping.wait_for(|stop| *stop) => return,
            outcome = compactor.compact() => outcome,
        };
        is_still_full = compactor.reserve.is_missing();
        if let Some(request) = request {
            let _ = request.send(outcome);
        }
    }
}

impl Compactor {
    async fn compact(&self) -> Result<(), Arc<SnapshotError>> {
        let stopped = || Arc::new(SnapshotError::Stopped);
        let newest = || {
            self.snapshots
                .newest()
                .and_then(|newest| newest.meta.last_log_id)
        };
        let applied = self.progress.borrow().index;
        let mut failure = None;
        self.compaction.note_size(self.snapshots.newest_bytes());
        if newest().is_none_or(|newest| newest.index < applied) {
            let mut outcomes = self.compaction.outcome.subscribe();
            let (before, started) = (outcomes.borrow_and_update().0, Instant::now());
            self.raft
                .trigger()
                .snapshot()
                .await
                .map_err(|_| stopped())?;
            let outcome = outcomes
                .wait_for(|(attempts, _)| *attempts > before)
                .await
                .map_err(|_| stopped())?
                .1
                .clone();
            self.compaction.since().newest_took = started.elapsed();
            // On a full disk, still purge what the previous snapshot covers.
            failure = outcome;
            if failure.is_some() && !self.reserve.is_missing() {
                return failure.map_or(Ok(()), Err);
            }
        }
        self.compaction.note_size(self.snapshots.newest_bytes());
        let Some(newest) = newest() else {
            return Err(failure.unwrap_or_else(|| Arc::new(SnapshotError::Nothing)));
        };
        // openraft must know of the snapshot before it purges entries.
        let knows = |metrics: &RaftMetrics<TypeConfig>| {
            metrics.running_state.is_err()
                || metrics
                    .snapshot
                    .is_some_and(|known| known.index >= newest.index)
        };
        self.raft
            .wait(None)
            .metrics(knows, "the snapshot is known")
            .await
            .map_err(|_| stopped())?;
        // On a full disk, free space takes precedence over the fallback snapshot and the tail for
        // lagging members.
        let upto = if self.reserve.is_missing() {
            Some(newest.index)
        } else {
            // Purge at most up to the entry before the tail.
            let before_tail = self
                .log
                .tail(self.kept_entries, self.kept_bytes)
                .map_or(newest.index, |first| first.saturating_sub(1));
            self.snapshots
                .fallback()
                .map(|fallback| fallback.index.min(before_tail))
        };
        if let Some(upto) = upto
            && self.log.purged().is_none_or(|purged| purged.index < upto)
            && upto > 0
        {
            self.raft
                .trigger()
                .purge_log(upto)
                .await
                .map_err(|_| stopped())?;
            let is_purged = |metrics: &RaftMetrics<TypeConfig>| {
                metrics.running_state.is_err()
                    || metrics.purged.is_some_and(|purged| purged.index >= upto)
            };
            if self
                .raft
                .wait(Some(PURGE_TIMEOUT))
                .metrics(is_purged, "the log is purged")
                .await
                .is_err()
            {
                tracing::debug!(
                    upto,
                    "log purge deferred: another member still needs these entries"
                );
            }
        }
        self.reserve.ensure();
        failure.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_slow_snapshot_is_not_made_again_before_applying_has_taken_four_times_as_long() {
        let compaction = Compaction::new(u64::MAX, Duration::from_secs(10));
        let is_due_after = |seconds| {
            compaction.note_applied(0, Duration::from_secs(seconds));
            compaction.due.notified().now_or_never().is_some()
        };
        assert_eq!([9, 1, 9].map(is_due_after), [false, true, false]);
        compaction.since().newest_took = Duration::from_secs(5);
        assert_eq!([10, 1].map(is_due_after), [false, true]);
    }

    #[test]
    fn a_large_snapshot_is_not_made_again_before_as_much_was_logged() {
        let compaction = Compaction::new(100, Duration::MAX);
        let is_due_at = |written| {
            compaction.note_applied(written, Duration::ZERO);
            compaction.due.notified().now_or_never().is_some()
        };
        // A small snapshot does not lower the threshold.
        compaction.note_size(10);
        assert_eq!([99, 100].map(is_due_at), [false, true]);
        compaction.note_size(1_000);
        assert_eq!([200, 1_099, 1_100].map(is_due_at), [false, false, true]);
    }
}
