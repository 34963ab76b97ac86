//! The check `isolation`: the kernel can hide one workload without harm to it or to the others.

use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_state::TaskRef;
use kelson_state::command::{Command, IsolateWorkload};
use kelson_state::record::WorkloadFailure;

use super::checks::{Finding, MINUTE, ensure};
use super::sample::Sample;
use crate::scenario::{Play, Subject};

/// Compares a play in which one workload is isolated for a minute with one in which it is not.
pub(super) fn check(sample: &Sample, subject: &Subject) -> Finding {
    let meant = Effects::of(sample, subject, false)?;
    let name = &meant.workload.name;
    let found = Effects::of(sample, subject, true)
        .map_err(|why| format!("while {name} is isolated, {why}"))?;
    ensure(found.stopped <= meant.stopped, || {
        format!(
            "it stops {} tasks of {name} while its specification is hidden",
            found.stopped
        )
    })?;
    ensure(found.serves_others || !meant.serves_others, || {
        format!("while {name} is isolated, it ignores a failed task of another workload")
    })?;
    ensure(found.started <= meant.started, || {
        let (found, meant) = (found.started, meant.started);
        format!("once {name} is released, it has started {found} tasks, not {meant}")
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
    fn of(sample: &Sample, subject: &Subject, isolates: bool) -> Result<Self, String> {
        let mut play = sample.play(subject, |play| play.copies = 2)?;
        let task = play
            .running()
            .find(|it| sample.kinds.contains(&it.object().kind));
        let task = task.ok_or("with two copies of each workload, no task runs")?;
        let (key, workload) = (task.object().clone(), task.workload());
        let own = |play: &Play<'_>| -> Vec<TaskId> {
            let tasks = play.running().filter(|it| it.workload() == workload);
            tasks.map(TaskRef::id).collect()
        };
        let others = |play: &Play<'_>| {
            let mut seen = (
                play.transcript.started.clone(),
                play.transcript.statuses.clone(),
            );
            seen.0.remove(&key);
            seen.1.remove(&key);
            seen
        };
        let set = |play: &mut Play<'_>, failure| {
            let seat = play.seat.clone();
            play.cluster
                .apply(Command::IsolateWorkload(IsolateWorkload {
                    seat,
                    workload,
                    failure,
                }));
        };
        let (own_before, others_before) = (own(&play), others(&play));
        let failure = play
            .cluster
            .state
            .object_of(workload)
            .map(|it| WorkloadFailure {
                generation: it.generation,
                component: subject.digest.clone(),
                error: "injected".to_owned(),
                is_retried: false,
            });
        play.isolated = isolates.then(|| key.clone());
        set(&mut play, failure.filter(|_| isolates));
        let other = play.running().filter(|it| it.workload() != workload).last();
        if let Some(task) = other.map(TaskRef::id) {
            play.cluster.exit(task, 1);
        }
        play.pass(MINUTE)?;
        let (left, serves_others) = (own(&play), others(&play) != others_before);
        play.isolated = None;
        set(&mut play, None);
        play.pass(MINUTE)?;
        Ok(Self {
            stopped: own_before.iter().filter(|it| !left.contains(it)).count(),
            serves_others,
            started: play.transcript.started_of(&key),
            workload: key,
        })
    }
}
