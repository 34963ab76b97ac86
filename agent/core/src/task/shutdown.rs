//! The order of a stop: report the task as not ready, drain, run the hook, signal, then kill.

use kelson_model::priority::MAX_PREEMPTION_GRACE;
use kelson_model::quantity::Millis;
use kelson_model::task::{ExitCause, StopReason};

use super::{Phase, Task};
use crate::boot_time::BootTime;
use crate::effect::Effect;
use crate::health_state::ProbeSchedule;

/// The longest drain of a preempted task, which a task of higher priority waits for.
const MAX_PREEMPTED_DRAIN: Millis = Millis(5000);
/// The prefix of an eviction's stop reason, by which a restarted agent recognizes it.
const EVICTED: &str = "evicted: ";

/// Returns a stop reason as messages show it. Reasons that are plain words stay as they are.
pub(super) fn stop_text(reason: &str) -> &str {
    match reason {
        "scaledDown" => "scaled down",
        "byHand" => "manual stop",
        other => other,
    }
}

impl Task {
    /// Whether the agent has evicted it.
    pub fn is_evicted(&self) -> bool {
        self.stop.as_ref().is_some_and(|it| it.starts_with(EVICTED))
    }

    /// Stops it without a drain, or shortens a stop in progress.
    pub(super) fn evict(&mut self, now: BootTime, message: &str, effects: &mut Vec<Effect>) {
        (self.stop, self.stop_cause) = (Some(format!("{EVICTED}{message}")), None);
        match self.phase.clone() {
            Phase::Running | Phase::Initializing(_) | Phase::Draining { .. } => {
                self.signal(now, effects)
            }
            Phase::Stopping { kill_at } => {
                let kill_at = kill_at.min(now.after(self.grace()));
                self.phase = Phase::Stopping { kill_at };
                self.last_checkpoint.stop = None;
            }
            // The last status proposed a restart, so it was not final.
            Phase::Terminated { state, exit } if self.saved_restart.is_some() => {
                self.phase = Phase::Preparing;
                self.terminate(state, exit);
            }
            Phase::Orphaned
            | Phase::Preparing
            | Phase::Queued
            | Phase::Launching { .. }
            | Phase::Terminated { .. } => {}
        }
    }

    pub(super) fn stop(&mut self, now: BootTime, reason: String, effects: &mut Vec<Effect>) {
        // A task that was stopped before it started has never been an endpoint.
        let mut drain = Millis(0);
        if self.stop.is_none() {
            drain = self.drain(&reason);
            self.stop = Some(self.with_probe_failure(reason));
        }
        match self.phase {
            Phase::Running if drain > Millis(0) => {
                self.phase = Phase::Draining {
                    until: now.after(drain),
                };
                self.save_checkpoint(effects);
                effects.push(Effect::Drain);
            }
            Phase::Running | Phase::Initializing(_) => self.signal(now, effects),
            // It is stopped once it has been prepared or started. A repeated stop does nothing.
            Phase::Orphaned
            | Phase::Preparing
            | Phase::Queued
            | Phase::Launching { .. }
            | Phase::Draining { .. }
            | Phase::Stopping { .. }
            | Phase::Terminated { .. } => {}
        }
    }

    pub(super) fn signal(&mut self, now: BootTime, effects: &mut Vec<Effect>) {
        self.hooks.is_in_pre_stop = self.settings.has_pre_stop
            && self.grace() > Millis(0)
            && matches!(self.phase, Phase::Running | Phase::Draining { .. });
        self.phase = Phase::Stopping {
            kill_at: now.after(self.grace()),
        };
        // Checkpoint first, so that a restarted agent does not signal again.
        self.save_checkpoint(effects);
        match self.hooks.is_in_pre_stop {
            true => self.run_hook(now, effects),
            false => effects.push(Effect::Signal(self.settings.stop_signal)),
        }
    }

    /// Sets the longest drain of a stop that has not begun.
    pub fn set_drain_limit(&mut self, limit: Millis) {
        self.settings.stop_drain = limit;
    }

    /// How long the signal may wait. Only the voluntary stop of a ready task does.
    fn drain(&self, reason: &str) -> Millis {
        if !self.report().status.ready {
            return Millis(0);
        }
        let drain = self.settings.stop_drain;
        match StopReason::ALL.into_iter().find(|it| it.as_str() == reason) {
            Some(
                StopReason::Replaced
                | StopReason::ScaledDown
                | StopReason::Removed
                | StopReason::ByHand
                | StopReason::Drained,
            ) => drain,
            Some(StopReason::Preempted) => drain.min(MAX_PREEMPTED_DRAIN),
            None if self.stop_cause == Some(ExitCause::AgentEnds) => drain,
            Some(StopReason::Unhealthy) | None => Millis(0),
        }
    }

    /// The grace period between the stop signal and SIGKILL.
    pub(super) fn grace(&self) -> Millis {
        if self.is_evicted() {
            // It would use the time to exhaust its node.
            return Millis(0);
        }
        match self.stop.as_deref() == Some(StopReason::Preempted.as_str()) {
            true => self.settings.stop_grace.min(MAX_PREEMPTION_GRACE),
            false => self.settings.stop_grace,
        }
    }

    /// Appends the last probe failure to the reason, if the task is stopped for being unhealthy.
    fn with_probe_failure(&self, reason: String) -> String {
        let failure = self.health.as_ref().map(ProbeSchedule::last_failure);
        let failure = self.hooks.post_start_failure.as_deref().or(failure);
        match failure.filter(|failure| !failure.is_empty()) {
            Some(failure) if reason == StopReason::Unhealthy.as_str() => {
                format!("{reason}: {failure}")
            }
            Some(_) | None => reason,
        }
    }
}
