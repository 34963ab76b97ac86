//! What agents that pretend write down about themselves.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use kelson_model::id::AgentId;

use crate::work::Counts;

/// How each agent does; times are in microseconds since the board was made, 0 is never.
#[derive(Debug)]
pub struct Board {
    begun: Instant,
    agents: Vec<Marks>,
    /// Attaches that came to nothing.
    refused: AtomicU64,
    /// Leases that ended before they were renewed.
    lapsed: AtomicU64,
    /// The longest message with assignments, in bytes.
    longest: AtomicU64,
    tasks: Tasks,
    /// When the kernel has acknowledged that tasks run, and of how many, in this order; nothing
    /// before somebody wants to know.
    running: Mutex<Option<Vec<(u64, u64)>>>,
}

#[derive(Debug, Default)]
struct Marks {
    /// Its id; 0: it was not given one yet.
    id: AtomicU64,
    attached: AtomicU64,
    /// When the list of its assignments was whole.
    listed: AtomicU64,
    /// When the newest heartbeat was sent that was answered.
    renewed: AtomicU64,
}

/// As [`Counts`], of all agents and ever.
#[derive(Debug, Default)]
struct Tasks {
    started: AtomicU64,
    left: AtomicU64,
    acknowledged: AtomicU64,
    failed: AtomicU64,
    finished: AtomicU64,
    stopped: AtomicU64,
}

/// How many do how.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tally {
    /// All agents.
    pub agents: usize,
    /// Those of whom a heartbeat was answered that was sent since then.
    pub renewed: usize,
    /// Attaches that came to nothing, ever.
    pub refused: u64,
    /// Leases that ended before they were renewed, ever.
    pub lapsed: u64,
    /// Tasks that run now.
    pub running: u64,
    /// Tasks that began to run, ever.
    pub started: u64,
    /// How often the kernel has acknowledged that a task runs; once for each, unless its agent was
    /// started again.
    pub acknowledged: u64,
    /// Tasks that failed instead of beginning to run, ever.
    pub failed: u64,
    /// Tasks that ended by themselves, ever.
    pub finished: u64,
    /// Tasks that were asked to end, ever.
    pub stopped: u64,
}

impl Board {
    pub(crate) fn new(agents: usize) -> Self {
        Self {
            begun: Instant::now(),
            agents: (0..agents).map(|_| Marks::default()).collect(),
            refused: AtomicU64::new(0),
            lapsed: AtomicU64::new(0),
            longest: AtomicU64::new(0),
            tasks: Tasks::default(),
            running: Mutex::default(),
        }
    }

    /// When it was made.
    #[must_use]
    pub fn begun(&self) -> Instant {
        self.begun
    }

    fn micros(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.begun).as_micros();
        u64::try_from(since).unwrap_or(u64::MAX).max(1)
    }

    pub(crate) fn attached(&self, place: usize, id: AgentId) {
        if let Some(marks) = self.agents.get(place) {
            marks.id.store(id.0, Ordering::Relaxed);
            let now = self.micros(Instant::now());
            marks.attached.store(now, Ordering::Relaxed);
        }
    }

    pub(crate) fn listed(&self, place: usize) {
        if let Some(marks) = self.agents.get(place) {
            let now = self.micros(Instant::now());
            marks.listed.store(now, Ordering::Relaxed);
        }
    }

    /// The lease of an agent was renewed by a heartbeat that was sent then.
    pub(crate) fn renewed(&self, place: usize, sent: Instant, lease: Duration) {
        let Some(marks) = self.agents.get(place) else {
            return;
        };
        let before = marks.renewed.swap(self.micros(sent), Ordering::Relaxed);
        let lease = u64::try_from(lease.as_micros()).unwrap_or(u64::MAX);
        if before > 0 && self.micros(Instant::now()) > before.saturating_add(lease) {
            self.lapsed.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn refused(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// Assignments have come in a message of so many bytes.
    pub(crate) fn received(&self, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        self.longest.fetch_max(bytes, Ordering::Relaxed);
    }

    /// Something became of tasks.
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
            let running = self.running.lock();
            let mut running = running.unwrap_or_else(PoisonError::into_inner);
            if let Some(running) = &mut *running {
                running.push((self.micros(Instant::now()), counts.acknowledged));
            }
        }
    }

    /// The ids of all that have attached.
    #[must_use]
    pub fn ids(&self) -> Vec<AgentId> {
        let ids = self.agents.iter();
        let ids = ids.map(|marks| AgentId(marks.id.load(Ordering::Relaxed)));
        ids.filter(|id| id.0 > 0).collect()
    }

    /// How long after a moment each agent has attached that had to since then.
    #[must_use]
    pub fn attaches(&self, since: Instant) -> Vec<Duration> {
        self.after(since, |marks| &marks.attached)
    }

    /// How long after a moment each agent knew all of its assignments that was told them anew since
    /// then.
    #[must_use]
    pub fn lists(&self, since: Instant) -> Vec<Duration> {
        self.after(since, |marks| &marks.listed)
    }

    fn after(&self, since: Instant, mark: fn(&Marks) -> &AtomicU64) -> Vec<Duration> {
        let from = self.micros(since);
        let marks = self.agents.iter();
        let marks = marks.map(|marks| mark(marks).load(Ordering::Relaxed));
        marks
            .filter(|at| *at > from)
            .map(|at| Duration::from_micros(at - from))
            .collect()
    }

    /// From now on it is written down when tasks run, for [`running`](Self::running).
    pub fn time_tasks(&self) {
        let running = self.running.lock();
        *running.unwrap_or_else(PoisonError::into_inner) = Some(Vec::new());
    }

    /// How long after a moment the kernel has acknowledged that tasks run, and of how many, in this
    /// order, as far as that is written down.
    #[must_use]
    pub fn running(&self, since: Instant) -> Vec<(Duration, u64)> {
        let from = self.micros(since);
        let running = self.running.lock();
        let running = running.unwrap_or_else(PoisonError::into_inner);
        let running = running.iter().flatten();
        running
            .filter(|(at, _)| *at > from)
            .map(|(at, tasks)| (Duration::from_micros(at - from), *tasks))
            .collect()
    }

    /// The longest message with assignments that has come, in bytes.
    #[must_use]
    pub fn longest(&self) -> u64 {
        self.longest.load(Ordering::Relaxed)
    }

    /// How all do since a moment.
    #[must_use]
    pub fn tally(&self, since: Instant) -> Tally {
        let from = self.micros(since);
        let is_renewed = |marks: &&Marks| marks.renewed.load(Ordering::Relaxed) > from;
        let tasks = &self.tasks;
        // What has left was counted as started before.
        let left = tasks.left.load(Ordering::Relaxed);
        let started = tasks.started.load(Ordering::Relaxed);
        Tally {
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
    fn what_became_of_tasks_is_added_up_and_known_by_its_time() {
        let mut board = Board::new(2);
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
        let board = Board::new(2);
        assert!(board.ids().is_empty());
        board.attached(1, AgentId(7));
        assert_eq!(board.ids(), [AgentId(7)]);
    }
}
