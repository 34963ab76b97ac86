//! Collects metrics from simulated agents.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kelson_model::id::AgentId;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::tasks::Counts;

/// Real agents open their streams on processors of their own, and these share two threads.
const OPENING_STREAMS: usize = 128;

/// The metrics of all agents. Times are microseconds since creation, and 0 means never.
#[derive(Debug)]
pub struct FleetMetrics {
    begun: Instant,
    agents: Vec<AgentTimes>,
    /// The number of agents that have never attached.
    pub(crate) unattached: watch::Sender<usize>,
    /// The digest of the node records that the first agent has received.
    pub(crate) known_nodes: watch::Sender<Option<u64>>,
    /// Limits the discovery streams that wait for their first batch.
    pub(crate) opening: Semaphore,
    /// Rejected attach attempts.
    refused: AtomicU64,
    /// Leases that expired before renewal.
    lapsed: AtomicU64,
    /// Batches received on discovery streams.
    discovered: AtomicU64,
    /// Discovery streams and configuration polls that failed during a session.
    failed_streams: AtomicU64,
    /// The longest message with assignments, in bytes.
    longest: AtomicU64,
    tasks: Tasks,
    /// The time and count of each acknowledgement of running tasks; `None` until timing is enabled.
    running: Mutex<Option<Vec<(u64, u64)>>>,
}

#[derive(Debug, Default)]
struct AgentTimes {
    /// Its ID; 0 until one is assigned.
    id: AtomicU64,
    attached: AtomicU64,
    /// When it had received its full assignment list.
    listed: AtomicU64,
    /// When the newest answered heartbeat was sent.
    renewed: AtomicU64,
}

/// The cumulative [`Counts`] of all agents.
#[derive(Debug, Default)]
struct Tasks {
    started: AtomicU64,
    left: AtomicU64,
    acknowledged: AtomicU64,
    failed: AtomicU64,
    finished: AtomicU64,
    stopped: AtomicU64,
}

/// A summary of the fleet's counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FleetSummary {
    /// All agents.
    pub agents: usize,
    /// Agents with an answered heartbeat sent since the given time.
    pub renewed: usize,
    /// Total rejected attach attempts.
    pub refused: u64,
    /// Total leases that expired before renewal.
    pub lapsed: u64,
    /// Tasks running now.
    pub running: u64,
    /// Total tasks started.
    pub started: u64,
    /// Acknowledgements of running tasks: one per task, unless its agent restarted.
    pub acknowledged: u64,
    /// Total tasks that failed to start.
    pub failed: u64,
    /// Total tasks that finished on their own.
    pub finished: u64,
    /// Total tasks that were stopped.
    pub stopped: u64,
}

impl FleetMetrics {
    pub(crate) fn new(agents: usize) -> Self {
        Self {
            begun: Instant::now(),
            agents: (0..agents).map(|_| AgentTimes::default()).collect(),
            unattached: watch::Sender::new(agents),
            known_nodes: watch::Sender::new(None),
            opening: Semaphore::new(OPENING_STREAMS),
            refused: AtomicU64::new(0),
            lapsed: AtomicU64::new(0),
            discovered: AtomicU64::new(0),
            failed_streams: AtomicU64::new(0),
            longest: AtomicU64::new(0),
            tasks: Tasks::default(),
            running: Mutex::default(),
        }
    }

    /// When it was created.
    #[must_use]
    pub fn begun(&self) -> Instant {
        self.begun
    }

