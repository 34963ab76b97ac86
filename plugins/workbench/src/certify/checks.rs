//! The certification checks. Each returns the reason for a failure.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::object::ObjectKey;
use kelson_model::quantity::{Bytes, Millis};
use kelson_plugin_host::TURN_FUEL;
use kelson_scheduler_api::{Problem, SchedulerHost as _};
use kelson_scheduling::round::plan_query;
use kelson_state::TaskRef;

use super::certificate::{CertifyOptions, Cost};
use super::isolation;
use super::sample::{Sample, apply_steps};
use super::upgrade::{self, Moment};
use crate::scenario::{Manifest, RunMode, Scenario, ScenarioRun, Step, Subject};

pub(super) const MINUTE: Millis = Millis(60_000);
/// Maximum number of turns in an idle hour.
const MAX_IDLE_TURNS: u64 = 3600;
/// Maximum number of attempts in ten minutes, per concurrent task of a workload.
const MAX_ATTEMPTS: usize = 200;
/// How many of a sample's agents are removed, one at a time.
const AGENTS_REMOVED: usize = 3;
/// How often all tasks exit in the leak check, and how many rows may remain per task.
const ENDINGS: usize = 12;
const ENDED_ROWS: usize = 8;
const LOW_OPERATIONS: u32 = 16;
const ROWS: usize = 5000;
/// Classes of memory, in MiB.
const MEMORY: [u64; 6] = [4, 16, 64, 128, 256, 512];

pub(super) type CheckResult = Result<(), String>;

/// Runs the checks on one component.
pub(super) struct Certifier<'a> {
    subject: &'a Subject,
    options: CertifyOptions<'a>,
    samples: Vec<Sample>,
    /// The cached result of the scale test, with its number of full turns.
    scale_test: OnceCell<Result<(Cost, u64), String>>,
}

impl<'a> Certifier<'a> {
    pub(super) fn new(subject: &'a Subject, options: CertifyOptions<'a>) -> Self {
        let samples = options.scenarios.iter();
        Self {
            subject,
            options,
            samples: samples
                .flat_map(|it| Sample::from_scenario(subject, it))
                .collect(),
            scale_test: OnceCell::new(),
        }
    }

    /// The sample of a kind that takes the least time.
    fn quickest(&self, kind: &str) -> Option<&Sample> {
        let samples = self.samples.iter().filter(|it| it.kinds.contains(kind));
        // A call reaches one workload and none of its copies.
        let calls = |it: &Sample| {
            it.scenario
                .steps
                .iter()
                .any(|it| matches!(it, Step::Call(_)))
        };
        samples.min_by_key(|sample| (calls(sample), sample.span))
    }

    fn check_modes(&self, modes: &[RunMode]) -> CheckResult {
        let mut scenarios = self.options.scenarios.iter();
        let failure = scenarios.find_map(|it| self.subject.compare(it, modes).failure);
        failure.map_or(Ok(()), Err)
    }

    fn for_each_sample(&self, check: impl Fn(&Sample) -> CheckResult) -> CheckResult {
        self.samples.iter().try_for_each(|sample| {
            let last = sample.scenario.steps.len().saturating_sub(1);
            let place = sample.scenario.location(&format!("/steps/{last}"));
            check(sample).map_err(|why| format!("after running up to {place}: {why}"))
        })
    }

