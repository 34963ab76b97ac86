//! The check `isolation`: the kernel can hide one workload without harm to it or to the others.

use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_state::TaskRef;
use kelson_state::command::{Command, IsolateWorkload};
use kelson_state::record::WorkloadFailure;

use super::checks::{CheckResult, MINUTE, ensure};
use super::sample::Sample;
use crate::scenario::{ScenarioRun, Subject};

/// Compares a run in which one workload is isolated for a minute with one in which it is not.
pub(super) fn check(sample: &Sample, subject: &Subject) -> CheckResult {
    let expected = Effects::measure(sample, subject, false)?;
    let name = &expected.workload.name;
    let found = Effects::measure(sample, subject, true)
        .map_err(|why| format!("while {name} is isolated, {why}"))?;
    ensure(found.stopped <= expected.stopped, || {
        format!(
            "it stops {} tasks of {name} while its specification is hidden",
            found.stopped
        )
    })?;
    ensure(found.serves_others || !expected.serves_others, || {
        format!("while {name} is isolated, it ignores a failed task of another workload")
    })?;
    ensure(found.started <= expected.started, || {
        let (found, expected) = (found.started, expected.started);
        format!("once {name} is released, it has started {found} tasks, not {expected}")
    })
}

struct Effects {
    workload: ObjectKey,
    /// Its tasks that were stopped during the isolation.
    stopped: usize,
    /// Whether another workload got a task or a new status during the isolation.
    serves_others: bool,
    /// Its tasks that were started, up to a minute after the release.
    started: usize,
}

impl Effects {
    fn measure(sample: &Sample, subject: &Subject, isolates: bool) -> Result<Self, String> {
        let mut run = sample.run(subject, |run| run.copies = 2)?;
        let task = run
            .running()
            .find(|it| sample.kinds.contains(&it.object().kind));
        let task = task.ok_or("with two copies of each workload, no task runs")?;
        let (key, workload) = (task.object().clone(), task.workload());
        let own = |run: &ScenarioRun<'_>| -> Vec<TaskId> {
            let tasks = run.running().filter(|it| it.workload() == workload);
            tasks.map(TaskRef::id).collect()
        };
        let others = |run: &ScenarioRun<'_>| {
            let mut seen = (
                run.transcript.started.clone(),
                run.transcript.statuses.clone(),
            );
            seen.0.remove(&key);
            seen.1.remove(&key);
            seen
        };
        let set = |run: &mut ScenarioRun<'_>, failure| {
            let seat = run.seat.clone();
            run.cluster.apply(Command::IsolateWorkload(IsolateWorkload {
                seat,
                workload,
                failure,
            }));
        };
        let (own_before, others_before) = (own(&run), others(&run));
        let failure = run
            .cluster
            .state
            .object_of(workload)
            .map(|it| WorkloadFailure {
                generation: it.generation,
                component: subject.digest.clone(),
                error: "injected".to_owned(),
                is_retried: false,
            });
        run.isolated = isolates.then(|| key.clone());
        set(&mut run, failure.filter(|_| isolates));
        let other = run.running().filter(|it| it.workload() != workload).last();
        if let Some(task) = other.map(TaskRef::id) {
            run.cluster.exit(task, 1);
        }
        run.pass(MINUTE)?;
        let (left, serves_others) = (own(&run), others(&run) != others_before);
        run.isolated = None;
        set(&mut run, None);
        run.pass(MINUTE)?;
        Ok(Self {
            stopped: own_before.iter().filter(|it| !left.contains(it)).count(),
            serves_others,
            started: run.transcript.started_of(&key),
            workload: key,
        })
    }
}
