//! The gates of a step: actions that are run when its tasks are healthy, and whose end is the
//! verdict.
//!
//! Nothing is kept of them: the verdict is the row of the youngest task in the gate's slot. A task
//! that is ended from outside has said nothing, and is run again.

use kelson_sdk::{KillReason, Task, TaskState, Work};

use crate::actions::{self, Action};
use crate::lanes::{GATES, in_slot};
use crate::spec::Spec;

/// What the gates of a step say together.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Verdict {
    /// All have succeeded, or there are none.
    #[default]
    Passed,
    /// This one has not ended yet.
    Open(String),
    /// One has failed: `failed its gate smoke (web.900000 exited with status 1)`.
    Failed(String),
}

/// The gates of the step at which a rollout is.
#[derive(Debug, Default)]
pub(crate) struct Gates<'a> {
    pub(crate) verdict: Verdict,
    /// Those that want a task now.
    due: Vec<&'a Action>,
    /// The tasks that the verdict is made of.
    judges: Vec<u64>,
}

impl<'a> Gates<'a> {
    /// Looks at the gates with these names. Only tasks of the newest generation count, and only
    /// those that are younger than `after`. One that has not ended by itself says nothing where an
    /// instance has moved since it began: it was asking the place where that was.
    pub(crate) fn judge(
        work: &mut Work<'_, '_>,
        spec: &'a Spec,
        (names, after): (&[String], u64),
        (tasks, instances): (&[&Task], &[&Task]),
    ) -> Self {
        let version = work.row.template_id;
        // Behind a task that has failed by itself comes a further attempt.
        let moved = instances
            .iter()
            .filter(|it| it.template_id == version && it.attempts == 1);
        let moved = moved.map(|it| it.id).max().unwrap_or(0);
        let mut gates = Self::default();
        for gate in spec.actions.iter().filter(|it| names.contains(&it.name)) {
            let last = in_slot(tasks, GATES + gate.place).last().copied();
            let judge = last.filter(|it| it.id > after && it.generation == work.row.generation);
            let has_spoken = |it: &Task| {
                it.state == TaskState::Finished || it.state.is_terminal() && !it.is_stop_asked
            };
            let judge = judge.filter(|it| it.id > moved || has_spoken(it));
            gates.judges.extend(judge.map(|task| task.id));
            match judge {
                Some(task) if task.state == TaskState::Finished => continue,
                Some(task) if has_failed(task) => {
                    let end = actions::end_of(work, task, gate.timeout);
                    let why = format!("failed its gate {} ({end})", gate.name);
                    gates.verdict = Verdict::Failed(why);
                }
                Some(task) if task.state.is_terminal() => {
                    match spec.backoff.retry_at(task, u64::MAX) {
                        at if at > work.turn.now => work.wake_at(at),
                        _ => gates.due.push(gate),
                    }
                }
                Some(task) => actions::limit(work, task, gate.timeout),
                None if last.is_none_or(|it| it.state.is_terminal()) => gates.due.push(gate),
                None => {}
            }
            if gates.verdict == Verdict::Passed {
                gates.verdict = Verdict::Open(gate.name.clone());
            }
        }
        gates
    }

    /// Starts those that are due, against the instances of the new version.
    pub(crate) fn start(&self, work: &mut Work<'_, '_>, instances: &[&Task]) {
        if matches!(self.verdict, Verdict::Failed(_)) {
            return;
        }
        let (generation, version) = (work.row.generation, work.row.template_id);
        for gate in &self.due {
            let new = instances.iter().filter(|it| it.template_id == version);
            gate.start(work, (generation, GATES + gate.place), new.copied(), &[]);
        }
    }

    /// Ends and forgets the tasks of gates that have no say any more.
    pub(crate) fn sweep(&self, work: &mut Work<'_, '_>, tasks: &[&Task]) {
        for task in tasks.iter().filter(|it| !self.judges.contains(&it.id)) {
            if task.state.is_terminal() {
                work.forget(task.id);
            } else if task.is_live() {
                work.kill(task.id, KillReason::Replaced);
            }
        }
    }
}

/// Whether a task has failed by itself, or was ended for taking too long.
fn has_failed(task: &Task) -> bool {
    // A signal from nowhere may be the program's own fault.
    let is_stopped = task.is_ended_by_hand && task.is_stop_asked;
    let is_blameless = task.is_refused() || task.is_agent_lost || is_stopped;
    matches!(task.state, TaskState::Failed | TaskState::Killed) && !is_blameless
}
