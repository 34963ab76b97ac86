//! Derives the next step of each Environment from the reports of the other clusters.

use std::collections::BTreeSet;

use kelson_model::declared::{ENVIRONMENT, SourceSpec, source_name};
use kelson_model::ownership::{ClusterRole, Confirmation, Deployment, Observation, Ownership};
use kelson_model::quantity::Millis;
use kelson_model::time::WallTime;

use super::environment::{Environment, Readings, observe, waiting};
use crate::command::{MoveStep, OwnershipStep};
use crate::lifecycle::ownership::settled;
use crate::state::State;

/// The Environments that have, or had, a `cluster`.
pub fn placed_environments(state: &State) -> impl Iterator<Item = String> {
    let candidates = state.placement_candidates().into_iter();
    let names = candidates.map(|it| source_name(&it));
    names.filter(move |it| state.ownership(it).is_some() || state.declared_cluster(it).is_some())
}

/// How soon the other clusters should be read again.
pub fn read_interval(state: &State) -> Millis {
    let interval = |it: &Ownership| {
        let is_down = it.is_stopped() || it.arrival.as_ref().is_some_and(|it| it.is_prepared);
        let is_moving =
            it.arrival.is_some() || matches!(it.role, ClusterRole::Claiming | ClusterRole::Leaving);
        let is_handed_over = it.departure.is_some() && it.observation.remote.is_none();
        match (
            is_down,
            is_moving && !it.observation.is_blocked || is_handed_over,
        ) {
            (true, _) => 100,
            (false, true) => 250,
            (false, false) => 2000,
        }
    };
    let all = state
        .sources
        .values()
        .filter_map(|it| it.ownership.as_deref());
    Millis(all.map(interval).min().unwrap_or(2000))
}

/// The steps that are due, each with the name of its source.
pub fn next_steps(
    state: &State,
    readings: &Readings,
    now: WallTime,
) -> Vec<(String, OwnershipStep)> {
    let soaks = soaks(state);
    let steps = placed_environments(state).filter_map(|source| {
        let record = state.sources.get(&source);
        let known = record.zip(state.ownership(&source));
        let step = match known.filter(|it| settled(state, state.index, &source) == *it.1) {
            Some((record, ownership)) => {
                let environment = Environment {
                    state,
                    readings,
                    record,
                    ownership,
                    declared: state.declared_cluster(&source),
                    now,
                };
                environment.next_step(&soaks)?
            }
            None => OwnershipStep::Observe(Box::default()),
        };
        Some((source, step))
    });
    steps.collect()
}

/// Every duration for which an Environment or a step wants a version to soak.
fn soaks(state: &State) -> BTreeSet<Millis> {
    let specs = state.objects_of_kind(ENVIRONMENT).map(|it| &it.1.spec);
    let specs = specs.filter(|it| it.text().contains("\"soak\""));
    let mut all = BTreeSet::from([Millis(0)]);
    for spec in specs.filter_map(|it| SourceSpec::from_spec(it).ok()) {
        all.extend(spec.steps.iter().filter_map(|it| it.soak).chain(spec.soak));
    }
    all
}

impl Environment<'_> {
    fn next_step(&self, soaks: &BTreeSet<Millis>) -> Option<OwnershipStep> {
        let (ownership, declared) = (self.ownership, self.declared.as_deref().unwrap_or_default());
        let departure = ownership.departure.as_ref().filter(|it| it.is_active());
        let ends_forwarding =
            ownership.forward_to.is_some() && self.record.is_confirmed(Confirmation::EndForwarding);
        let step = match (departure, &ownership.arrival, ownership.role) {
            (Some(departure), ..) => self.departing(departure),
            (None, Some(arrival), _) => self.arriving(arrival),
            (None, None, ClusterRole::Owner) => observe(Observation::default()),
            (None, None, ClusterRole::Leaving) => self.leaving(declared),
            (None, None, ClusterRole::Claiming) => self.claiming(),
            (None, None, ClusterRole::Elsewhere) if ends_forwarding => {
                Some(MoveStep::EndForwarding(ownership.since).into())
            }
            (None, None, ClusterRole::Elsewhere) => observe(self.elsewhere(declared)?),
        }?;
        let OwnershipStep::Observe(mut found) = step else {
            return Some(step);
        };
        found.remote = self.remote();
        is_news(&ownership.observation, &found, soaks).then_some(OwnershipStep::Observe(found))
    }

    fn elsewhere(&self, declared: &str) -> Option<Observation> {
        if let Some(nameless) = self.nameless(declared) {
            return Some(nameless);
        }
        let silence = self.silence(declared)?;
        Some(waiting(match (self.owner(), silence) {
            (Some((owner, _)), _) if owner == declared => format!("it runs in \"{owner}\""),
            (Some((owner, _)), _) => format!("it names \"{declared}\", and runs in \"{owner}\""),
            (None, Some(why)) => format!("it does not run here, and {why}"),
            (None, None) => format!("the cluster \"{declared}\" has not deployed it yet"),
        }))
    }
}

/// Whether findings are worth a log entry. The passing of time is, only if it completes a soak.
fn is_news(known: &Observation, found: &Observation, soaks: &BTreeSet<Millis>) -> bool {
    let summary = |observation: &Observation| {
        let mut observation = observation.clone();
        let remote = observation.remote.as_mut();
        let complete = remote.map(|it| take_complete(&mut it.deployment, soaks));
        (observation, complete)
    };
    summary(known) != summary(found)
}

/// Resets a deployment's clock, and returns how many versions had completed each soak by it.
fn take_complete(deployment: &mut Deployment, soaks: &BTreeSet<Millis>) -> Vec<usize> {
    let until = std::mem::take(&mut deployment.soaked_until);
    let complete = |soak: &Millis| {
        deployment
            .soak
            .due(*soak)
            .filter(|it| it.1 <= until)
            .count()
    };
    soaks.iter().map(complete).collect()
}
