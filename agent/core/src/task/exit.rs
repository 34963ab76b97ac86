//! Derives a task's terminal state and exit from the way in which its run ended.

use kelson_model::task::{Exit, ExitCause, TaskState};

use super::shutdown::stop_text;
use super::{Phase, Task};
use crate::effect::ProcessExit;
use crate::signal::signal_name;
use crate::step::in_step;

impl Task {
    pub(super) fn never_started(
        &mut self,
        reason: &str,
        cause: Option<ExitCause>,
        taken_ports: Vec<u16>,
    ) {
        let state = if self.stop.is_some() {
            TaskState::Killed
        } else {
            TaskState::Failed
        };
        let reason = match &self.stop {
            Some(stop) => format!("it was stopped before it was started ({})", stop_text(stop)),
            None => format!("could not be started: {reason}"),
        };
        self.terminate(
            state,
            Exit {
                by_agent: self.stop.is_some(),
                reason,
                cause: cause.or(self.stop_cause),
                taken_ports,
                ..Exit::default()
            },
        );
    }

    pub(super) fn exited(&mut self, ending: &ProcessExit) {
        let by_agent = ending.by_agent;
        let is_stopped = self.stop.is_some() || by_agent;
        if let Some(reason) = &ending.not_started {
            let taken_ports = ending.taken_ports.clone();
            let cause = (!taken_ports.is_empty()).then_some(ExitCause::PortsTaken);
            let reason = in_step(ending.step.as_deref(), reason.clone());
            self.never_started(&reason, cause, taken_ports);
            return;
        }
        let mut description = match (ending.code, ending.signal) {
            (Some(code), _) => format!("exited with status {code}"),
            (None, Some(signal)) => format!("killed by {}", signal_name(signal)),
            (None, None) => "ended".to_owned(),
        };
        if ending.oom {
            description.push_str(": out of memory");
        } else if self.start_timed_out {
            description = "could not be started: timed out".to_owned();
        } else if let (true, Some(stop)) = (is_stopped, &self.stop) {
            description.push_str(&format!(
                " after it was asked to stop ({})",
                stop_text(stop)
            ));
        } else if is_stopped {
            description.push_str(" after it was asked to stop");
        }
        if let Some(failure) = &self.hooks.pre_stop_failure {
            description = format!("preStop failed ({failure}); {description}");
        }
        let state = if self.start_timed_out && self.stop.is_none() {
            TaskState::Failed
        } else if is_stopped {
            TaskState::Killed
        } else if ending.code == Some(0) {
            TaskState::Finished
        } else {
            TaskState::Failed
        };
        self.terminate(
            state,
            Exit {
                code: ending.code,
                signal: ending.signal,
                oom: ending.oom,
                by_agent,
                reason: in_step(ending.step.as_deref(), description),
                cause: self.stop_cause,
                ..Exit::default()
            },
        );
    }

    pub(super) fn supervisor_died(&mut self, reason: String, cause: ExitCause) {
        self.terminate(
            TaskState::Lost,
            Exit {
                reason,
                cause: Some(cause),
                ..Exit::default()
            },
        );
    }

    pub(super) fn terminate(&mut self, mut state: TaskState, mut exit: Exit) {
        if self.is_evicted() {
            (state, exit.by_agent, exit.cause) = (TaskState::Failed, true, None);
            exit.reason = self.stop.clone().unwrap_or_default();
        }
        if !matches!(self.phase, Phase::Terminated { .. }) {
            self.phase = Phase::Terminated { state, exit };
        }
    }
}
