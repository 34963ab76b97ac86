//! Decides which restore tests are due, and keeps their status. It does no I/O.
//!
//! A test covers a *unit*: the series of one slot, or those of an object that have no slot.
//!
//! *Guarantees*: a test reserves nothing, never delays a backup, and ends when its capacity is
//! given to tasks. An interrupted test is repeated and is no failure. Nothing is deleted from a
//! repository while a test reads it. A scheduled test has a low priority, at which a busy node can
//! starve the copy, so its failure counts only if a second test at normal priority confirms it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::backup_schedule::MANUAL;
use kelson_model::backup_status::BackupStatus;
use kelson_model::backup_test::{BackupTestStatus, CompletedRestore, RestoreResult, RunningTest};
use kelson_model::feature::Feature;
use kelson_model::id::Index;
use kelson_model::object::ObjectKey;
use kelson_model::text;
use kelson_model::time::WallTime;
use kelson_restic::{Operation, TestVerdict};
use kelson_state::{BackupTarget, State};

use super::planner::{BackupPlanner, BackupWork, next_after};
use super::restored::Restores;
use super::test_placement::{Obstacle, TestPlan, Urgency, place};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// By default, a test follows the first backup after this delay, and then the previous test.
const FIRST_DELAY: u64 = 10 * MINUTE;
const INTERVAL: u64 = 7 * DAY;
/// A newer backup may be intact.
const AFTER_FAILURE: u64 = 6 * HOUR;
const AFTER_INTERRUPTION: u64 = 3 * HOUR;
/// How long a due test waits for its task to run, and for the capacity to start a copy.
const TASK_PATIENCE: u64 = HOUR;
const CAPACITY_PATIENCE: u64 = DAY;
const LATE_AFTER: u64 = CAPACITY_PATIENCE + HOUR;
const FIRST_RETRY: Duration = Duration::from_secs(2);
const MAX_RETRY: Duration = Duration::from_secs(15 * 60);
/// A request is answered after this many interruptions.
const MAX_ATTEMPTS: u32 = 4;
const MAX_RUNNING: usize = 4;

/// An object, and the slot of the series that are tested together.
type Unit = (ObjectKey, Option<u32>);

/// A test to run.
#[derive(Debug, Clone)]
pub struct TestJob {
    /// The owner of the data.
    pub object: ObjectKey,
    /// The slot of its series.
    pub slot: Option<u32>,
    /// What is restored and started, and where.
    pub plan: TestPlan,
    /// Whether it has the lowest CPU and I/O priority.
    pub is_low_priority: bool,
    /// The request that it answers, or 0.
    request: Index,
    /// The generation of the owner.
    generation: Option<u64>,
}

struct Retry {
    at: WallTime,
    backoff: Backoff,
    /// The request that was open at the last attempts, and their number.
    request: Index,
    attempts: u32,
}

/// What the leader knows of tests beyond their status.
#[derive(Default)]
pub(super) struct Tests {
    running: Vec<TestJob>,
    retries: BTreeMap<Unit, Retry>,
    /// The generation of the owner at a failure. A commit may fix the cause.
    failed: BTreeMap<Unit, Option<u64>>,
    /// The units that have failed at low priority.
    suspected: BTreeSet<Unit>,
}

impl Tests {
    /// Whether a test reads from the repository of a BackupStore or Cluster.
    pub(super) fn reads(&self, repository: &ObjectKey) -> bool {
        self.running.iter().any(|it| it.plan.reads(repository))
    }
}

