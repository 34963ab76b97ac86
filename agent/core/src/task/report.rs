//! The status that a task reports to the kernel.

use kelson_model::task::{CheckState, TaskStatus};

use super::{Phase, RestartState, Task};
use crate::boot_time::BootTime;
use crate::effect::Effect;
use crate::health_state::ProbeSchedule;
use crate::update_queue::Report;

impl Task {
    pub(super) fn health_now(&self) -> (CheckState, Option<BootTime>) {
        match (&self.phase, &self.health) {
            _ if self.hooks.post_start_failure.is_some() => (CheckState::Unhealthy, None),
            (Phase::Running, Some(check)) => (check.state(), check.healthy_since()),
            (Phase::Running, None) => (CheckState::Healthy, self.running_since),
            (
                Phase::Draining { .. } | Phase::Stopping { .. } | Phase::Terminated { .. },
                Some(check),
            ) => (check.state(), None),
            (
                Phase::Orphaned
                | Phase::Preparing
                | Phase::Queued
                | Phase::Launching { .. }
                | Phase::Initializing(_)
                | Phase::Draining { .. }
                | Phase::Stopping { .. }
                | Phase::Terminated { .. },
                _,
            ) => (CheckState::Unknown, None),
        }
    }

    fn message(&self) -> String {
        if let Some(message) = self.restart.as_ref().and_then(RestartState::message) {
            return message;
        }
        let failing = |name: &str, check: &Option<ProbeSchedule>| {
            let failure = check.as_ref().and_then(ProbeSchedule::failure_message);
            failure.map(|failure| format!("{name}: {failure}"))
        };
        match &self.phase {
            Phase::Orphaned => "killing its remaining processes".to_owned(),
            Phase::Preparing if !self.status_message.is_empty() => self.status_message.clone(),
            Phase::Preparing => "preparing its directory".to_owned(),
            Phase::Queued => "queued to start".to_owned(),
            Phase::Launching { .. } => "starting".to_owned(),
            Phase::Initializing(step) => format!("running init step \"{step}\""),
            Phase::Running if self.awaits_post_start() => {
                let failure = self.hooks.post_start_failure.clone();
                failure.unwrap_or_else(|| "running postStart".to_owned())
            }
            Phase::Running => failing("health", &self.health)
                .or_else(|| failing("readiness", &self.readiness))
                .or_else(|| Some(self.role_failure.clone()).filter(|it| !it.is_empty()))
                .or_else(|| Some(self.status_message.clone()).filter(|it| !it.is_empty()))
                .unwrap_or_else(|| self.warning.clone()),
            Phase::Draining { .. } => {
                let reason = self.stop.as_deref().unwrap_or("asked to");
                format!("stopping ({reason}), draining connections")
            }
            Phase::Stopping { .. } => {
                let reason = self.stop.as_deref().unwrap_or("asked to");
                let hook = if self.hooks.is_in_pre_stop {
                    "running preStop, "
                } else {
                    ""
                };
                format!("stopping ({reason}), {hook}killed after {}", self.grace())
            }
            Phase::Terminated { exit, .. } => exit.reason.clone(),
        }
    }

    /// Returns the task's current status.
    pub fn report(&self) -> Report {
        let (health, healthy_since) = self.health_now();
        let is_ready = matches!(self.phase, Phase::Running)
            && !self.awaits_post_start()
            && match &self.readiness {
                Some(check) => check.state() == CheckState::Healthy,
                None => health == CheckState::Healthy,
            };
        let exit = match &self.phase {
            Phase::Terminated { exit, .. } => Some(exit.clone()),
            Phase::Orphaned
            | Phase::Preparing
            | Phase::Queued
            | Phase::Launching { .. }
            | Phase::Initializing(_)
            | Phase::Running
            | Phase::Draining { .. }
            | Phase::Stopping { .. } => None,
        };
        // A proposal carries the state that the task has if it is declined.
        let state = if let Phase::Terminated { state, .. } = self.phase {
            state
        } else {
            self.state()
        };
        Report {
            status: TaskStatus {
                task: self.id,
                sequence: 0,
                state,
                health,
                ready: is_ready,
                pid: self.pid,
                started_at: self.started_at,
                healthy_for: 0,
                exit,
                isolation: self.settings.isolation.clone(),
                message: self.message(),
                restarts: self
                    .restart
                    .as_ref()
                    .map_or_else(|| self.past_restarts.clone(), RestartState::report),
            },
            healthy_since,
        }
    }

    pub(super) fn emit_status(&mut self, effects: &mut Vec<Effect>) {
        let is_waiting = self.pending_first_probes > 0 && matches!(self.phase, Phase::Running);
        if is_waiting || self.phase == Phase::Orphaned {
            return;
        }
        let report = self.report();
        let has_changed = self.last_reported.as_ref().is_none_or(|previous| {
            let same = previous.state == report.status.state
                && previous.health == report.status.health
                && previous.ready == report.status.ready
                && previous.pid == report.status.pid
                && (previous.isolation == report.status.isolation || self.phase != Phase::Running)
                && previous.restarts == report.status.restarts
                && (previous.message == report.status.message
                    || !matches!(
                        self.phase,
                        Phase::Preparing
                            | Phase::Initializing(_)
                            | Phase::Running
                            | Phase::Stopping { .. }
                    ));
            !same
        });
        if has_changed {
            self.last_reported = Some(report.status.clone());
            effects.push(Effect::EmitStatus(Box::new(report)));
        }
    }
}
