//! The state machine of one run: counts exited tasks, derives a verdict and decides which tasks to
//! start.
//!
//! *Guarantees*: an index gets a task only after its previous one has exited and been counted, and
//! never after it has succeeded. *Assumes*: the ledger is written in the same group as the
//! operations.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;
use std::ops::Range;

use kelson_sdk::{Check, KillReason, Span, Start, Task, TaskState, Work};
use serde::{Deserialize, Serialize};

use crate::outputs::{self, Values};
use crate::policy::{Cause, Others, Policy, Then};
use crate::ranges::Ranges;
use crate::schedule::utc;

/// Maximum size of a stored message.
const MAX_MESSAGE_BYTES: usize = 200;

/// A run's outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Outcome {
    Succeeded,
    Failed,
    /// Cancelled by a user.
    Cancelled,
    /// Replaced by a later run.
    Replaced,
}

/// An outcome, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub(crate) outcome: Outcome,
    pub(crate) message: String,
}

/// What started a run, and its parameters.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Reason {
    /// The initiator for display, such as `schedule` or `alice`.
    pub(crate) by: String,
    /// The scheduled time, in ms since the Unix epoch.
    pub(crate) planned: Option<u64>,
    pub(crate) parameters: Values,
    /// Whether it expires if it is queued for too long. Manual runs do not.
    #[serde(default, rename = "mayLapse")]
    pub(crate) may_lapse: bool,
    /// Whether a CronJob's `trigger` requested it.
    #[serde(default, rename = "isTriggered", skip_serializing_if = "Not::not")]
    pub(crate) is_triggered: bool,
}

/// The failure for which the run stopped a task. Task rows do not record it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum StopCause {
    #[serde(rename = "t")]
    Timeout,
    #[serde(rename = "u")]
    Unhealthy,
}

/// For an unsettled index: its exited tasks, used retries, earliest retry in cluster time, and why
/// its task was stopped. It is a tuple to keep the encoding small, since there may be thousands.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Attempts(u32, u32, u64, Option<StopCause>);

/// The IDs of the tasks whose logs stand for a run. The kernel retains the newest task of each
/// outcome for as long as the history lists the run.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
struct LogTasks {
    failed: Option<u64>,
    stopped: Option<u64>,
    finished: Option<u64>,
    /// The first task, for the time until one has exited.
    first: Option<u64>,
}

/// An active run.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Run {
    /// Starts at 1.
    pub(crate) number: u64,
    pub(crate) reason: Reason,
    /// The generation of its tasks.
    pub(crate) generation: u64,
    pub(crate) template_id: u64,
    /// The slot of index 0.
    pub(crate) first_slot: u32,
    pub(crate) completions: u32,
    /// Its parallelism.
    pub(crate) width: u32,
    /// Whether its tasks are gang-scheduled.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) is_together: bool,
    /// The start in wall time.
    pub(crate) began: u64,
    /// The cluster times from which its deadline counts and at which it was suspended.
    pub(crate) since: u64,
    paused_at: Option<u64>,
    /// The indexes that have succeeded or failed permanently.
    settled: Ranges,
    pub(crate) succeeded: u32,
    pub(crate) failed: u32,
    /// The indexes that must succeed, as of the run's start. `is_spoiled` is whether one has failed
    /// permanently.
    required: Vec<u32>,
    is_spoiled: bool,
    tries: BTreeMap<u32, Attempts>,
    /// The last failure. `loss` is the last permanent one.
    pub(crate) trouble: Option<String>,
    loss: Option<String>,
    pub(crate) outputs: Values,
    /// Once set, the run only waits for its tasks to exit.
    pub(crate) verdict: Option<Verdict>,
    #[serde(default)]
    logs: LogTasks,
}

/// The indexes of a run that have no task yet.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RunActivity {
    /// Indexes that wait for capacity. `pausing` counts those in backoff.
    pub(crate) waiting: usize,
    pub(crate) pausing: usize,
}

