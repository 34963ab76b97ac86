//! Something that runs, for checks that disturb it: the first steps of a scenario.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::quantity::Millis;

use crate::scenario::{Play, Scenario, Step, Subject, Way};

/// A scenario up to the step after which the most tasks of a kind run.
#[derive(Clone)]
pub(super) struct Sample {
    /// With those steps alone.
    pub(super) scenario: Scenario,
    /// Workloads and tasks then.
    pub(super) rows: usize,
    /// The kinds that it is the sample of.
    pub(super) kinds: BTreeSet<String>,
    /// How long it takes to come there.
    pub(super) span: Millis,
}

impl Sample {
    /// Plays a scenario to its end; gives the samples of the kinds that have a task there.
    pub(super) fn of(subject: &Subject, scenario: &Scenario) -> Vec<Self> {
        let mut play = Play::new(subject, scenario, Way::Warm);
        let began = play.cluster.now;
        // Of each kind: how many tasks, after how many steps, and the rows and time then.
        let mut peaks: BTreeMap<String, (usize, usize, usize, Millis)> = BTreeMap::new();
        for number in 0..scenario.steps.len() {
            if play.perform_step(number).is_err() {
                return Vec::new();
            }
            let mut counts: BTreeMap<String, usize> = BTreeMap::new();
            for task in play.running() {
                *counts.entry(task.object().kind.clone()).or_default() += 1;
            }
            let rows = counts.values().sum::<usize>() + play.workloads().len();
            for (kind, count) in counts {
                if peaks.get(&kind).is_none_or(|(most, ..)| count > *most) {
                    peaks.insert(
                        kind,
                        (count, number + 1, rows, play.cluster.now.since(began)),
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

    /// Plays it, after `prepare` has said what is otherwise than its author has thought of.
    ///
    /// # Errors
    /// A turn is void, or the scheduler comes to no rest.
    pub(super) fn play<'a>(
        &'a self,
        subject: &'a Subject,
        prepare: impl FnOnce(&mut Play<'a>),
    ) -> Result<Play<'a>, String> {
        let mut play = Play::new(subject, &self.scenario, Way::Warm);
        prepare(&mut play);
        follow(&mut play, self.scenario.steps.iter().cloned())?;
        Ok(play)
    }
}

/// Carries out those of the steps that still can be: one that names a task which is not there, or
/// expects something, is no fault of the scheduler's now.
pub(super) fn follow(play: &mut Play<'_>, steps: impl Iterator<Item = Step>) -> Result<(), String> {
    for step in steps {
        let span = match play.begin(&step) {
            Err(why) if matches!(step, Step::Apply(_) | Step::Agents(_)) => return Err(why),
            begun => begun.unwrap_or(Some(Millis(0))),
        };
        span.map_or(Ok(()), |span| play.pass(span))?;
    }
    Ok(())
}
