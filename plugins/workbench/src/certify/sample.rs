//! Extracts *samples*: scenario prefixes with running tasks, for checks to disrupt.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::quantity::Millis;

use crate::scenario::{RunMode, Scenario, ScenarioRun, Step, Subject};

/// A scenario up to the step after which the most tasks of a kind run.
#[derive(Clone)]
pub(super) struct Sample {
    /// The scenario, truncated to those steps.
    pub(super) scenario: Scenario,
    /// The number of workloads and tasks at that point.
    pub(super) rows: usize,
    /// The kinds that it is the sample of.
    pub(super) kinds: BTreeSet<String>,
    /// The simulated time needed to reach it.
    pub(super) span: Millis,
}

impl Sample {
    /// Runs a scenario, and returns samples for the kinds that have tasks in it.
    pub(super) fn from_scenario(subject: &Subject, scenario: &Scenario) -> Vec<Self> {
        let mut run = ScenarioRun::new(subject, scenario, RunMode::Warm);
        let began = run.cluster.now;
        // Per kind: the peak task count, with its step count, rows and time.
        let mut peaks: BTreeMap<String, (usize, usize, usize, Millis)> = BTreeMap::new();
        for number in 0..scenario.steps.len() {
            if run.perform_step(number).is_err() {
                return Vec::new();
            }
            let mut counts: BTreeMap<String, usize> = BTreeMap::new();
            for task in run.running() {
                *counts.entry(task.object().kind.clone()).or_default() += 1;
            }
            let rows = counts.values().sum::<usize>() + run.workloads().len();
            for (kind, count) in counts {
                if peaks.get(&kind).is_none_or(|(peak, ..)| count > *peak) {
                    peaks.insert(
                        kind,
                        (count, number + 1, rows, run.cluster.now.since(began)),
                    );
                }
            }
        }
        let mut samples = BTreeMap::new();
        for (kind, (_, steps, rows, span)) in peaks {
            let sample = samples.entry(steps).or_insert_with(|| Self {
                scenario: scenario.clone(),
                rows,
                kinds: BTreeSet::new(),
                span,
            });
            sample.scenario.steps.truncate(steps);
            sample.kinds.insert(kind);
        }
        samples.into_values().collect()
    }

    /// A scenario with all its steps, whether or not a task runs at the end.
    pub(super) fn whole(scenario: &Scenario) -> Self {
        Self {
            scenario: scenario.clone(),
            rows: 0,
            kinds: BTreeSet::new(),
            span: Millis(0),
        }
    }

    /// Runs the sample after `prepare` has altered its conditions.
    ///
    /// # Errors
    /// A turn is aborted, or the scheduler never becomes idle.
    pub(super) fn run<'a>(
        &'a self,
        subject: &'a Subject,
        prepare: impl FnOnce(&mut ScenarioRun<'a>),
    ) -> Result<ScenarioRun<'a>, String> {
        let mut run = ScenarioRun::new(subject, &self.scenario, RunMode::Warm);
        prepare(&mut run);
        apply_steps(&mut run, self.scenario.steps.iter().cloned())?;
        Ok(run)
    }
}

/// Applies the steps that are still possible. Under altered conditions, a missing task or an unmet
/// expectation is not the scheduler's failure.
pub(super) fn apply_steps(
    run: &mut ScenarioRun<'_>,
    steps: impl Iterator<Item = Step>,
) -> Result<(), String> {
    for step in steps {
        let span = match run.start_step(&step) {
            Err(why) if matches!(step, Step::Apply(_) | Step::Agents(_)) => return Err(why),
            begun => begun.unwrap_or(Some(Millis(0))),
        };
        span.map_or(Ok(()), |span| run.pass(span))?;
    }
    Ok(())
}