/// Truncates a message for storage.
pub(crate) fn truncate_message(text: &str) -> String {
    let text = &text[..text.floor_char_boundary(MAX_MESSAGE_BYTES)];
    // These would take more bytes as JSON.
    text.replace(|c: char| c.is_control() || c == '"' || c == '\\', "'")
}

impl Run {
    pub(crate) fn new(
        number: u64,
        reason: Reason,
        first_slot: u32,
        policy: &Policy,
        work: &Work<'_, '_>,
    ) -> Self {
        Self {
            number,
            reason,
            generation: work.row.generation,
            template_id: work.row.template_id,
            first_slot,
            completions: policy.completions,
            width: policy.width(),
            is_together: policy.together,
            began: work.turn.wall(),
            since: work.turn.now,
            paused_at: None,
            settled: Ranges::default(),
            succeeded: 0,
            failed: 0,
            required: policy.success.indexes.clone(),
            is_spoiled: false,
            tries: BTreeMap::new(),
            trouble: None,
            loss: None,
            outputs: Values::new(),
            verdict: None,
            logs: LogTasks::default(),
        }
    }

    pub(crate) fn slots(&self) -> Range<u32> {
        self.first_slot..self.first_slot + self.completions
    }

    /// Sets the verdict, unless there is one.
    pub(crate) fn end(&mut self, outcome: Outcome, message: &str) {
        let message = truncate_message(message);
        self.verdict.get_or_insert(Verdict { outcome, message });
    }

    /// Suspends or resumes the run. Suspended time does not count towards its deadline.
    pub(crate) fn pause(&mut self, is_paused: bool, now: u64) {
        if is_paused {
            self.paused_at.get_or_insert(now);
        } else if let Some(at) = self.paused_at.take() {
            self.since += now.saturating_sub(at);
        }
    }

    /// Counts an exited task and its outputs.
    pub(crate) fn count(
        &mut self,
        task: &Task,
        task_outputs: Result<Values, String>,
        policy: &Policy,
        work: &Work<'_, '_>,
    ) {
        let index = task.slot - self.first_slot;
        if self.settled.contains(index) {
            return;
        }
        self.record_log(task);
        if task.state == TaskState::Finished {
            self.settle(index);
            self.succeeded += 1;
            if let Err(error) =
                task_outputs.and_then(|task_outputs| outputs::add(&mut self.outputs, task_outputs))
            {
                let message = format!("the outputs of index {index} are invalid: {error}");
                self.end(Outcome::Failed, &message);
            }
            return;
        }
        let Attempts(tries, failures, _, stop_cause) =
            self.tries.remove(&index).unwrap_or_default();
        let cause = cause_of(task, stop_cause);
        let then = cause.map_or(Then::Ignore, |cause| {
            policy.action_for(cause, task.exit_code)
        });
        if self.verdict.is_some() {
            return;
        }
        let how = match (cause, policy.timeout) {
            (Some(Cause::Timeout), Some(timeout)) => format!("it ran for longer than {timeout}"),
            (Some(Cause::Unhealthy), _) => "its health check failed".to_owned(),
            _ => work.turn.read.end_of(task.id).unwrap_or_default(),
        };
        let failure = truncate_message(&format!("index {index}, attempt {}: {how}", tries + 1));
        let is_blameless = then == Then::Ignore
            && !task.is_refused()
            && matches!(cause, None | Some(Cause::Lost | Cause::Stopped));
        let failures = failures + u32::from(then == Then::Retry);
        if matches!(then, Then::FailIndex | Then::FailRun) || failures > policy.retries {
            self.settle(index);
            self.failed += 1;
            self.is_spoiled |= self.required.contains(&index);
            self.loss = Some(failure.clone());
        } else {
            let tries = tries.saturating_add(1);
            let pause = policy.backoff.pause(tries);
            let at = if is_blameless {
                0
            } else {
                task.state_since.saturating_add(pause)
            };
            self.tries
                .insert(index, Attempts(tries, failures, at, None));
        }
        if then == Then::FailRun {
            self.end(Outcome::Failed, &failure);
        }
        if cause.is_some() || task.is_refused() {
            self.trouble = Some(failure);
        }
    }

