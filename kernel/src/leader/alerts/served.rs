//! Remembers that a workload has served, so that a start is not taken for an outage.

use std::time::Duration;

use tokio::time::Instant;

/// For how long a scheduler may still report `Healthy` after all tasks have stopped, as when its
/// component is loading. A workload that stays so for longer is meant to have no tasks.
const STATUS_LAG: Duration = Duration::from_secs(10);

/// The last generation that was healthy with running tasks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Served {
    pub(super) generation: u64,
    /// Since when it has been healthy without any.
    idle_since: Option<Instant>,
}

/// What the leader sees of a long-running workload.
#[derive(Debug, Clone, Copy)]
pub(super) enum Activity {
    /// This generation is healthy, and tasks run.
    Serving(u64),
    /// It is healthy, and no task runs.
    Idle,
    NotHealthy,
}

impl Served {
    pub(super) fn new(generation: u64) -> Self {
        Self {
            generation,
            idle_since: None,
        }
    }

    /// What is known after an observation.
    pub(super) fn after(known: Option<Self>, seen: Activity, now: Instant) -> Option<Self> {
        let known = known.filter(|it| it.idle_since.is_none_or(|since| now - since < STATUS_LAG));
        match seen {
            Activity::Serving(generation) => Some(Self::new(generation)),
            Activity::Idle => known.map(|it| Self {
                idle_since: it.idle_since.or(Some(now)),
                ..it
            }),
            Activity::NotHealthy => known.map(|it| Self::new(it.generation)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Activity::{Idle, NotHealthy, Serving};
    use super::*;

    fn served_after(observations: &[(u64, Activity)]) -> Option<u64> {
        let origin = Instant::now();
        let known = observations.iter().fold(None, |known, (second, seen)| {
            Served::after(known, *seen, origin + Duration::from_secs(*second))
        });
        known.map(|it| it.generation)
    }

    #[test]
    fn tasks_that_all_stop_before_the_status_changes_have_served() {
        let crash = [
            (0, Serving(3)),
            (5, Idle),
            (6, NotHealthy),
            (600, NotHealthy),
        ];
        assert_eq!(served_after(&crash), Some(3));
    }

    #[test]
    fn a_workload_that_was_healthy_without_tasks_starts_like_a_new_one() {
        let start = [(0, Serving(3)), (5, Idle), (14, Idle), (16, NotHealthy)];
        assert_eq!(served_after(&start), None);
        assert_eq!(served_after(&[(0, Idle), (1, NotHealthy)]), None);
    }
}
