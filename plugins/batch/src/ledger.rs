//! What is kept of a Job or CronJob, and the steps that both take with it: count what has ended,
//! close runs that are over, begin one, act.

use kelson_sdk::{KillReason, Task, Work};
use serde::{Deserialize, Serialize};

use crate::after::{Hold, Last, Standing};
use crate::history::{HISTORY, History};
use crate::outputs;
use crate::policy::{MOST_PARALLEL, Policy};
use crate::run::{Doing, Outcome, Reason, Run, cause_of_row};
use crate::secrets::Written;

/// Under which name it is kept.
pub(crate) const LEDGER: &str = "ledger";
/// Most runs of one workload at a time.
pub(crate) const MOST_RUNS: usize = 10;
/// Most bytes that one look at a workload writes.
pub(crate) const KEPT_BYTES: u64 = 184 << 10;

/// What has happened to a workload. It is the truth: tasks are forgotten once they stand here.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Ledger {
    /// How many runs have begun.
    pub(crate) begun: u64,
    /// Those that have not ended, the oldest first.
    pub(crate) runs: Vec<Run>,
    /// The last that has, unless another has replaced it.
    pub(crate) last: Option<Last>,
    /// A run that waits to begin: somebody has asked for it, or others have had theirs.
    pub(crate) asked: Option<Reason>,
    /// Since when the run of a CronJob's `trigger` waits, in ms since 1970.
    pub(crate) triggered: Option<u64>,
    pub(crate) suspended_by: Option<String>,
    /// The last call that was carried out.
    pub(crate) call: u64,
    written: Option<Written>,
    /// The last task that has failed. It is counted, and stays for people to look at until another
    /// of its slot has ended.
    shown: Option<u64>,
}

/// One look at a workload.
pub(crate) struct Look<'w, 'a, 'b> {
    pub(crate) work: &'w mut Work<'a, 'b>,
    pub(crate) policy: &'w Policy,
    pub(crate) ledger: Ledger,
    /// The tasks that are not counted yet, by slot.
    tasks: Vec<&'a Task>,
    history: Option<History>,
    /// Whether a run is kept because its successor cannot be placed.
    pub(crate) is_unplaceable: bool,
}

