//! The rules of [`Slots`](crate::Slots), for schedulers that plan their slots themselves.

use crate::amount::Amount;
use crate::cluster::Cluster;
use crate::rows::{Check, Task};
use crate::template::Template;

impl Cluster {
    /// Whether a task [works](Task::is_working), on an agent that can be reached.
    #[inline]
    pub fn is_working(&self, task: &Task) -> bool {
        task.is_working() && self.is_reachable(task.agent)
    }

    /// Whether a task has failed its health check. It is false while its agent is unreachable.
    #[inline]
    pub fn is_unhealthy(&self, task: &Task) -> bool {
        task.health == Check::Unhealthy && self.is_reachable(task.agent)
    }

    /// Whether a task should move: its agent is being drained, it is being preempted, or it has a
    /// better node.
    #[inline]
    pub fn has_to_go(&self, task: &Task) -> bool {
        task.deadline.is_some() || self.is_draining(task.agent)
    }

    /// Whether a task must be replaced on another agent. One with a volume stays with that volume.
    #[inline]
    pub fn is_to_move(&self, task: &Task, template: &Template) -> bool {
        self.has_to_go(task) && !template.has_volumes
    }
}

/// The next step in removing an unwanted task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clearing {
    /// It is live.
    Kill,
    /// It is stopping.
    Wait,
    /// It has terminated.
    Forget,
}

impl Task {
    /// The cluster time from which it is available, given the minimum healthy time in ms.
    #[inline]
    pub fn proved_at(&self, min_healthy: u64) -> Option<u64> {
        Some(self.healthy_since?.saturating_add(min_healthy))
    }

    /// Whether that time has come.
    #[inline]
    pub fn has_proved(&self, min_healthy: u64, now: u64) -> bool {
        self.proved_at(min_healthy).is_some_and(|at| at <= now)
    }

    /// Whether an ended task had been healthy for `min_healthy` ms. If it crashed, that age
    /// does not show that its successor has recovered.
    pub fn had_proved(&self, min_healthy: u64) -> bool {
        self.has_proved(min_healthy, self.state_since)
    }

    /// The next step in removing it.
    #[inline]
    pub fn clearing(&self) -> Clearing {
        if self.state.is_terminal() {
            Clearing::Forget
        } else if self.is_live() {
            Clearing::Kill
        } else {
            Clearing::Wait
        }
    }
}

/// How many slots a rollout may change concurrently.
///
/// ```
/// use kelson_sdk::{Amount, Leeway};
///
/// let leeway = Leeway::of(Amount::Percent(25), Amount::Percent(25), 3);
/// assert_eq!(leeway, Leeway { away: 0, surge: 1 });
/// assert_eq!(leeway.without_surge(), Leeway { away: 1, surge: 0 });
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leeway {
    /// How many may be without a working task.
    pub away: u32,
    /// How many may have a new task beside the one that it replaces.
    pub surge: u32,
}

impl Leeway {
    /// Resolves a manifest's amounts for this many slots. The result always allows progress.
    pub fn of(max_unavailable: Amount, max_surge: Amount, slots: u32) -> Self {
        let leeway = Self {
            away: max_unavailable.floor_of(slots),
            surge: max_surge.ceil_of(slots),
        };
        match leeway.surge {
            0 => leeway.without_surge(),
            _ => leeway,
        }
    }

    /// The same for tasks that cannot run beside their successors.
    #[inline]
    #[must_use]
    pub fn without_surge(self) -> Self {
        Self {
            away: self.away.max(1),
            surge: 0,
        }
    }
}

/// Iterates by slot over tasks in the order of [`Work::tasks`](crate::Work::tasks). It holds the
/// remaining ones.
#[derive(Debug, Clone)]
pub struct BySlot<'s, 't>(pub &'s [&'t Task]);

impl<'s, 't> BySlot<'s, 't> {
    /// The tasks of the next slot, if that is lower than `slot`.
    #[inline]
    pub fn next_below(&mut self, slot: u32) -> Option<&'s [&'t Task]> {
        let first = self.0.first().filter(|task| task.slot < slot)?;
        Some(self.next_at(first.slot))
    }

    /// The tasks of this slot if it is the next; otherwise none.
    #[inline]
    pub fn next_at(&mut self, slot: u32) -> &'s [&'t Task] {
        let mut count = 0;
        while self.0.get(count).is_some_and(|task| task.slot == slot) {
            count += 1;
        }
        let own;
        (own, self.0) = self.0.split_at(count);
        own
    }
}

impl<'s, 't> Iterator for BySlot<'s, 't> {
    type Item = &'s [&'t Task];

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        Some(self.next_at(self.0.first()?.slot))
    }
}