    fn record_log(&mut self, task: &Task) {
        let newest = match cause_of_row(task) {
            _ if task.is_refused() => return,
            _ if task.state == TaskState::Finished => &mut self.logs.finished,
            None | Some(Cause::Stopped) if !self.stopped_as_failed(task) => &mut self.logs.stopped,
            None | Some(_) => &mut self.logs.failed,
        };
        *newest = (*newest).max(Some(task.id));
    }

    /// The task whose log best explains the run: a failed one, unless the run has succeeded.
    pub(crate) fn log_task(&self, outcome: Option<Outcome>) -> Option<u64> {
        let logs = self.logs;
        let success = logs
            .finished
            .filter(|_| outcome == Some(Outcome::Succeeded));
        [
            success,
            logs.failed,
            logs.stopped,
            logs.finished,
            logs.first,
        ]
        .into_iter()
        .flatten()
        .next()
    }

    /// Whether the run stopped this task for a timeout or a failed health check.
    pub(crate) fn stopped_as_failed(&self, task: &Task) -> bool {
        let tries = self.tries.get(&(task.slot - self.first_slot));
        tries.is_some_and(|Attempts(.., stop_cause)| stop_cause.is_some())
    }

    fn settle(&mut self, index: u32) {
        self.tries.remove(&index);
        self.settled.insert(index);
    }

    /// Sets the verdict if the success criteria or the deadline decide it.
    pub(crate) fn evaluate(&mut self, policy: &Policy, work: &mut Work<'_, '_>) {
        let (all, succeeded) = (self.completions, self.succeeded);
        let default_needed = if self.required.is_empty() { all } else { 0 };
        let needed = policy.success.at_least.unwrap_or(default_needed).min(all);
        let has_named = self
            .required
            .iter()
            .all(|index| self.settled.contains(*index));
        let is_lost = self.is_spoiled || self.failed > all - needed;
        if policy.success.others == Others::End || succeeded + self.failed == all {
            if is_lost {
                self.end(Outcome::Failed, &self.loss.clone().unwrap_or_default());
            } else if has_named && succeeded >= needed {
                self.end(Outcome::Succeeded, &format!("{succeeded} of {all} done"));
            }
        }
        if self.verdict.is_some() {
            return;
        }
        if self.template_id == work.row.template_id {
            self.generation = work.row.generation;
        }
        if let Some(deadline) = policy.deadline.filter(|_| self.paused_at.is_none())
            && work.has_passed(deadline, self.since)
        {
            let message = format!("{succeeded} of {all} done within its deadline of {deadline}");
            self.end(Outcome::Failed, &message);
        }
    }

