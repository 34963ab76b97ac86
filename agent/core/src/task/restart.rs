//! Restarts a failed task in place. `kelson_model::restart` describes the protocol.
//!
//! A run ends in the terminated phase. While a restart is pending, that phase is not final: the
//! task counts as starting, and returns to preparation when the restart is due.

use kelson_model::quantity::Millis;
use kelson_model::restart::{RestartBackoff, RestartPolicy, RestartStage, Restarts};
use kelson_model::task::{CheckState, ExitCause, StopReason, TaskState};
use serde::{Deserialize, Serialize};

use super::{Phase, Task};
use crate::boot_time::BootTime;
use crate::effect::{Effect, Input, TaskCheckpoint};

/// How long a restart waits for the kernel's answer.
const ANSWER_TIMEOUT: Millis = Millis(3000);

/// The permission to restart a task, and its restarts so far. It survives a reboot.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestartState {
    /// The kernel's latest policy.
    pub policy: RestartPolicy,
    count: u32,
    streak: u32,
    reason: String,
    pending: Option<Pending>,
}

/// A restart that has not begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Pending {
    failed_at: BootTime,
    /// When it proceeds without an answer; `None` if it needs one.
    answer_by: Option<BootTime>,
}

impl RestartState {
    /// Whether the kernel has answered the latest restart.
    pub fn is_answered(&self) -> bool {
        self.policy.answered >= self.count
    }

    /// Whether a restart is yet to begin.
    pub fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Drops the deadlines of an earlier boot.
    pub fn rebooted(&mut self) {
        self.pending = None;
    }

    pub(super) fn due(&self) -> Option<BootTime> {
        let pending = self.pending?;
        let due = pending
            .failed_at
            .after(self.policy.backoff.delay(self.streak));
        match self.is_answered() {
            true => Some(due),
            false => Some(due.max(pending.answer_by?)),
        }
    }

    pub(super) fn report(&self) -> Option<Restarts> {
        (!self.reason.is_empty()).then(|| Restarts {
            count: self.count,
            streak: self.streak,
            stage: match self.pending {
                Some(_) => RestartStage::Proposed,
                None => RestartStage::Accepted,
            },
            reason: self.reason.clone(),
        })
    }

    /// The report without a pending restart.
    fn begun(&self) -> Option<Restarts> {
        let count = self.count.saturating_sub(self.is_pending().into());
        let stage = RestartStage::Accepted;
        self.report()
            .filter(|_| count > 0)
            .map(|it| Restarts { count, stage, ..it })
    }

    pub(super) fn message(&self) -> Option<String> {
        let (reason, delay) = (&self.reason, self.policy.backoff.delay(self.streak));
        self.pending.map(|_| match delay {
            Millis(0) => format!("{reason}; restarting"),
            _ => format!("{reason}; restarting after a backoff of {delay}"),
        })
    }
}

impl Task {
    /// Its restart state, if it may restart in place.
    pub fn restart_state(&self) -> Option<&RestartState> {
        self.restart.as_ref()
    }

    /// Gives an adopted task the restart state that the previous agent saved.
    pub fn adopt_restarts(&mut self, mut state: RestartState, now: BootTime) -> Vec<Effect> {
        self.saved_restart = Some(state.clone());
        if matches!(self.phase, Phase::Running | Phase::Initializing(_)) {
            state.pending = None;
        }
        if let Some(pending) = &mut state.pending {
            pending.answer_by = pending.answer_by.and(Some(now.after(ANSWER_TIMEOUT)));
        }
        (self.restart, self.has_run) = (Some(state), true);
        self.apply(now, Input::Tick)
    }

    pub(super) fn is_restart_pending(&self) -> bool {
        self.restart.as_ref().is_some_and(RestartState::is_pending)
    }

    pub(super) fn set_restart_policy(&mut self, policy: Option<RestartPolicy>) {
        let is_ending = self.stop.is_some() || matches!(self.phase, Phase::Terminated { .. });
        let Some(policy) = policy.filter(|_| !is_ending || self.is_restart_pending()) else {
            self.restart = None;
            return;
        };
        let state = self.restart.get_or_insert_default();
        // A power loss may have lost the last count.
        state.count = state.count.max(policy.answered);
        state.policy = policy;
        if state.is_pending() && state.is_answered() && state.policy.is_declined {
            self.restart = None;
        }
    }

