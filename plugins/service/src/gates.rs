//! Runs the gates of a rollout step: actions that start once its tasks are healthy, and whose exit
//! decides the step.
//!
//! The verdict comes from the newest task in the gate's slot. A task that is stopped externally has
//! no result and runs again. An unplaceable gate is subject to the progress deadline.

use kelson_sdk::{BySlot, Check, KillReason, Span, Task, TaskState, Work};

use crate::actions::{self, Action};
use crate::deadline::OFFER_GRACE;
use crate::lanes::GATES;
use crate::spec::Spec;

/// The stored gate state of a step.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GateProgress<'a> {
    pub(crate) names: &'a [String],
    /// The newest task when the step began. Gate tasks up to it belong to earlier steps.
    pub(crate) after: u64,
    /// The newest gate task during which an instance failed.
    pub(crate) witness: u64,
    /// Since when gates may be started, in cluster time.
    pub(crate) since: Option<u64>,
}

/// The combined result of a step's gates.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Verdict {
    /// All have succeeded, or there are none.
    #[default]
    Passed,
    /// One has not finished: `smoke`, or `smoke, which lacks free capacity`.
    Pending(String),
    /// One has failed: `failed its gate smoke (web.900000 exited with status 1)`.
    Failed(String),
}

/// The gates of a rollout's current step.
#[derive(Debug, Default)]
pub(crate) struct Gates<'a> {
    pub(crate) verdict: Verdict,
    /// The new value of [`GateProgress::witness`].
    pub(crate) witness: u64,
    /// The gates that need a task now, and since when.
    due: Vec<(&'a Action, u64)>,
    /// The tasks that determine the verdict.
    deciding_tasks: Vec<u64>,
}

impl<'a> Gates<'a> {
    /// Evaluates a step's gates, counting only tasks of the newest generation. An unfinished gate
    /// is discarded if an instance has moved since it started, because it has the old address. A
    /// gate during which an instance failed runs to its verdict: it may be the cause, and would be
    /// so again.
    pub(crate) fn evaluate(
        work: &mut Work<'_, '_>,
        spec: &'a Spec,
        progress: GateProgress<'_>,
        (tasks, instances): (&[&Task], &[&Task]),
    ) -> Self {
        let (version, now) = (work.row.template_id, work.turn.now);
        // The replacement of a task that failed early has a higher attempt count, and is not a
        // move.
        let moved = instances
            .iter()
            .filter(|it| it.template_id == version && it.attempts == 1);
        let moved = moved.map(|it| it.id).max().unwrap_or(0);
        let mut newest = BySlot(instances).filter_map(|tasks| tasks.last());
        let has_crashed = newest.any(|it| it.template_id == version && is_down_by_itself(it));
        let begun = progress.since.unwrap_or(now).max(work.row.generation_since);
        let mut gates = Self {
            witness: progress.witness,
            ..Self::default()
        };
        for gate in spec
            .actions
            .iter()
            .filter(|it| progress.names.contains(&it.name))
        {
            let last = GATES.tasks_at(gate.place, tasks).last().copied();
            let deciding = last.filter(|it| it.id > progress.after);
            let deciding = deciding.filter(|it| it.generation == work.row.generation);
            let has_result = |it: &Task| {
                it.state == TaskState::Finished || it.state.is_terminal() && !it.is_stop_asked
            };
            let deciding =
                deciding.filter(|it| it.id > moved || it.id <= progress.witness || has_result(it));
            gates.deciding_tasks.extend(deciding.map(|task| task.id));
            match deciding {
                Some(task) if task.state == TaskState::Finished => continue,
                Some(task) if has_failed(task) => {
                    let end = actions::describe_exit(work, task, gate.timeout);
                    let why = format!("failed its gate {} ({end})", gate.name);
                    gates.verdict = Verdict::Failed(why);
                }
                Some(task) if task.state.is_terminal() => {
                    match spec.backoff.retry_at(task, u64::MAX) {
                        at if at > now => work.wake_at(at),
                        at => gates.mark_due(gate, at.max(begun), spec, now),
                    }
                }
                Some(task) => {
                    if has_crashed {
                        gates.witness = gates.witness.max(task.id);
                    }
                    actions::enforce_timeout(work, task, gate.timeout);
                }
                None if last.is_none_or(|it| it.state.is_terminal()) => {
                    // Retain its row, which records since when the slot is free.
                    gates.deciding_tasks.extend(last.map(|task| task.id));
                    let free = last.map_or(0, |task| task.state_since);
                    gates.mark_due(gate, free.max(begun), spec, now);
                }
                None => {}
            }
            if gates.verdict == Verdict::Passed {
                gates.verdict = Verdict::Pending(gate.name.clone());
            }
        }
        gates
    }

    /// Records a gate that has needed a task since the given cluster time.
    fn mark_due(&mut self, gate: &'a Action, since: u64, spec: &Spec, now: u64) {
        self.due.push((gate, since));
        let (name, deadline) = (&gate.name, Span(spec.update.deadline));
        let waited = now.saturating_sub(since);
        if matches!(self.verdict, Verdict::Failed(_)) || waited < OFFER_GRACE {
            return;
        }
        self.verdict = match waited < deadline.0 {
            true => Verdict::Pending(format!("{name}, which lacks free capacity")),
            false => Verdict::Failed(format!(
                "found no capacity for its gate {name} within {deadline}"
            )),
        };
    }

    /// Starts those that are due, against the instances of the new version.
    pub(crate) fn start(&self, work: &mut Work<'_, '_>, spec: &Spec, instances: &[&Task]) {
        if matches!(self.verdict, Verdict::Failed(_)) {
            return;
        }
        let (generation, version) = (work.row.generation, work.row.template_id);
        for (gate, since) in &self.due {
            // Schedule the wake-ups that report a lack of capacity.
            for span in [OFFER_GRACE, spec.update.deadline] {
                work.has_passed(Span(span), *since);
            }
            let new = instances.iter().filter(|it| it.template_id == version);
            gate.start(
                work,
                (generation, GATES.slot(gate.place)),
                new.copied(),
                &[],
            );
        }
    }

    /// Stops and forgets gate tasks that no longer affect the verdict.
    pub(crate) fn clean_up(&self, work: &mut Work<'_, '_>, tasks: &[&Task]) {
        for task in tasks
            .iter()
            .filter(|it| !self.deciding_tasks.contains(&it.id))
        {
            if task.state.is_terminal() {
                work.forget(task.id);
            } else if task.is_live() {
                work.kill(task.id, KillReason::Replaced);
            }
        }
    }
}

/// Whether an instance is unhealthy or has exited, other than through its node or a stop order.
fn is_down_by_itself(task: &Task) -> bool {
    let has_quit = matches!(task.state, TaskState::Failed | TaskState::Finished)
        || task.state == TaskState::Killed && !task.is_stop_asked;
    (has_quit || task.health == Check::Unhealthy) && !task.is_agent_lost
}

/// Whether a task failed on its own or timed out.
fn has_failed(task: &Task) -> bool {
    // A signal without a stop order may be the command's own crash.
    let is_stopped = task.is_ended_by_hand && task.is_stop_asked;
    let is_blameless = task.is_refused() || task.is_agent_lost || is_stopped;
    matches!(task.state, TaskState::Failed | TaskState::Killed) && !is_blameless
}