    /// Stops and starts tasks. `tasks` are the run's uncounted ones. A gang is left to
    /// [`Self::start_gang`].
    pub(crate) fn reconcile_tasks(
        &mut self,
        tasks: &[&Task],
        policy: &Policy,
        work: &mut Work<'_, '_>,
    ) -> RunActivity {
        self.logs.first = self.logs.first.or(tasks.first().map(|it| it.id));
        let is_held = self.verdict.is_some() || self.paused_at.is_some();
        let busy: BTreeSet<u32> = tasks.iter().map(|it| it.slot - self.first_slot).collect();
        let gang = self.gang();
        let lacks_one = gang
            .iter()
            .any(|it| !busy.contains(&(it - self.first_slot)));
        for task in tasks.iter().filter(|task| task.is_live()) {
            let is_running = task.state == TaskState::Running;
            let timeout = policy.timeout.filter(|_| is_running);
            let (reason, stop_cause) = if is_held {
                (KillReason::ScaledDown, None)
            } else if task.health == Check::Unhealthy {
                (KillReason::Unhealthy, Some(StopCause::Unhealthy))
            } else if timeout.is_some_and(|it| work.has_passed(it, task.state_since)) {
                // A timeout is the task's failure, and previews recognize it by this reason.
                (KillReason::Unhealthy, Some(StopCause::Timeout))
            } else if lacks_one {
                (KillReason::Replaced, None)
            } else {
                continue;
            };
            if work.kill(task.id, reason) && stop_cause.is_some() {
                let index = task.slot - self.first_slot;
                self.tries.entry(index).or_default().3 = stop_cause;
            }
        }
        let mut activity = RunActivity::default();
        if is_held {
            return activity;
        }
        // An index in backoff still counts towards `width`.
        let width = match self.is_together {
            true => gang.len(),
            false => usize::try_from(self.width).unwrap_or(usize::MAX),
        };
        let open = self.settled.missing(self.completions).take(width);
        let open = open.filter(|index| !busy.contains(index));
        let mut starts = Vec::new();
        for index in open.take(width.saturating_sub(busy.len())) {
            let at = self
                .tries
                .get(&index)
                .map_or(0, |Attempts(_, _, at, _)| *at);
            match work.has_passed(Span(0), at) {
                true => starts.push(Start::from(self.first_slot + index)),
                false => activity.pausing += 1,
            }
        }
        if self.is_together && (activity.pausing > 0 || !busy.is_empty()) {
            return activity;
        }
        work.spend(starts.len());
        if self.generation != work.row.generation && !starts.is_empty() {
            work.spend(100);
            if work.turn.read.spec(work.row.id, self.generation).is_none() {
                self.end(Outcome::Failed, "its version is no longer retained");
                work.wake_at(work.turn.now);
                return activity;
            }
        }
        let variables = |slot: u32| self.variables(slot);
        if !self.is_together {
            let unmet = work.start_with(self.generation, &starts, &variables);
            activity.waiting = unmet.slots.len();
        } else if work.fit_together(&gang, &variables) {
            activity.waiting = gang.len();
        } else {
            let message = format!(
                "{width} tasks do not fit in one turn: reduce its parameters, or raise \
                 limits.operations"
            );
            self.end(Outcome::Failed, &message);
            work.wake_at(work.turn.now);
        }
        activity
    }

    /// The slots of the current gang, if any. Indexes are grouped by `width`, and the gang is the
    /// unsettled part of the first unfinished group.
    fn gang(&self) -> Vec<u32> {
        let first = self.settled.missing(self.completions).next();
        let Some(first) = first.filter(|_| self.is_together) else {
            return Vec::new();
        };
        let end = (first + 1).next_multiple_of(self.width.max(1));
        let open = self.settled.missing(self.completions);
        let open = open.take_while(|index| *index < end);
        open.map(|index| self.first_slot + index).collect()
    }

    /// Starts the waiting gang, or declares demand for it. Returns whether it started.
    pub(crate) fn start_gang(&self, work: &mut Work<'_, '_>) -> bool {
        let (gang, variables) = (self.gang(), |slot: u32| self.variables(slot));
        work.spend(3 * gang.len());
        // Reserve capacity for as long as the kernel allows.
        work.start_together(self.generation, &gang, u64::MAX, &variables)
    }

    /// The environment variables of a slot's next task.
    fn variables(&self, slot: u32) -> Vec<(&str, String)> {
        let index = slot - self.first_slot;
        let tries = self
            .tries
            .get(&index)
            .map_or(0, |Attempts(tries, ..)| *tries);
        let mut all = vec![
            ("KELSON_INDEX", index.to_string()),
            ("KELSON_RUN", self.number.to_string()),
            ("KELSON_TRY", (u64::from(tries) + 1).to_string()),
        ];
        all.extend(self.reason.planned.map(|at| ("KELSON_PLANNED", utc(at))));
        let parameters = self.reason.parameters.iter();
        all.extend(parameters.map(|(name, value)| (name.as_str(), value.clone())));
        all
    }
}

