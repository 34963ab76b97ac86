//! The stored state of a Job or CronJob, and the steps that both share: count exited tasks, close
//! finished runs, start a run and manage its tasks.

use kelson_sdk::{KillReason, Task, Work};
use serde::{Deserialize, Serialize};

use crate::dependencies::{Hold, LastRun, PublishedState};
use crate::history::{HISTORY, History};
use crate::outputs;
use crate::policy::{MAX_PARALLEL, Policy};
use crate::run::{Outcome, Reason, Run, RunActivity, cause_of_row};
use crate::template_identity::TemplateIdentity;

/// The ledger's storage key.
pub(crate) const LEDGER: &str = "ledger";
/// Maximum concurrent runs of one workload.
pub(crate) const MAX_RUNS: usize = 10;
/// Maximum bytes that one pass over a workload writes.
pub(crate) const KEPT_BYTES: u64 = 184 << 10;

/// A workload's progress. It is authoritative, because tasks are forgotten once they are counted
/// here.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Ledger {
    /// How many runs have begun.
    pub(crate) begun: u64,
    /// The active runs, oldest first.
    pub(crate) runs: Vec<Run>,
    /// The last finished run that was not replaced.
    pub(crate) last: Option<LastRun>,
    /// A queued run, requested by a user or by dependencies.
    pub(crate) asked: Option<Reason>,
    /// When a CronJob's `trigger` queued a run, in ms since the Unix epoch.
    pub(crate) triggered: Option<u64>,
    pub(crate) suspended_by: Option<String>,
    /// The ID of the last executed call.
    pub(crate) call: u64,
    written: Option<TemplateIdentity>,
    /// The last failed task. It is already counted, but is kept for inspection until another task
    /// of its slot exits.
    shown: Option<u64>,
}

/// One reconciliation pass over a workload.
pub(crate) struct ReconcilePass<'w, 'a, 'b> {
    pub(crate) work: &'w mut Work<'a, 'b>,
    pub(crate) policy: &'w Policy,
    pub(crate) ledger: Ledger,
    /// The tasks that are not counted yet, by slot.
    tasks: Vec<&'a Task>,
    history: Option<History>,
    /// Whether a run is kept because its successor cannot be placed.
    pub(crate) is_unplaceable: bool,
}

impl<'w, 'a, 'b> ReconcilePass<'w, 'a, 'b> {
    /// Loads the ledger and counts exited tasks, within the turn's budget.
    ///
    /// # Errors
    /// The ledger cannot be read. Nothing was changed.
    pub(crate) fn open(work: &'w mut Work<'a, 'b>, policy: &'w Policy) -> Result<Self, String> {
        let mut ledger: Ledger = work.kept(LEDGER)?.unwrap_or_default();
        work.spend(20);
        let known = if ledger.begun > 0 {
            work.row.template_id
        } else {
            0
        };
        // From here on, a rotated secret does not count as a new template.
        work.row.template_id = ledger
            .written
            .get_or_insert(TemplateIdentity::new(known))
            .update(work);
        let (all, mut tasks) = (work.tasks.clone(), Vec::new());
        let shown = ledger.shown.filter(|id| work.cluster.task(*id).is_some());
        ledger.shown = shown;
        for task in all.iter().copied().filter(|task| Some(task.id) != shown) {
            let mut runs = ledger.runs.iter_mut();
            let run = runs.find(|run| run.slots().contains(&task.slot));
            if !task.state.is_terminal() {
                if run.is_none() && task.is_live() {
                    work.kill(task.id, KillReason::ScaledDown);
                }
                tasks.push(task);
                continue;
            }
            let has_failed = cause_of_row(task).is_some()
                || run.as_ref().is_some_and(|run| run.stopped_as_failed(task));
            let forgotten = if has_failed {
                ledger.shown
            } else {
                Some(task.id)
            };
            if forgotten.is_some_and(|id| !work.forget(id)) {
                tasks.push(task);
                continue;
            }
            ledger.shown = if has_failed {
                Some(task.id)
            } else {
                ledger.shown
            };
            // Otherwise the failed task would look like its slot's final result once this one is
            // dropped.
            let shown = ledger.shown.and_then(|id| work.cluster.task(id));
            if shown.is_some_and(|it| !has_failed && it.slot == task.slot && work.forget(it.id)) {
                ledger.shown = None;
            }
            let task_outputs = outputs::take(work, task.id);
            if let Some(run) = run {
                run.count(task, task_outputs, policy, work);
                work.spend(3);
            }
        }
        Ok(Self {
            work,
            policy,
            ledger,
            tasks,
            history: None,
            is_unplaceable: false,
        })
    }

    pub(crate) fn tasks_of(&self, run: &Run) -> &[&'a Task] {
        tasks_of(&self.tasks, run)
    }

    /// Loads the history on first use. An unreadable one is reset.
    pub(crate) fn history(&mut self) -> &mut History {
        let work = &mut *self.work;
        self.history
            .get_or_insert_with(|| work.kept(HISTORY).ok().flatten().unwrap_or_default())
    }

    /// Evaluates the runs, and closes those that have a verdict and no remaining tasks.
    pub(crate) fn close_runs(&mut self) {
        for mut run in std::mem::take(&mut self.ledger.runs) {
            run.evaluate(self.policy, self.work);
            let is_empty = self.tasks_of(&run).is_empty();
            let Some(verdict) = run.verdict.take_if(|_| is_empty) else {
                self.ledger.runs.push(run);
                continue;
            };
            let (now, wall) = (self.work.turn.now, self.work.turn.wall());
            self.history().add_run(&run, &verdict, now, wall);
            if verdict.outcome != Outcome::Replaced {
                let count = self.ledger.last.as_ref().map_or(0, |last| last.count) + 1;
                self.ledger.last = Some(LastRun {
                    count,
                    run: run.number,
                    template_id: run.template_id,
                    verdict,
                    outputs: run.outputs,
                });
            }
        }
    }