    fn performed(&self, scenario: &'a Scenario) -> Result<ScenarioRun<'a>, String> {
        let mut run = ScenarioRun::new(self.subject, scenario, RunMode::Warm);
        run.perform().map(|()| run)
    }

    pub(super) fn scenarios(&self) -> CheckResult {
        for scenario in self.options.scenarios {
            let verdict = self.subject.compare(scenario, &[]);
            verdict
                .against_golden(scenario)
                .failure
                .map_or(Ok(()), Err)?;
        }
        let kinds = self.subject.description.kinds.iter();
        match kinds
            .map(|it| &it.kind)
            .find(|it| self.quickest(it).is_none())
        {
            Some(kind) => Err(format!(
                "no scenario has a running task of a {kind} after a step"
            )),
            None if self.samples.is_empty() => Err("no scenario runs a task".to_owned()),
            None => Ok(()),
        }
    }

    /// Each run starts with a new instance for turns. The validating instance is reused, as in a
    /// kernel, and could retain state.
    pub(super) fn deterministic(&self) -> CheckResult {
        self.options.scenarios.iter().try_for_each(|scenario| {
            let (first, second) = (self.performed(scenario)?, self.performed(scenario)?);
            let place = scenario.location("");
            let (before, after) = (first.observer.seen(), second.observer.seen());
            let mut answers = before.problems.iter().zip(&after.problems);
            if let Some((before, after)) = answers.find(|(before, after)| before != after) {
                let (before, after) = (describe_problems(before), describe_problems(after));
                return Err(format!(
                    "{place}: validating the same manifest again reports [{after}] instead of \
                     [{before}]"
                ));
            }
            ensure(first.cluster.hash() == second.cluster.hash(), || {
                format!("{place}: two runs end in different states")
            })
        })
    }

    pub(super) fn rests(&self) -> CheckResult {
        self.for_each_sample(|sample| {
            let mut run = sample.run(self.subject, |_| ())?;
            run.observer.seen().turns = 0;
            for minutes in 1..=60 {
                run.pass(MINUTE)?;
                let turns = run.observer.seen().turns;
                ensure(turns <= MAX_IDLE_TURNS, || {
                    format!("while idle, it takes {turns} turns in {minutes} minutes")
                })?;
            }
            Ok(())
        })
    }

    pub(super) fn restored(&self) -> CheckResult {
        let sometimes = (1..=self.options.seeds).map(RunMode::Sometimes);
        self.check_modes(
            &[RunMode::Restored]
                .into_iter()
                .chain(sometimes)
                .collect::<Vec<_>>(),
        )
    }

    pub(super) fn unknown_numbers(&self) -> CheckResult {
        self.check_modes(&[RunMode::Unknown])
    }

    pub(super) fn no_launch_too_many(&self) -> CheckResult {
        self.for_each_sample(|sample| {
            let peaks = |slow| -> Result<BTreeMap<ObjectKey, usize>, String> {
                let mut run = sample.run(self.subject, |run| run.slow = slow)?;
                run.pass(MINUTE)?;
                let count = run.observer.seen().unoffered;
                ensure(count == 0, || {
                    format!("{count} launches do not match an offer")
                })?;
                Ok(run.transcript.peaks)
            };
            let expected = peaks(Millis(0))?;
            peaks(Millis(5000))?
                .into_iter()
                .try_for_each(|(key, found)| {
                    let (name, expected) = (&key.name, expected.get(&key).copied().unwrap_or(0));
                    ensure(found <= expected, || {
                        format!(
                            "when tasks start slowly, {name} has {found} tasks at a time, expected \
                         {expected}"
                        )
                    })
                })
        })
    }

    pub(super) fn refusals(&self) -> CheckResult {
        self.refused_launches()?;
        self.options.scenarios.iter().try_for_each(|scenario| {
            let place = scenario.location("");
            self.refused_others(scenario)
                .map_err(|why| format!("{place}: {why}"))
        })
    }

    /// No step follows a refused kill: it might give a reason to let the task live.
    fn refused_others(&self, scenario: &Scenario) -> CheckResult {
        let mut run = ScenarioRun::new(self.subject, scenario, RunMode::Warm);
        run.observer.seen().other_refusals = [3; 3];
        for step in &scenario.steps {
            apply_steps(&mut run, [step.clone()].into_iter())?;
            let spared = run.observer.seen().spared.clone();
            if !spared.is_empty() {
                run.pass(minutes(5))?;
                let mut running = run.running();
                let left = running.find(|it| spared.contains(&it.id()) && it.stop().is_none());
                return left.map_or(Ok(()), |task| {
                    let (name, slot) = (&task.object().name, task.slot());
                    Err(format!(
                        "{name}.{slot} still runs, five minutes after its kill was refused"
                    ))
                });
            }
        }
        Ok(())
    }

    fn refused_launches(&self) -> CheckResult {
        self.for_each_sample(|sample| {
            let tasks = |refusals| -> Result<(usize, usize), String> {
                let mut run =
                    sample.run(self.subject, |it| it.observer.seen().refusals = refusals)?;
                run.pass(minutes(5))?;
                Ok((run.transcript.started.values().sum(), run.running().count()))
            };
            let ((started, running), (expected, expected_running)) = (tasks(3)?, tasks(0)?);
            ensure(started >= expected || running >= expected_running, || {
                format!(
                    "{running} tasks run, not {expected_running}, after three launches were refused"
                )
            })
        })
    }

    pub(super) fn backs_off(&self) -> CheckResult {
        self.for_each_sample(|sample| {
            let mut run = sample.run(self.subject, |_| ())?;
            run.transcript.started.clear();
            run.is_crashing = true;
            for _ in 0..10 {
                let passed = run.pass(MINUTE);
                for (key, peak) in &run.transcript.peaks {
                    let (name, tries) = (&key.name, run.transcript.started_of(key));
                    ensure(tries <= MAX_ATTEMPTS * peak, || {
                        format!(
                            "all tasks of {name} fail, and it starts {tries} tasks to keep \
                             {peak} running; back off between attempts"
                        )
                    })?;
                }
                passed?;
            }
            Ok(())
        })
    }

    pub(super) fn no_leaks(&self) -> CheckResult {
        self.no_leaked_keys()?;
        let mut codes = [0, 1].into_iter();
        codes.try_for_each(|code| self.for_each_sample(|it| self.no_leaked_tasks(it, code)))
    }

    /// The kernel bounds the ended tasks of a slot, and not how many slots there are.
    fn no_leaked_tasks(&self, sample: &Sample, code: i32) -> CheckResult {
        let mut run = sample.run(self.subject, |_| ())?;
        for _ in 0..ENDINGS {
            for task in run.running().map(TaskRef::id).collect::<Vec<_>>() {
                run.cluster.exit(task, code);
            }
            run.pass(MINUTE)?;
        }
        let request = plan_query(&run.cluster.state, &run.seat, run.cluster.now);
        let rows = request.into_iter().flat_map(|it| it.view.all_rows().tasks);
        let rows = rows.filter(|it| it.state.is_terminal() && !it.is_gone);
        // By workload: a large one would hide the leak of a small one.
        let mut left = BTreeMap::<ObjectKey, usize>::new();
        for task in rows.filter_map(|it| run.cluster.state.tasks.get(it.id)) {
            *left.entry(task.object().clone()).or_default() += 1;
        }
        left.into_iter().try_for_each(|(key, ended)| {
            let peak = run.transcript.peaks.get(&key).copied().unwrap_or(0).max(1);
            ensure(ended <= ENDED_ROWS * peak, || {
                let name = &key.name;
                format!(
                    "{ended} terminated tasks of {name} are never forgotten; it runs {peak} at a \
                     time"
                )
            })
        })
    }

    fn no_leaked_keys(&self) -> CheckResult {
        let emptied = |run: &mut ScenarioRun<'_>| -> Result<Vec<String>, String> {
            run.remove(run.workloads())?;
            run.pass(minutes(10))?;
            let seat = run.record();
            let wanted = seat.map_or(0, |seat| seat.demand.len());
            ensure(wanted == 0, || {
                "it still requests offers for deleted workloads".to_owned()
            })?;
            Ok(seat
                .iter()
                .flat_map(|seat| seat.pairs.keys().cloned())
                .collect())
        };
        self.for_each_sample(|sample| {
            let mut run = sample.run(self.subject, |_| ())?;
            let before = emptied(&mut run)?;
            let again = sample.scenario.steps.iter().filter_map(|step| match step {
                Step::Apply(manifest) => Some(Step::Apply(Manifest {
                    name: format!("{:.50}-again", manifest.name),
                    ..manifest.clone()
                })),
                other => matches!(other, Step::Wait(_)).then(|| other.clone()),
            });
            let same = sample.scenario.steps.iter().cloned();
            let same = same.filter(|step| !matches!(step, Step::Agents(_)));
            apply_steps(&mut run, same)?;
            emptied(&mut run)?;
            apply_steps(&mut run, again)?;
            let after = emptied(&mut run)?;
            let new = after.iter().find(|key| !before.contains(key));
            match new.filter(|_| after.len() > before.len()) {
                Some(key) => Err(format!(
                    "the key '{key}' of its state outlives its workload"
                )),
                None => Ok(()),
            }
        })
    }