/// Why a task failed. `None` if it succeeded, was refused or was stopped by the scheduler.
pub(crate) fn cause_of_row(task: &Task) -> Option<Cause> {
    if task.is_refused() || task.state == TaskState::Finished {
        None
    } else if task.is_agent_lost || task.state == TaskState::Lost {
        Some(Cause::Lost)
    } else if task.is_stop_asked {
        task.is_ended_by_hand.then_some(Cause::Stopped)
    } else if task.is_out_of_memory {
        Some(Cause::OutOfMemory)
    } else if task.exit_code.is_some() {
        Some(Cause::Exit)
    } else {
        Some(Cause::Crash)
    }
}

fn cause_of(task: &Task, stop_cause: Option<StopCause>) -> Option<Cause> {
    match (cause_of_row(task), stop_cause) {
        // A lost task may only have appeared to exceed its timeout.
        (Some(Cause::Lost), _) => Some(Cause::Lost),
        (_, Some(StopCause::Timeout)) => Some(Cause::Timeout),
        (_, Some(StopCause::Unhealthy)) => Some(Cause::Unhealthy),
        (cause, None) => cause,
    }
}

#[cfg(test)]
impl Run {
    /// Grows the run to its largest encoding for this parallelism.
    pub(crate) fn inflate(&mut self, width: u32) {
        for step in 0..width {
            let index = crate::policy::MAX_COMPLETIONS - 2 * step - 1;
            self.settled.insert(index - 1);
            let tries = Attempts(999, 100, 999_999_999_999, None);
            self.tries.insert(index, tries);
        }
        let id = Some(u64::from(u32::MAX) << 10);
        self.logs = LogTasks {
            failed: id,
            stopped: id,
            finished: id,
            first: id,
        };
        self.required = vec![crate::policy::MAX_COMPLETIONS; 100];
        let message = truncate_message(&"\n".repeat(1000));
        (self.trouble, self.loss) = (Some(message.clone()), Some(message.clone()));
        self.end(Outcome::Failed, &message);
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_sdk::{read_spec, serde_json::json, testing::working_task};

    use super::*;

    fn ended(how: fn(&mut Task)) -> Task {
        let mut task = Task {
            state: TaskState::Failed,
            is_ready: false,
            healthy_since: None,
            ..working_task(7)
        };
        how(&mut task);
        task
    }

    #[test]
    fn a_rule_matches_only_its_own_cause() {
        use Then::{FailRun, Ignore, Retry};
        let killed = || ended(|it| it.is_stop_asked = true);
        let by_hand = ended(|it| (it.is_stop_asked, it.is_ended_by_hand) = (true, true));
        let swollen = ended(|it| (it.is_out_of_memory, it.exit_code) = (true, Some(137)));
        let drained = ended(|it| (it.is_stop_asked, it.is_agent_lost) = (true, true));
        let gone = ended(|it| it.state = TaskState::Lost);
        let ends = [
            ("exit", ended(|it| it.exit_code = Some(1)), None, Retry),
            ("crash", ended(|_| ()), None, Retry),
            ("outOfMemory", swollen, None, Retry),
            ("timeout", killed(), Some(StopCause::Timeout), Retry),
            ("unhealthy", killed(), Some(StopCause::Unhealthy), Retry),
            ("lost", drained, None, Ignore),
            ("lost", gone, Some(StopCause::Timeout), Ignore),
            ("stopped", by_hand, None, Ignore),
        ];
        for (named, ..) in &ends {
            let spec = json!({"onFailure": [{"causes": [named], "then": "failRun"}]});
            let policy: Policy = read_spec(&spec).unwrap();
            for (cause, task, stop_cause, default_needed) in &ends {
                let then = policy.action_for(cause_of(task, *stop_cause).unwrap(), task.exit_code);
                let expected = if cause == named {
                    FailRun
                } else {
                    *default_needed
                };
                assert_eq!(then, expected, "{cause} under a rule for {named}");
            }
        }
    }
}