/// Brings the test status of a series up to date with its settings and with real restores.
pub(super) fn refresh(
    state: &State,
    status: &mut BackupStatus,
    (target, restores): (&BackupTarget, &Restores<'_>),
    now: WallTime,
) {
    if !state.has(Feature::BackupTests) {
        return;
    }
    let test = &mut status.test;
    for (backup, ended) in target.volumes.iter().filter_map(|it| restores.get(&it.id)) {
        if test.last.as_ref().is_none_or(|it| it.time < *ended) {
            test.last = Some(CompletedRestore {
                backup: backup.chars().take(8).collect(),
                time: *ended,
                result: RestoreResult::Restored,
                note: None,
            });
        }
    }
    let schedule = target.spec.test.as_ref().map_or("", |it| &it.schedule);
    if test.schedule != schedule {
        (test.schedule, test.due, test.waiting) = (schedule.to_owned(), None, None);
        test.error = test.error.take().filter(|_| schedule != MANUAL);
    }
    if test.due.is_none() && status.last.is_some() {
        test.due = next_test(test, now);
    }
    let is_idle = test.late || test.running.is_none();
    test.late = is_idle && test.waiting.is_some() && overdue(test, now) > LATE_AFTER;
}

fn next_test(test: &BackupTestStatus, now: WallTime) -> Option<WallTime> {
    match test.schedule.as_str() {
        MANUAL => None,
        "" => {
            let weekly = test.last.as_ref().map(|it| later(it.time, INTERVAL));
            weekly.max(Some(later(now, FIRST_DELAY)))
        }
        schedule => next_after(schedule, now),
    }
}

fn later(time: WallTime, delay: u64) -> WallTime {
    WallTime(time.0.saturating_add(delay))
}

fn overdue(test: &BackupTestStatus, now: WallTime) -> u64 {
    test.due.map_or(0, |it| now.0.saturating_sub(it.0))
}

impl BackupPlanner {
    /// Returns the tests to start. It follows [`Self::plan`], so that maintenance goes first.
    pub fn plan_tests(&mut self, state: &State, now: WallTime) -> Vec<TestJob> {
        let records = &self.records;
        self.tests
            .retries
            .retain(|it, _| records.contains_key(&it.0));
        self.tests
            .failed
            .retain(|it, _| records.contains_key(&it.0));
        self.tests
            .suspected
            .retain(|it| records.contains_key(&it.0));
        let due = self.due_tests(state, now).into_iter();
        due.filter_map(|(since, unit, request)| self.start_test(state, now, since, unit, request))
            .collect()
    }

    /// The units to test, each with its due time and its open request. Requests come first.
    fn due_tests(&mut self, state: &State, now: WallTime) -> BTreeSet<(WallTime, Unit, Index)> {
        let mut due = BTreeSet::new();
        for (owner, record) in &mut self.records {
            let stored = state.backups.get(owner).map(|it| it.test_requested);
            let request = stored.unwrap_or_default();
            let generation = state.objects.get(owner).map(|it| it.generation);
            for (name, status) in record.series.clone() {
                let (unit, test) = ((owner.clone(), name.1), &status.test);
                let is_requested = request > test.served;
                if status.last.is_none() {
                    if let Some(status) = record.series.get_mut(&name).filter(|_| is_requested) {
                        status.test.served = request;
                    }
                    continue;
                }
                let is_amended = self
                    .tests
                    .failed
                    .get(&unit)
                    .is_some_and(|it| *it != generation);
                let scheduled = test.due.map(|it| if is_amended { it.min(now) } else { it });
                let retry = self.tests.retries.get(&unit);
                let is_backing_off =
                    retry.is_some_and(|it| now < it.at && (!is_requested || it.request == request));
                if is_backing_off {
                    continue;
                }
                if is_requested {
                    due.insert((WallTime(0), unit, request));
                } else if let Some(since) = scheduled.filter(|it| *it <= now) {
                    due.insert((since, unit, Index(0)));
                }
            }
        }
        due
    }

    fn start_test(
        &mut self,
        state: &State,
        now: WallTime,
        since: WallTime,
        unit: Unit,
        request: Index,
    ) -> Option<TestJob> {
        let running = &self.tests.running;
        let is_neighbour = |it: &TestJob| it.object.namespace == unit.0.namespace;
        if running.len() >= MAX_RUNNING || running.iter().any(is_neighbour) {
            return None;
        }
        let waited = now.0.saturating_sub(since.0);
        let is_requested = request > Index(0);
        let urgency = Urgency {
            awaits_task: !is_requested && waited < TASK_PATIENCE,
            awaits_capacity: !is_requested && waited < CAPACITY_PATIENCE,
        };
        let busy = Vec::from_iter(running.iter().filter_map(|it| it.plan.agent));
        let plan = match place(state, &self.records, (&unit.0, unit.1), urgency, &busy) {
            Ok(plan) => plan,
            Err(Obstacle::Busy) => return None,
            Err(Obstacle::Unmet(why)) => {
                self.postpone(&unit, (request, true), &why, now);
                return None;
            }
        };
        let deletes = |work: &BackupWork| {
            matches!(
                work,
                BackupWork::Maintain(Operation::Expire(..) | Operation::Scrub(_))
            )
        };
        if self
            .running
            .iter()
            .any(|it| plan.reads(&it.repository) && deletes(&it.work))
        {
            return None;
        }
        let running = RunningTest {
            agent: plan.agent,
            task: plan.copy.as_ref().ok().map(|it| it.task),
        };
        self.update_unit(&unit, |it| it.test.running = Some(running));
        let job = TestJob {
            is_low_priority: !is_requested
                && plan.agent.is_some()
                && !self.tests.suspected.contains(&unit),
            generation: state.objects.get(&unit.0).map(|it| it.generation),
            object: unit.0,
            slot: unit.1,
            plan,
            request,
        };
        self.tests.running.push(job.clone());
        Some(job)
    }

    /// Why a running test must end, if it must.
    pub fn preempts_test(&self, state: &State, job: &TestJob) -> Option<String> {
        let series = self.records.get(&job.object).map(|it| it.series.values());
        let mut series = series.into_iter().flatten();
        match series.any(|it| it.slot == job.slot && it.test.running.is_some()) {
            true => job.plan.objection(state, &job.object),
            false => Some("its backup settings have changed".to_owned()),
        }
    }

    /// Takes the verdict of a test, or the reason why it was interrupted.
    pub fn finish_test(
        &mut self,
        job: &TestJob,
        outcome: Result<TestVerdict, String>,
        now: WallTime,
    ) {
        let unit = (job.object.clone(), job.slot);
        self.tests.running.retain(|it| it.object != job.object);
        self.update_unit(&unit, |it| it.test.running = None);
        let verdict = match outcome {
            Ok(verdict) => verdict,
            Err(why) => return self.interrupt(job, &unit, &why, now),
        };
        if job.is_low_priority && job.plan.copy.is_ok() && matches!(verdict, TestVerdict::Failed(_))
        {
            self.tests.suspected.insert(unit);
            return;
        }
        self.tests.suspected.remove(&unit);
        let result = match verdict {
            TestVerdict::Passed(note) => Ok((RestoreResult::Passed, note)),
            TestVerdict::FilesOnly(note) => Ok((RestoreResult::FilesOnly, Some(note))),
            TestVerdict::Failed(error) => Err(text::message(&error)),
        };
        self.tests.retries.remove(&unit);
        match result {
            Ok(_) => self.tests.failed.remove(&unit),
            Err(_) => self.tests.failed.insert(unit.clone(), job.generation),
        };
        self.update_unit(&unit, |status| {
            let Some(part) = job.plan.parts.iter().find(|it| it.is_of(status)) else {
                return;
            };
            let test = &mut status.test;
            (test.waiting, test.late) = (None, false);
            test.served = test.served.max(job.request);
            test.error = result.clone().err();
            if let Ok((result, note)) = &result {
                test.last = Some(CompletedRestore {
                    backup: part.backup.id.clone(),
                    time: now,
                    result: *result,
                    note: note.as_deref().map(text::message),
                });
                if *result == RestoreResult::Passed {
                    test.passed_generation = job.plan.checked_generation;
                }
            }
            test.due = match (&test.error, test.schedule.is_empty()) {
                (None, _) => next_test(test, now),
                (Some(_), true) => Some(later(now, AFTER_FAILURE)),
                (Some(_), false) => {
                    next_test(test, now).map(|it| it.min(later(now, AFTER_FAILURE)))
                }
            };
        });
    }

    /// Postpones a test that has started. Another attempt downloads everything again, so only a
    /// request is repeated soon.
    fn interrupt(&mut self, job: &TestJob, unit: &Unit, why: &str, now: WallTime) {
        self.postpone(unit, (job.request, false), why, now);
        let series = self.records.get(&unit.0).map(|it| it.series.values());
        let own = series.into_iter().flatten().filter(|it| it.slot == unit.1);
        let scheduled = own.filter_map(|it| next_after(&it.test.schedule, now));
        let at = scheduled.fold(later(now, AFTER_INTERRUPTION), WallTime::min);
        if let Some(retry) = self
            .tests
            .retries
            .get_mut(unit)
            .filter(|_| job.request == Index(0))
        {
            retry.at = retry.at.max(at);
        }
    }

    /// Records why a test has not run. `is_final`: a request is answered without another attempt.
    fn postpone(
        &mut self,
        unit: &Unit,
        (request, is_final): (Index, bool),
        why: &str,
        now: WallTime,
    ) {
        let fresh = || Retry {
            at: now,
            backoff: Backoff::new(FIRST_RETRY, MAX_RETRY),
            request,
            attempts: 0,
        };
        let known = self.tests.retries.remove(unit);
        let mut retry = known
            .filter(|it| it.request == request)
            .unwrap_or_else(fresh);
        retry.attempts = retry.attempts.saturating_add(1);
        retry.at = later(now, retry.backoff.next_delay().as_secs() * 1000);
        let is_answered = is_final || retry.attempts >= MAX_ATTEMPTS;
        self.tests.retries.insert(unit.clone(), retry);
        self.update_unit(unit, |status| {
            status.test.waiting = Some(text::message(why));
            if is_answered {
                status.test.served = status.test.served.max(request);
            }
        });
    }

    /// Changes the series of a unit that have a backup.
    fn update_unit(&mut self, (owner, slot): &Unit, change: impl Fn(&mut BackupStatus)) {
        let Some(record) = self.records.get_mut(owner) else {
            return;
        };
        let own = record
            .series
            .iter()
            .filter(|it| it.0.1 == *slot && it.1.last.is_some());
        for name in Vec::from_iter(own.map(|it| it.0.clone())) {
            record.series.get_mut(&name).map(&change);
        }
    }
}