    pub(super) fn drain(&self) -> CheckResult {
        self.check_agent_removal(Step::Drain, minutes(15))
    }

    pub(super) fn preemption(&self) -> CheckResult {
        self.check_agent_removal(Step::Preempt, minutes(5))
    }

    /// A scheduler that loses tasks with an agent must replace them or change the status.
    fn check_agent_removal(&self, step: fn(String) -> Step, span: Millis) -> CheckResult {
        self.for_each_sample(|sample| {
            let mut run = sample.run(self.subject, |_| ())?;
            let busy: BTreeSet<_> = run.running().map(TaskRef::agent).collect();
            for agent in busy.into_iter().take(AGENTS_REMOVED) {
                let agent = run.cluster.state.agents.get(&agent);
                let Some(agent) = agent.map(|it| Arc::clone(&it.description)) else {
                    continue;
                };
                run.attach_like(&agent)?;
                run.pass(MINUTE)?;
                // A rollout may have had more tasks than it keeps.
                let before = running(&run);
                let reported = run.transcript.statuses.clone();
                apply_steps(
                    &mut run,
                    [step(agent.name.clone()), Step::Wait(span)].into_iter(),
                )?;
                let after = running(&run);
                for (key, count) in before {
                    let left = after.get(&key).copied().unwrap_or(0);
                    let status = run.transcript.statuses.get(&key);
                    ensure(left >= count || status != reported.get(&key), || {
                        let (name, status) = (&key.name, status.map_or("", String::as_str));
                        format!(
                            "without {}, {name} has {left} of its {count} tasks, but still \
                             reports {status}",
                            agent.name
                        )
                    })?;
                }
            }
            Ok(())
        })
    }