    fn micros(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.begun).as_micros();
        u64::try_from(since).unwrap_or(u64::MAX).max(1)
    }

    pub(crate) fn attached(&self, index: usize, id: AgentId) {
        if let Some(times) = self.agents.get(index) {
            times.id.store(id.0, Ordering::Relaxed);
            let now = self.micros(Instant::now());
            if times.attached.swap(now, Ordering::Relaxed) == 0 {
                self.unattached.send_modify(|it| *it -= 1);
            }
        }
    }

    pub(crate) fn listed(&self, index: usize) {
        if let Some(times) = self.agents.get(index) {
            let now = self.micros(Instant::now());
            times.listed.store(now, Ordering::Relaxed);
        }
    }

    /// Records a lease renewal by a heartbeat sent at `sent`.
    pub(crate) fn renewed(&self, index: usize, sent: Instant, lease: Duration) {
        let Some(times) = self.agents.get(index) else {
            return;
        };
        let before = times.renewed.swap(self.micros(sent), Ordering::Relaxed);
        let lease = u64::try_from(lease.as_micros()).unwrap_or(u64::MAX);
        if before > 0 && self.micros(Instant::now()) > before.saturating_add(lease) {
            self.lapsed.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn refused(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn discovered(&self) {
        self.discovered.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn stream_failed(&self) {
        self.failed_streams.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of batches received on discovery streams.
    #[must_use]
    pub fn discovery_batches(&self) -> u64 {
        self.discovered.load(Ordering::Relaxed)
    }

    /// The number of discovery streams and configuration polls that failed during a session.
    #[must_use]
    pub fn failed_streams(&self) -> u64 {
        self.failed_streams.load(Ordering::Relaxed)
    }

    /// Records the size of an assignment message.
    pub(crate) fn received(&self, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        self.longest.fetch_max(bytes, Ordering::Relaxed);
    }

    /// Adds task counts.
    pub(crate) fn count(&self, counts: Counts) {
        let Tasks {
            started,
            left,
            acknowledged,
            failed,
            finished,
            stopped,
        } = &self.tasks;
        for (count, more) in [
            (started, counts.started),
            (left, counts.left),
            (acknowledged, counts.acknowledged),
            (failed, counts.failed),
            (finished, counts.finished),
            (stopped, counts.stopped),
        ] {
            if more > 0 {
                count.fetch_add(more, Ordering::Relaxed);
            }
        }
        if counts.acknowledged > 0 {
            let mut running = self.running.lock();
            if let Some(running) = &mut *running {
                running.push((self.micros(Instant::now()), counts.acknowledged));
            }
        }
    }

    /// The ids of all that have attached.
    #[must_use]
    pub fn ids(&self) -> Vec<AgentId> {
        let ids = self.agents.iter();
        let ids = ids.map(|times| AgentId(times.id.load(Ordering::Relaxed)));
        ids.filter(|id| id.0 > 0).collect()
    }

    /// The time from `since` until each agent attached, for those that did afterwards.
    #[must_use]
    pub fn attaches(&self, since: Instant) -> Vec<Duration> {
        self.after(since, |times| &times.attached)
    }

    /// The time from `since` until each agent had its full assignment list, for those that got one
    /// afterwards.
    #[must_use]
    pub fn lists(&self, since: Instant) -> Vec<Duration> {
        self.after(since, |times| &times.listed)
    }

    fn after(&self, since: Instant, mark: fn(&AgentTimes) -> &AtomicU64) -> Vec<Duration> {
        let from = self.micros(since);
        let times = self.agents.iter();
        let times = times.map(|times| mark(times).load(Ordering::Relaxed));
        times
            .filter(|at| *at > from)
            .map(|at| Duration::from_micros(at - from))
            .collect()
    }

    /// Starts recording when tasks run, for [`running`](Self::running).
    pub fn time_tasks(&self) {
        *self.running.lock() = Some(Vec::new());
    }

    /// The recorded acknowledgements of running tasks after `since`, in order, as elapsed time and
    /// count.
    #[must_use]
    pub fn running(&self, since: Instant) -> Vec<(Duration, u64)> {
        let from = self.micros(since);
        let running = self.running.lock();
        let running = running.iter().flatten();
        running
            .filter(|(at, _)| *at > from)
            .map(|(at, tasks)| (Duration::from_micros(at - from), *tasks))
            .collect()
    }

    /// The size of the largest assignment message, in bytes.
    #[must_use]
    pub fn longest(&self) -> u64 {
        self.longest.load(Ordering::Relaxed)
    }

    /// Summarises the counters, with the renewals since `since`.
    #[must_use]
    pub fn tally(&self, since: Instant) -> FleetSummary {
        let from = self.micros(since);
        let is_renewed = |times: &&AgentTimes| times.renewed.load(Ordering::Relaxed) > from;
        let tasks = &self.tasks;
        // Read `left` first: every task in it has already been counted as started.
        let left = tasks.left.load(Ordering::Relaxed);
        let started = tasks.started.load(Ordering::Relaxed);
        FleetSummary {
            agents: self.agents.len(),
            renewed: self.agents.iter().filter(is_renewed).count(),
            refused: self.refused.load(Ordering::Relaxed),
            lapsed: self.lapsed.load(Ordering::Relaxed),
            running: started.saturating_sub(left),
            started,
            acknowledged: tasks.acknowledged.load(Ordering::Relaxed),
            failed: tasks.failed.load(Ordering::Relaxed),
            finished: tasks.finished.load(Ordering::Relaxed),
            stopped: tasks.stopped.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn task_counts_are_summed_and_timed() {
        let mut board = FleetMetrics::new(2);
        let since = board.begun;
        board.begun = since.checked_sub(Duration::from_secs(1)).unwrap();
        let count = |acknowledged| {
            board.count(Counts {
                started: 4,
                left: 1,
                acknowledged,
                ..Counts::default()
            });
        };
        count(1);
        board.time_tasks();
        [3, 0, 4].into_iter().for_each(count);
        let tally = board.tally(since);
        assert_eq!((tally.started, tally.running), (16, 12));
        assert_eq!(tally.acknowledged, 8);
        let running = board.running(board.begun);
        let tasks: Vec<u64> = running.iter().map(|(_, tasks)| *tasks).collect();
        assert_eq!(tasks, [3, 4]);
        assert!(
            running
                .iter()
                .all(|(at, _)| *at > Duration::from_millis(999))
        );
        let later = Instant::now() + Duration::from_secs(1);
        assert!(board.running(later).is_empty());
    }

    #[test]
    fn an_agent_has_an_id_once_it_has_attached() {
        let board = FleetMetrics::new(2);
        assert!(board.ids().is_empty());
        board.attached(1, AgentId(7));
        assert_eq!(board.ids(), [AgentId(7)]);
    }
}
