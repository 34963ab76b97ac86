//! The CronJob kind, which starts a run on a schedule or after each run of its dependencies.
//!
//! *Guarantees*: each scheduled time gets at most one run. All times up to the *cursor* have been
//! handled. The cursor never moves back, even if the clock does, and advances in the operation
//! group that starts the run.

use std::collections::BTreeMap;

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Call, Field, Message, Problem, Reads, Span, Spec, Turn, Work, Workload, field};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::commands::{self, WorkloadKind};
use crate::dependencies::{Hold, find_cycle, take_outputs};
use crate::ledger::{KEPT_BYTES, ReconcilePass};
use crate::outputs::{self, Values};
use crate::policy::Policy;
use crate::run::{Outcome, Reason};
use crate::schedule::{Schedule, Zone};
use crate::status::{self, NextRun};

/// The storage key of [`Progress`]. The kernel carries its `cursor` and `schedule` to another
/// cluster when the Environment moves.
const PROGRESS: &str = "progress";
/// The storage key that the kernel sets while a move waits for the runs in progress.
pub(crate) const PAUSED: &str = "kelson.paused";
/// How far the clock may be behind the cursor before that is reported, in ms.
const CLOCK_SKEW_TOLERANCE: u64 = 60_000;
/// The cost, in rows, of finding the next scheduled time and the latest of many. Every three days
/// searched cost one more row.
const ROWS_OF_NEXT: usize = 60;
const ROWS_OF_NEWEST: usize = 2000;

/// Runs tasks to completion on a schedule, or whenever all dependencies in `after` have run.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CronJob {
    /// A cron expression with optional leading seconds (`30 2 * * *`); @hourly, @daily, @weekly,
    /// @monthly or @yearly; or an ISO 8601 repeating interval (R/2026-01-01T03:00:00/P1D).
    #[schemars(with = "Option<String>", length(max = 256))]
    schedule: Option<Schedule>,
    /// The schedule's time zone, such as Europe/Berlin.
    #[serde(default)]
    #[schemars(with = "String", length(max = 64), extend("default" = "UTC"))]
    time_zone: Zone,
    /// How to handle a run that is due while another is active: skip it (forbid), wait (queue),
    /// stop the active run first (replace), or run both (allow).
    #[serde(default)]
    concurrency: Concurrency,
    /// How late a run may start after a kernel outage or queueing.
    #[serde(default = "an_hour")]
    starting_deadline: Span,
    /// Whether to start only the latest missed run, or all of them in order.
    #[serde(default)]
    missed: Missed,
    /// An arbitrary string. Changing it to a non-empty value starts an extra run.
    #[serde(default)]
    #[schemars(length(max = 256))]
    trigger: String,
    #[serde(flatten)]
    policy: Policy,
}

fn an_hour() -> Span {
    Span(3_600_000)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Concurrency {
    #[default]
    Forbid,
    Queue,
    Replace,
    Allow,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
enum Missed {
    #[default]
    Latest,
    All,
}

/// Which triggers have been handled.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Progress {
    /// The wall time up to which all scheduled times have been handled.
    cursor: u64,
    /// The active schedule and zone, if any. A new one takes effect when it is first seen.
    schedule: Option<String>,
    /// Per dependency, its ID and the number of its runs that have been handled.
    seen: BTreeMap<String, (u64, u64)>,
    /// Per dependency, its ID and its number of finished runs at the last pass. A move between
    /// clusters waits until these are current, because a later run may make this one due.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    observed: Vec<(u64, u64)>,
    /// The last seen `trigger`, or `None` before the first pass.
    trigger: Option<String>,
}

/// What to do with a due run.
enum StartDecision {
    Start,
    Wait,
    Skip,
}

impl Spec for CronJob {
    const KEPT_BYTES: u64 = KEPT_BYTES;

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        let mut progress: Progress = work.kept(PROGRESS)?.unwrap_or_default();
        let mut pass = ReconcilePass::open(work, &self.policy)?;
        let ended = pass.ledger.last.as_ref().map(|last| last.count);
        pass.close_runs();
        self.drop_expired(&mut pass);
        if pass.ledger.asked.is_some()
            && matches!(self.apply_concurrency(&mut pass), StartDecision::Start)
            && let Some(reason) = pass.ledger.asked.take()
        {
            pass.begin(reason);
        }
        self.reconcile_trigger(&mut progress, &mut pass);
        let next = match &self.schedule {
            Some(schedule) => self.reconcile_schedule(schedule, &mut progress, &mut pass),
            None => self.reconcile_dependencies(&mut progress, &mut pass),
        };
        pass.work.keep(PROGRESS, &progress);
        // Emit an event, because the rollout stays complete and the kernel would report nothing.
        let last = pass.ledger.last.as_ref();
        let last =
            last.filter(|it| Some(it.count) != ended && it.verdict.outcome == Outcome::Failed);
        if let Some(last) = last {
            let note = format!("run {} has failed: {}", last.run, last.verdict.message);
            pass.work.turn.note(pass.work.row.id, note);
        }
        let hold = match &next {
            NextRun::Held(hold) => Some(hold.clone()),
            NextRun::At(_)
            | NextRun::Due
            | NextRun::Never
            | NextRun::Behind(_)
            | NextRun::Paused => None,
        };
        let activity = pass.finish(hold);
        let status = status::cron_job_status(&pass, next, &activity);
        pass.work.say(status);
        Ok(())
    }

    fn problems(&self, whole: &Value) -> Vec<Problem> {
        let mut problems = self.policy.problems(whole);
        let mut report = |at: Field, message: &str| problems.push(Problem::new(at, message));
        match (&self.schedule, self.policy.after.is_empty()) {
            (None, true) => report(
                field!(),
                "has no trigger: add `schedule: \"30 2 * * *\"`, or `after`",
            ),
            (Some(_), false) => report(
                field!(after),
                "`schedule` and `after` are mutually exclusive: remove one",
            ),
            (Some(schedule), true) if !schedule.is_ever_due(&self.time_zone) => {
                report(field!(schedule), "never matches a calendar date");
            }
            (Some(_), true) | (None, false) => {}
        }
        if self.starting_deadline < Span(1000) {
            report(
                field!(startingDeadline),
                "must be at least 1s: a run never starts exactly on time",
            );
        }
        let ends_others = matches!(self.concurrency, Concurrency::Forbid | Concurrency::Replace);
        if self.missed == Missed::All && ends_others {
            report(
                field!(missed),
                "all requires `concurrency: queue` or allow, because the runs would overlap",
            );
        }
        problems
    }

    fn variables(&self) -> Vec<&str> {
        let mut variables = self.policy.variables();
        variables.push("KELSON_PLANNED");
        variables
    }

    fn hear(workload: u64, turn: &mut Turn<'_>, messages: &[Message]) {
        outputs::record(workload, turn, messages);
    }

    fn call(&self, row: &Workload, turn: &mut Turn<'_>, call: &Call) -> Result<Value, String> {
        let beside = WorkloadKind::CronJob(self.concurrency);
        commands::call(&self.policy, beside, row, turn, call)
    }

    fn query(&self, row: &Workload, read: Reads<'_>, verb: &str) -> Result<Value, String> {
        commands::query(row, read, verb)
    }
}