    pub(super) fn low_limits(&self) -> CheckResult {
        self.for_each_sample(|sample| {
            let tasks = |sample: &Sample| -> Result<(usize, u32), String> {
                let mut run = sample.run(self.subject, |run| run.copies = 3)?;
                run.pass(minutes(5))?;
                let together = run.observer.seen().together;
                Ok((run.running().count(), together))
            };
            let (expected, together) = tasks(sample)?;
            let operations = LOW_OPERATIONS + together.saturating_sub(1);
            let mut low = sample.clone();
            low.scenario.limits.operations = operations;
            let (found, _) = tasks(&low)?;
            ensure(found >= expected, || {
                format!(
                    "with {operations} operations per turn, {found} tasks run, expected {expected}"
                )
            })
        })
    }

    /// Runs the scale test for each kind, and returns the highest cost.
    fn scale_test(&self) -> Result<(Cost, u64), String> {
        let tried = self.scale_test.get_or_init(|| {
            let kinds = self.subject.description.kinds.iter();
            let mut samples: Vec<_> = kinds.filter_map(|it| self.quickest(&it.kind)).collect();
            samples.dedup_by(|one, other| std::ptr::eq(*one, *other));
            let all: Result<Vec<_>, _> = samples
                .into_iter()
                .map(|it| self.measure_at_scale(it))
                .collect();
            let (costs, full): (Vec<Cost>, Vec<u64>) = all?.into_iter().unzip();
            let costliest = costs.into_iter().max_by_key(|cost| cost.fuel_per_task);
            Ok((
                costliest.ok_or("no scenario runs a task")?,
                full.iter().sum(),
            ))
        });
        tried.clone()
    }

    /// Runs a sample with enough copies to reach [`ROWS`].
    fn run_at_scale<'s>(&'s self, sample: &'s Sample) -> Result<ScenarioRun<'s>, String> {
        let mut copies = ROWS.div_ceil(sample.rows);
        loop {
            let times = u32::try_from(copies).unwrap_or(1);
            let run = sample.run(self.subject, |run| run.copies = times)?;
            let rows = run.running().count() + run.workloads().len();
            if rows >= ROWS || copies >= ROWS {
                return Ok(run);
            }
            // Where copies share something, such as a cap, each has fewer tasks than one alone.
            copies = (copies * (ROWS + ROWS / 20))
                .div_ceil(rows.max(1))
                .min(ROWS);
        }
    }

