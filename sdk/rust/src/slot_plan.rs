//! The result of planning a workload's slots: the next steps, and the counts for its status.

use crate::rows::{Task, TaskState};
use crate::rules::Clearing;
use crate::starts::Start;
use crate::turn::{Health, KillReason, Rollout, Status};
use crate::workload_view::WorkloadView;

/// An operation on a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Stop it.
    Kill(KillReason),
    /// Drop its row.
    Forget,
}

/// The next steps for a workload's slots. Each is independent of the others.
#[derive(Debug, Default)]
pub struct SlotPlan {
    /// The operations on tasks, in order.
    pub actions: Vec<(u64, Action)>,
    /// The slots that need a task now.
    pub starts: Vec<Start>,
    /// The cluster time at which the plan changes even if no row does.
    pub wake_at: Option<u64>,
    /// The counts for the status.
    pub tally: Tally,
    /// Slots with one working task that waits to be replaced.
    pub(crate) queued: Vec<u32>,
    /// Slots that are changing.
    pub(crate) busy: Vec<u32>,
}

impl SlotPlan {
    pub(crate) fn kill(&mut self, task: &Task, reason: KillReason) {
        self.actions.push((task.id, Action::Kill(reason)));
    }

    pub(crate) fn forget(&mut self, task: &Task) {
        self.actions.push((task.id, Action::Forget));
    }

    /// Stops and forgets the tasks of an unwanted slot.
    pub(crate) fn clear(&mut self, tasks: &[&Task]) {
        self.busy.extend(tasks.first().map(|task| task.slot));
        for task in tasks {
            match task.clearing() {
                Clearing::Kill => self.kill(task, KillReason::ScaledDown),
                Clearing::Wait => {}
                Clearing::Forget => self.forget(task),
            }
        }
    }

    pub(crate) fn wake(&mut self, at: u64) {
        self.wake_at = Some(self.wake_at.map_or(at, |other| other.min(at)));
    }

    /// Whether a cluster time has come. If not, the plan wakes then.
    pub(crate) fn has_come(&mut self, view: &WorkloadView<'_>, at: u64) -> bool {
        if at > view.now {
            self.wake(at);
        }
        at <= view.now
    }

    /// Whether a task has worked for `ms`. If it only needs more time, the plan wakes then.
    pub(crate) fn has_proved(&mut self, view: &WorkloadView<'_>, task: &Task, ms: u64) -> bool {
        let at = task.proved_at(ms);
        view.cluster.is_working(task) && at.is_some_and(|at| self.has_come(view, at))
    }
}

/// The counts for the status.
#[derive(Debug, Default)]
pub struct Tally {
    /// The slots whose task is up to date and available.
    pub proved: usize,
    /// The slots whose task must be replaced.
    pub stale: usize,
    pub(crate) generation: u64,
    pub(crate) is_per_agent: bool,
    pub(crate) wanted: usize,
    /// The wanted slots that can be acted on now.
    pub(crate) open: usize,
    /// The description of the first crash loop.
    pub(crate) crash_loop: Option<String>,
    /// The first unavailable slot.
    pub(crate) away: Option<u32>,
    /// The first slot whose successor cannot be placed.
    pub(crate) blocked: Option<u32>,
}

impl Tally {
    /// The status of the workload `name`, if `waiting` of the plan's starts were not launched.
    /// `shape` is [that of its template](crate::template::Template::shape).
    pub fn status(&self, name: &str, shape: &str, waiting: usize) -> Status {
        let Self { open, proved, .. } = *self;
        let mut message = format!("{proved} of {open} tasks are healthy");
        if self.stale > 0 {
            message += &format!(", {} to be replaced", self.stale);
            if let Some(slot) = self.away {
                message += &format!(" once {name}.{slot} is healthy");
            }
        }
        if waiting > 0 {
            message += &format!(", {waiting} waiting for {shape}");
        }
        if self.wanted > open {
            let others = self.wanted - open;
            message += &format!("; unreachable or draining agents skipped: {others}");
        }
        let (health, reason) = if let Some(crash_loop) = &self.crash_loop {
            message += &format!("; {crash_loop}");
            (Health::Degraded, "CrashLoop")
        } else if let Some(slot) = self.blocked {
            message +=
                &format!("; {name}.{slot} keeps running: no capacity for a successor of {shape}");
            (Health::Degraded, "Unplaceable")
        } else if waiting > 0 {
            (Health::Progressing, "Waiting")
        } else if proved < open || self.stale > 0 {
            (Health::Progressing, "Starting")
        } else if open == 0 && self.wanted > 0 {
            (Health::Progressing, "NoAgent")
        } else if open == 0 && self.is_per_agent {
            message = "no agent is eligible".to_owned();
            (Health::Healthy, "NoAgent")
        } else {
            (Health::Healthy, "")
        };
        Status {
            generation: self.generation,
            health,
            rollout: match health {
                Health::Healthy => Rollout::Complete,
                Health::Progressing | Health::Degraded | Health::Suspended => Rollout::Progressing,
            },
            reason: reason.to_owned(),
            message,
        }
    }
}

/// Describes the crash loop of a task's slot.
pub(crate) fn describe_crash_loop(view: &WorkloadView<'_>, task: &Task) -> String {
    let end = view.lookups.end_of(task.id).unwrap_or_default();
    let (name, slot) = (view.name(), task.slot);
    let tries = task.attempts - u32::from(task.is_live());
    let what = if task.state == TaskState::Finished {
        "ended"
    } else {
        "failed"
    };
    format!("{name}.{slot} has {what} {tries} times in a row: {end}")
}
