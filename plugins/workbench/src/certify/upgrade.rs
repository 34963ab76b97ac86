//! The check `upgrade`: a new version takes over without disturbing running or finished work.

use std::collections::BTreeMap;

use kelson_model::object::Health;
use kelson_model::quantity::Millis;
use kelson_state::TaskRef;

use super::checks::{CheckResult, MINUTE, ensure};
use super::sample::Sample;
use crate::scenario::{ScenarioRun, Step, Subject};

/// How often all running tasks succeed, at most, so that a workload finishes.
const WAVES: usize = 20;

/// When the upgrade happens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// After the last step.
    AsPlayed,
    /// After its tasks have succeeded too.
    Finished,
}

/// Compares an upgrade with staying on the previous version.
pub(super) fn check(
    sample: &Sample,
    previous: &Subject,
    next: &Subject,
    at: Moment,
) -> CheckResult {
    let found = UpgradeEffects::measure(sample, previous, next, at)?;
    let expected = UpgradeEffects::measure(sample, previous, previous, at)?;
    let Some((found, expected)) = found.zip(expected) else {
        return Ok(());
    };
    let new = found
        .degraded
        .iter()
        .find(|it| !expected.degraded.contains(it));
    if let Some(status) = new.filter(|_| found.degraded.len() > expected.degraded.len()) {
        return Err(format!("after the upgrade, {status}"));
    }
    let ended = found.ended.saturating_sub(expected.ended);
    let started = found.started.saturating_sub(expected.started);
    ensure(ended + started == 0, || {
        let when = match at {
            Moment::AsPlayed => "",
            Moment::Finished => " finished work",
        };
        let cause = found.changed.map(|name| {
            format!("; its defaults change the specification of {name}, which is a new generation")
        });
        let cause = cause.unwrap_or_default();
        format!("it stops {ended} tasks and starts {started} when it takes over{when}{cause}")
    })
}

/// The state of a sample one minute after an upgrade.
struct UpgradeEffects {
    ended: usize,
    started: usize,
    /// The statuses of the workloads that are Degraded.
    degraded: Vec<String>,
    /// A workload whose specification the new defaults have changed.
    changed: Option<String>,
}

impl UpgradeEffects {
    /// Returns `None` if the moment never comes, as for workloads that do not finish.
    fn measure(
        sample: &Sample,
        previous: &Subject,
        next: &Subject,
        at: Moment,
    ) -> Result<Option<Self>, String> {
        let mut run = sample.run(previous, |_| ())?;
        // A failure of the previous version is not held against the next.
        if at == Moment::Finished && finish(&mut run) != Ok(true) {
            return Ok(None);
        }
        run.install(next);
        let framework = run.cluster.state.frameworks.get(&run.seat.framework);
        if let Some((_, why)) = framework.and_then(|it| it.fault.as_ref()) {
            return Err(format!("it cannot take over: {why}"));
        }
        run.pass(Millis(0))?;
        let changed = reapply(&mut run)?;
        run.pass(MINUTE)?;
        let reported = run.transcript.statuses.iter().filter(|(key, _)| {
            let object = run.cluster.state.objects.get(*key);
            object.is_some_and(|it| it.status.health == Health::Degraded)
        });
        let degraded = reported.map(|(key, reported)| format!("{} is {reported}", key.name));
        Ok(Some(Self {
            ended: run.transcript.stopped,
            started: run.transcript.started.values().sum(),
            degraded: degraded.collect(),
            changed,
        }))
    }
}

/// Lets tasks succeed until none runs. Returns whether that point was reached.
fn finish(run: &mut ScenarioRun<'_>) -> Result<bool, String> {
    for _ in 0..WAVES {
        for task in run.running().map(TaskRef::id).collect::<Vec<_>>() {
            run.cluster.exit(task, 0);
        }
        run.pass(MINUTE)?;
        if run.running().next().is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Applies the current manifests with the active component's defaults, as the reconciler does after
/// an upgrade. Returns the name of a workload that this changes.
fn reapply(run: &mut ScenarioRun<'_>) -> Result<Option<String>, String> {
    let mut manifests = BTreeMap::new();
    for step in &run.scenario.steps {
        if let Step::Apply(manifest) = step {
            manifests.insert((manifest.kind.clone(), manifest.name.clone()), step);
        }
    }
    let mut changed = None;
    for key in run.workloads() {
        let generation =
            |it: &ScenarioRun<'_>| it.cluster.state.objects.get(&key).map(|it| it.generation);
        let before = generation(run);
        if let Some(step) = manifests.get(&(key.kind.clone(), key.name.clone())) {
            run.start_step(step)?;
        }
        if generation(run) != before {
            changed.get_or_insert(key.name);
        }
    }
    Ok(changed)
}