    fn measure_at_scale(&self, sample: &Sample) -> Result<(Cost, u64), String> {
        let mut run = self.run_at_scale(sample)?;
        let seen = run.observer.seen().clone();
        let (tasks, workloads) = (run.running().count(), run.workloads());
        // After a failover, a task failure makes the new instance process all rows.
        run.run_step(&Step::Failover)?;
        let first = run.running().next().map(TaskRef::id);
        first.into_iter().for_each(|it| run.cluster.exit(it, 1));
        run.pass(Millis(0))?;
        let state = &run.cluster.state;
        let is_unanswered = |key: &&ObjectKey| {
            let reported = state.objects.get(*key).map_or(0, |it| it.status.generation);
            reported == 0 && run.transcript.started_of(key) == 0
        };
        if let Some(key) = workloads.iter().find(is_unanswered) {
            return Err(format!("{} gets neither a task nor a status", key.name));
        }
        let memory = min_memory(&run).ok_or("no instance can be restored from these rows")?;
        let started = run.transcript.started.values().sum::<usize>().max(1);
        let fuel_per_task = seen.fuel / u64::try_from(started).unwrap_or(1);
        let cost = Cost {
            rows: tasks + workloads.len(),
            fuel_per_task,
            throughput: 10_u64.pow((TURN_FUEL / fuel_per_task.max(1)).max(1).ilog10()),
            memory,
        };
        let full = run.observer.seen().full;
        Ok((cost, full))
    }

    pub(super) fn many_rows(&self) -> CheckResult {
        self.scale_test().map(drop)
    }

    pub(super) fn entry_sizes(&self) -> CheckResult {
        let (_, full) = self.scale_test().map_err(|_| "many-rows must pass first")?;
        ensure(full == 0, || {
            format!("{full} turns exceed the maximum size of a log entry")
        })
    }

    pub(super) fn cost(&self) -> Option<Cost> {
        Some(self.scale_test.get()?.as_ref().ok()?.0)
    }

    pub(super) fn upgrade(&self) -> CheckResult {
        let previous = self.options.previous.unwrap_or(self.subject);
        let (old, new) = (&previous.description.name, &self.subject.description.name);
        ensure(old == new, || {
            format!("the previous component is {old}, not {new}")
        })?;
        ensure(previous.digest != self.subject.digest, || {
            "the previous component is identical to this one; copy it elsewhere before you build"
                .to_owned()
        })?;
        // A scenario may use features that the previous version lacks.
        let is_known = |sample: &Sample| {
            let run = sample.run(previous, |_| ());
            run.is_ok_and(|run| run.running().next().is_some())
        };
        ensure(self.samples.iter().any(is_known), || {
            "no scenario runs a task with the previous component".to_owned()
        })?;
        self.for_each_sample(|sample| {
            if !is_known(sample) {
                return Ok(());
            }
            upgrade::check(sample, previous, self.subject, Moment::AsPlayed)?;
            upgrade::check(sample, previous, self.subject, Moment::Finished)
        })?;
        self.options.scenarios.iter().try_for_each(|scenario| {
            let whole = Sample::whole(scenario);
            if whole.run(previous, |_| ()).is_err() {
                return Ok(());
            }
            upgrade::check(&whole, previous, self.subject, Moment::AsPlayed)
                .map_err(|why| format!("at the end of {}: {why}", scenario.location("")))
        })
    }

    pub(super) fn isolation(&self) -> CheckResult {
        self.for_each_sample(|sample| isolation::check(sample, self.subject))
    }
}

/// The smallest memory class in which an instance can be restored and run a turn.
pub(crate) fn min_memory(run: &ScenarioRun<'_>) -> Option<Bytes> {
    let mut request = plan_query(&run.cluster.state, &run.seat, run.cluster.now)?;
    MEMORY.into_iter().map(|it| Bytes(it << 20)).find(|memory| {
        request.limits.memory = *memory;
        run.subject.host.turn(&request).is_ok()
    })
}

/// The number of live tasks per workload.
fn running(run: &ScenarioRun<'_>) -> BTreeMap<ObjectKey, usize> {
    let mut counts = BTreeMap::new();
    for task in run.running() {
        *counts.entry(task.object().clone()).or_default() += 1;
    }
    counts
}

fn describe_problems(problems: &[Problem]) -> String {
    let words = |it: &Problem| format!("{}: {}", it.pointer, it.message);
    Vec::from_iter(problems.iter().map(words)).join("; ")
}

fn minutes(count: u64) -> Millis {
    Millis(count * MINUTE.0)
}

pub(super) fn ensure(holds: bool, why_not: impl FnOnce() -> String) -> CheckResult {
    holds.then_some(()).ok_or_else(why_not)
}