impl CronJob {
    /// Drops a run that dependencies queued, if the CronJob is suspended or the starting deadline
    /// has passed.
    fn drop_expired(&self, pass: &mut ReconcilePass<'_, '_, '_>) {
        let queued = pass.ledger.asked.as_ref().filter(|it| it.may_lapse);
        let Some(planned) = queued.and_then(|it| it.planned) else {
            return;
        };
        let why = if pass.suspended_by().is_some() {
            "it was suspended".to_owned()
        } else if pass.work.turn.wall().saturating_sub(planned) > self.starting_deadline.0 {
            format!("more than {} late", self.starting_deadline)
        } else {
            return;
        };
        pass.ledger.asked = None;
        pass.history()
            .add_gap("missed", "after", [planned; 2], &why);
    }

    /// Records a changed `trigger`, and starts its run once no other request is queued.
    fn reconcile_trigger(&self, progress: &mut Progress, pass: &mut ReconcilePass<'_, '_, '_>) {
        let before = progress.trigger.replace(self.trigger.clone());
        if before.is_some_and(|it| it != self.trigger) && !self.trigger.is_empty() {
            let wall = pass.work.turn.wall();
            if pass.ledger.triggered.is_some() {
                let why = "the previous trigger's run had not started";
                pass.history().add_gap("skipped", "git", [wall; 2], why);
            }
            pass.ledger.triggered.get_or_insert(wall);
        }
        if pass.ledger.triggered.is_some()
            && pass.ledger.asked.is_none()
            && pass.suspended_by().is_none()
            && matches!(self.apply_concurrency(pass), StartDecision::Start)
        {
            let planned = pass.ledger.triggered.take();
            pass.begin(Reason {
                by: "git".to_owned(),
                planned,
                is_triggered: true,
                ..Reason::default()
            });
        }
    }

    /// Applies the concurrency policy to a due run, stopping any runs that it replaces.
    fn apply_concurrency(&self, pass: &mut ReconcilePass<'_, '_, '_>) -> StartDecision {
        if self.concurrency == Concurrency::Replace && pass.may_replace() {
            for run in &mut pass.ledger.runs {
                run.end(Outcome::Replaced, "the next run was due");
            }
            pass.close_runs();
        }
        match self.concurrency {
            _ if pass.ledger.runs.is_empty() => StartDecision::Start,
            Concurrency::Allow if pass.can_start_run() => StartDecision::Start,
            Concurrency::Allow | Concurrency::Queue | Concurrency::Replace => StartDecision::Wait,
            Concurrency::Forbid => StartDecision::Skip,
        }
    }