    /// Whether another concurrent run fits within the limits.
    pub(crate) fn can_start_run(&self) -> bool {
        let runs = &self.ledger.runs;
        let width: u32 = runs.iter().map(|run| run.width).sum();
        runs.len() < MAX_RUNS && width + self.policy.width() <= MAX_PARALLEL
    }

    /// Starts a run in the lowest free slots.
    pub(crate) fn begin(&mut self, mut reason: Reason) {
        let mut others: Vec<_> = self.ledger.runs.iter().map(Run::slots).collect();
        others.sort_by_key(|slots| slots.start);
        let mut first = 0;
        for slots in others {
            if slots.start < first + self.policy.completions {
                first = slots.end;
            }
        }
        let error =
            crate::dependencies::take_outputs(&mut reason.parameters, self.policy, self.work);
        self.ledger.begun += 1;
        let mut run = Run::new(self.ledger.begun, reason, first, self.policy, self.work);
        if let Err(error) = error {
            run.reason.parameters.clear();
            run.end(Outcome::Failed, &error);
        }
        self.ledger.runs.push(run);
        self.close_runs();
    }

    /// Stops and starts tasks, stores the state and returns each run's activity. `hold` is why a
    /// due run has not started.
    pub(crate) fn finish(&mut self, hold: Option<Hold>) -> Vec<RunActivity> {
        let runs = self.ledger.runs.iter_mut();
        let activity =
            runs.map(|run| run.reconcile_tasks(tasks_of(&self.tasks, run), self.policy, self.work));
        let mut activity: Vec<RunActivity> = activity.collect();
        self.work.keep(LEDGER, &self.ledger);
        if let Some(history) = self.history.take() {
            history.write(self.policy.history, self.work);
        }
        let mut reasons = self.ledger.runs.iter().map(|run| &run.reason);
        self.work.publish(&PublishedState {
            is_triggered: self.ledger.triggered.is_some() || reasons.any(|it| it.is_triggered),
            generation: self.work.row.generation,
            is_busy: !self.ledger.runs.is_empty() || self.ledger.asked.is_some(),
            hold,
            after: self
                .policy
                .after
                .iter()
                .map(|it| it.workload.clone())
                .collect(),
            last: self.ledger.last.clone(),
        });
        // Start gangs last, because one may use the turn's whole remaining budget.
        for (run, activity) in self.ledger.runs.iter().zip(&mut activity) {
            if run.is_together && activity.waiting > 0 && run.start_gang(self.work) {
                activity.waiting = 0;
            }
        }
        activity
    }

    /// Who suspended the workload: `git` or a user.
    pub(crate) fn suspended_by(&self) -> Option<&str> {
        let by_git = self.policy.suspend.then_some("git");
        by_git.or(self.ledger.suspended_by.as_deref())
    }
}

fn tasks_of<'t, 'a>(tasks: &'t [&'a Task], run: &Run) -> &'t [&'a Task] {
    let position = |slot: u32| tasks.partition_point(|task| task.slot < slot);
    let slots = run.slots();
    let own = tasks.get(position(slots.start)..position(slots.end));
    own.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_sdk::serde_json::{self, json};

    use super::*;
    use crate::outputs::{MAX_OUTPUT_BYTES, MAX_PARAMETER_BYTES};
    use crate::policy::MAX_HISTORY;

    #[test]
    fn the_largest_ledger_and_history_fit_the_write_budget() {
        let (large, sentence) = (u64::from(u32::MAX) << 10, "x".repeat(200));
        let values = |bytes: usize| json!({"A": "x".repeat(bytes)});
        let run = json!({"number": large, "generation": large, "templateId": large,
            "reason": {"by": sentence, "planned": large, "parameters": values(MAX_PARAMETER_BYTES)},
            "firstSlot": 0, "completions": 0, "width": 0, "began": large, "since": large,
            "settled": [], "succeeded": 0, "failed": 0, "required": [], "isSpoiled": false, "tries": {},
            "outputs": values(MAX_OUTPUT_BYTES)});
        let mut run: Run = serde_json::from_value(run).unwrap();
        run.inflate(MAX_PARALLEL / u32::try_from(MAX_RUNS).unwrap());
        let mut history = History::default();
        for _ in 0..MAX_HISTORY {
            history.add_run(&run, run.verdict.as_ref().unwrap(), 0, large);
        }
        let last = LastRun {
            count: large,
            run: large,
            template_id: u64::MAX,
            verdict: run.verdict.clone().unwrap(),
            outputs: run.outputs.clone(),
        };
        let id = u64::MAX;
        let written = json!({"generation": large, "templateId": id, "hash": id, "id": id});
        // Each field is named, so that a new one is not left out.
        let ledger = Ledger {
            begun: large,
            runs: serde_json::from_value(json!(vec![&run; MAX_RUNS])).unwrap(),
            last: Some(last.clone()),
            asked: Some(run.reason),
            triggered: Some(large),
            suspended_by: Some(sentence),
            call: large,
            written: serde_json::from_value(written).unwrap(),
            shown: Some(large),
        };
        // The last run is published as well.
        let all = (ledger, last, history);
        let bytes = serde_json::to_vec(&all).unwrap().len();
        assert!(u64::try_from(bytes).unwrap() < KEPT_BYTES, "{bytes}");
    }
}