impl<'w, 'a, 'b> Look<'w, 'a, 'b> {
    /// Reads the ledger and counts the tasks that have ended, as far as the turn has room.
    ///
    /// # Errors
    /// The ledger cannot be read; nothing was done.
    pub(crate) fn open(work: &'w mut Work<'a, 'b>, policy: &'w Policy) -> Result<Self, String> {
        let mut ledger: Ledger = work.kept(LEDGER)?.unwrap_or_default();
        work.spend(20);
        let known = if ledger.begun > 0 {
            work.row.template_id
        } else {
            0
        };
        // To all that follows, a rotated secret makes no other template.
        work.row.template_id = ledger
            .written
            .get_or_insert(Written::of(known))
            .follow(work);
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
            let has_failed =
                cause_of_row(task).is_some() || run.as_ref().is_some_and(|run| run.blames(task));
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
            // Or it would be taken for the last word of its slot, once this one is dropped.
            let shown = ledger.shown.and_then(|id| work.cluster.task(id));
            if shown.is_some_and(|it| !has_failed && it.slot == task.slot && work.forget(it.id)) {
                ledger.shown = None;
            }
            let said = outputs::take(work, task.id);
            if let Some(run) = run {
                run.count(task, said, policy, work);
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

    /// One that cannot be read begins anew.
    pub(crate) fn history(&mut self) -> &mut History {
        let work = &mut *self.work;
        self.history
            .get_or_insert_with(|| work.kept(HISTORY).ok().flatten().unwrap_or_default())
    }

    /// Judges the runs, and closes those that have a verdict and no task any more.
    pub(crate) fn close_runs(&mut self) {
        for mut run in std::mem::take(&mut self.ledger.runs) {
            run.judge(self.policy, self.work);
            let is_empty = self.tasks_of(&run).is_empty();
            let Some(verdict) = run.verdict.take_if(|_| is_empty) else {
                self.ledger.runs.push(run);
                continue;
            };
            let (now, wall) = (self.work.turn.now, self.work.turn.wall());
            self.history().add_run(&run, &verdict, now, wall);
            if verdict.outcome != Outcome::Replaced {
                let count = self.ledger.last.as_ref().map_or(0, |last| last.count) + 1;
                self.ledger.last = Some(Last {
                    count,
                    run: run.number,
                    template_id: run.template_id,
                    verdict,
                    outputs: run.outputs,
                });
            }
        }
    }

    /// Whether another run may begin beside those that there are.
    pub(crate) fn has_room(&self) -> bool {
        let runs = &self.ledger.runs;
        let width: u32 = runs.iter().map(|run| run.width).sum();
        runs.len() < MOST_RUNS && width + self.policy.width() <= MOST_PARALLEL
    }

    /// Begins a run, in the lowest slots that no other has.
    pub(crate) fn begin(&mut self, mut reason: Reason) {
        let mut others: Vec<_> = self.ledger.runs.iter().map(Run::slots).collect();
        others.sort_by_key(|slots| slots.start);
        let mut first = 0;
        for slots in others {
            if slots.start < first + self.policy.completions {
                first = slots.end;
            }
        }
        let fault = crate::after::take_outputs(&mut reason.parameters, self.policy, self.work);
        self.ledger.begun += 1;
        let mut run = Run::new(self.ledger.begun, reason, first, self.policy, self.work);
        if let Err(fault) = fault {
            run.reason.parameters.clear();
            run.end(Outcome::Failed, &fault);
        }
        self.ledger.runs.push(run);
        self.close_runs();
    }

    /// Ends and starts tasks, and writes everything down. `hold`: why a run that is due has not
    /// begun. Returns what each run is doing.
    pub(crate) fn finish(&mut self, hold: Option<Hold>) -> Vec<Doing> {
        let runs = self.ledger.runs.iter_mut();
        let doing = runs.map(|run| run.act(tasks_of(&self.tasks, run), self.policy, self.work));
        let mut doing: Vec<Doing> = doing.collect();
        self.work.keep(LEDGER, &self.ledger);
        if let Some(history) = self.history.take() {
            history.write(self.policy.history, self.work);
        }
        let mut reasons = self.ledger.runs.iter().map(|run| &run.reason);
        self.work.publish(&Standing {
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
        // Last: a gang may take all that is left of the turn.
        for (run, doing) in self.ledger.runs.iter().zip(&mut doing) {
            if run.is_together && doing.waiting > 0 && run.start_gang(self.work) {
                doing.waiting = 0;
            }
        }
        doing
    }

    /// Who holds it: `git`, or a person.
    pub(crate) fn suspended_by(&self) -> Option<&str> {
        let by_git = self.policy.suspend.then_some("git");
        by_git.or(self.ledger.suspended_by.as_deref())
    }
}

fn tasks_of<'t, 'a>(tasks: &'t [&'a Task], run: &Run) -> &'t [&'a Task] {
    let place = |slot: u32| tasks.partition_point(|task| task.slot < slot);
    let slots = run.slots();
    let own = tasks.get(place(slots.start)..place(slots.end));
    own.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_sdk::serde_json::{self, json};

    use super::*;
    use crate::outputs::{MOST_OUTPUTS, MOST_PARAMETER_BYTES};
    use crate::policy::MOST_HISTORY;

    #[test]
    fn the_largest_ledger_and_history_fit_what_a_look_may_keep() {
        let (large, sentence) = (u64::from(u32::MAX) << 10, "x".repeat(200));
        let values = |bytes: usize| json!({"A": "x".repeat(bytes)});
        let run = json!({"number": large, "generation": large, "templateId": large,
            "reason": {"by": sentence, "planned": large, "parameters": values(MOST_PARAMETER_BYTES)},
            "firstSlot": 0, "completions": 0, "width": 0, "began": large, "since": large,
            "settled": [], "succeeded": 0, "failed": 0, "required": [], "isSpoiled": false, "tries": {},
            "outputs": values(MOST_OUTPUTS)});
        let mut run: Run = serde_json::from_value(run).unwrap();
        run.swell(MOST_PARALLEL / u32::try_from(MOST_RUNS).unwrap());
        let mut history = History::default();
        for _ in 0..MOST_HISTORY {
            history.add_run(&run, run.verdict.as_ref().unwrap(), 0, large);
        }
        let last = Last {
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
            runs: serde_json::from_value(json!(vec![&run; MOST_RUNS])).unwrap(),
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