    /// Starts or skips a due run. Returns false if it must wait.
    fn fire(&self, by: &str, planned: u64, pass: &mut ReconcilePass<'_, '_, '_>) -> bool {
        match self.apply_concurrency(pass) {
            StartDecision::Wait => return false,
            StartDecision::Start => pass.begin(Reason {
                by: by.to_owned(),
                planned: Some(planned),
                ..Reason::default()
            }),
            StartDecision::Skip => {
                let why = format!("run {} was still in progress", pass.ledger.begun);
                pass.history().add_gap("skipped", by, [planned; 2], &why);
            }
        }
        true
    }

    fn reconcile_schedule(
        &self,
        schedule: &Schedule,
        progress: &mut Progress,
        pass: &mut ReconcilePass<'_, '_, '_>,
    ) -> NextRun {
        let (wall, zone) = (pass.work.turn.wall(), &self.time_zone);
        progress.seen.clear();
        progress.observed.clear();
        if pass.suspended_by().is_some() {
            progress.schedule = None;
            return NextRun::Held(Hold::Suspended);
        }
        let active = Some(format!("{} {}", schedule.text, zone.name()));
        if progress.schedule != active {
            progress.schedule = active;
            progress.cursor = progress.cursor.max(wall);
        }
        // The cursor stays, so the cluster that continues the schedule starts the due runs.
        if matches!(pass.work.kept::<bool>(PAUSED), Ok(Some(true))) {
            return NextRun::Paused;
        }
        let too_late = wall.saturating_sub(self.starting_deadline.0.saturating_add(1));
        loop {
            pass.work.spend(ROWS_OF_NEXT);
            let Some(first) = schedule.after(progress.cursor, zone) else {
                return NextRun::Never;
            };
            let days = first.saturating_sub(progress.cursor) / 86_400_000;
            pass.work
                .spend(usize::try_from(days / 3).unwrap_or(usize::MAX));
            if first > wall {
                pass.work.wake_at_wall(first);
                if progress.cursor > wall.saturating_add(CLOCK_SKEW_TOLERANCE) {
                    pass.work
                        .wake_at_wall(progress.cursor - CLOCK_SKEW_TOLERANCE);
                    return NextRun::Behind(zone.show(progress.cursor));
                }
                return NextRun::At(zone.show(first));
            }
            // Records all scheduled times up to `until` as missed.
            let mut miss = |until: u64, why: &str| {
                pass.work.spend(ROWS_OF_NEWEST);
                let gap = [first, schedule.newest(first, until, zone)];
                pass.history().add_gap("missed", "schedule", gap, why);
                progress.cursor = until;
            };
            if first <= too_late {
                miss(
                    too_late,
                    &format!("more than {} late", self.starting_deadline),
                );
                continue;
            }
            let planned = match self.missed {
                Missed::All => first,
                Missed::Latest => schedule.newest(first, wall, zone),
            };
            if planned != first {
                miss(planned - 1, "a later run was also due");
            }
            if !self.fire("schedule", planned, pass) {
                return NextRun::Due;
            }
            progress.cursor = planned;
        }
    }

    fn reconcile_dependencies(
        &self,
        progress: &mut Progress,
        pass: &mut ReconcilePass<'_, '_, '_>,
    ) -> NextRun {
        progress.schedule = None;
        let before = std::mem::take(&mut progress.seen);
        let (mut newest, mut hold) = (BTreeMap::new(), find_cycle(&self.policy, pass.work));
        for parent in &self.policy.after {
            let name = &parent.workload;
            let runs = parent.runs(pass.work);
            let (id, count, fits) = runs.unwrap_or_default();
            let seen = match before.get(name) {
                // Runs that finished before the dependency was added trigger nothing.
                None => count,
                Some((same, seen)) if *same == id => *seen,
                Some(_) => 0,
            };
            progress.seen.insert(name.clone(), (id, seen));
            // A count can decrease if it was read in a turn whose group was then refused.
            newest.insert(name.clone(), (id, count.max(seen)));
            if runs.is_none() {
                hold = hold.max(Some(Hold::Misses(name.clone())));
            } else if !fits || count <= seen {
                hold = hold.max(Some(Hold::Waits(name.clone())));
            }
        }
        progress.observed = newest.values().copied().collect();
        if pass.suspended_by().is_some() {
            progress.seen = newest;
            return NextRun::Held(Hold::Suspended);
        }
        if let Some(hold) = hold {
            return NextRun::Held(hold);
        }
        let planned = pass.work.turn.wall();
        if !self.fire("after", planned, pass) {
            if pass.ledger.asked.is_some() {
                return NextRun::Due;
            }
            // Capture the outputs now, so that later runs do not change them. An error is reported
            // when the run starts.
            let mut parameters = Values::new();
            if take_outputs(&mut parameters, &self.policy, pass.work).is_err() {
                parameters.clear();
            }
            let by = "after".to_owned();
            pass.ledger.asked = Some(Reason {
                by,
                planned: Some(planned),
                parameters,
                may_lapse: true,
                is_triggered: false,
            });
        }
        progress.seen = newest;
        let last = progress.seen.keys().last().cloned();
        last.map_or(NextRun::Never, |name| NextRun::Held(Hold::Waits(name)))
    }
}