    /// Proposes a restart after a failure, and begins one that is due. `healthy_since` is from
    /// before the input.
    pub(super) fn advance_restart(
        &mut self,
        now: BootTime,
        healthy_since: Option<BootTime>,
        effects: &mut Vec<Effect>,
    ) {
        if self.restart.is_some() && !self.is_restart_pending() {
            let was_steady =
                healthy_since.is_some_and(|it| now.since(it) >= RestartBackoff::RESET_AFTER);
            self.detect_failure(now, was_steady, effects);
        }
        if matches!(self.phase, Phase::Terminated { .. })
            && let Some(state) = &mut self.restart
            && state.due().is_some_and(|it| it <= now)
        {
            // A follower may discard its data when it starts, so it needs a primary to copy.
            let needs_upstream = !state.is_answered() && !state.policy.upstream.is_empty();
            match state.pending.as_mut().filter(|_| needs_upstream) {
                Some(pending) => {
                    pending.answer_by = Some(now.after(ANSWER_TIMEOUT));
                    effects.push(Effect::CheckUpstream);
                }
                None => self.begin_restart(effects),
            }
        }
        if let Some(state) = &self.restart {
            self.past_restarts = state.begun();
        }
        // Saving before an orphan's failure is recorded would hide a reboot from the next agent.
        let is_settled = self.phase != Phase::Orphaned || self.restart.is_none();
        if self.has_run && is_settled && self.restart != self.saved_restart {
            self.saved_restart.clone_from(&self.restart);
            effects.insert(0, Effect::SaveRestarts);
        }
    }

    pub(super) fn upstream_reachable(&mut self, effects: &mut Vec<Effect>) {
        let is_due = self.restart.as_ref().and_then(RestartState::due).is_some();
        if is_due && matches!(self.phase, Phase::Terminated { .. }) {
            self.begin_restart(effects);
        }
    }

    fn begin_restart(&mut self, effects: &mut Vec<Effect>) {
        *self = Self {
            restart: self.restart.take().map(|it| RestartState {
                pending: None,
                ..it
            }),
            saved_restart: self.saved_restart.take(),
            has_run: true,
            ..Self::with_phase(self.id, self.settings.clone(), Phase::Preparing)
        };
        effects.extend([
            Effect::Checkpoint(TaskCheckpoint::default()),
            Effect::Prepare,
        ]);
    }

    fn detect_failure(&mut self, now: BootTime, was_steady: bool, effects: &mut Vec<Effect>) {
        let reason = if let Phase::Terminated { exit, state } = &self.phase {
            let is_complete = *state == TaskState::Finished
                && self
                    .restart
                    .as_ref()
                    .is_some_and(|it| it.policy.is_success_final);
            if !self.has_run
                || is_complete
                || self.stop.is_some()
                || matches!(
                    exit.cause,
                    Some(ExitCause::RecordsUnreadable | ExitCause::AgentEnds)
                )
            {
                self.restart = None;
                return;
            }
            exit.reason.clone()
        } else if self.phase == Phase::Running && self.health_now().0 == CheckState::Unhealthy {
            self.stop(now, StopReason::Unhealthy.as_str().to_owned(), effects);
            self.stop.clone().unwrap_or_default()
        } else {
            return;
        };
        if let Some(state) = &mut self.restart {
            state.count = state.count.saturating_add(1);
            state.streak = match was_steady || self.was_orphaned {
                true => 0,
                false => state.streak.saturating_add(1),
            };
            state.reason = reason;
            // The node was down for an unknown time, so the task may have been replaced.
            let may_be_replaced = self.was_orphaned && !state.policy.is_replica;
            state.pending = Some(Pending {
                failed_at: now,
                answer_by: (!may_be_replaced).then(|| now.after(ANSWER_TIMEOUT)),
            });
        }
    }
}
