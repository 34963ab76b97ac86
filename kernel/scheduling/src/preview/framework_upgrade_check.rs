//! Dry-runs a framework's new component against its existing workloads.
//!
//! *Flow:* only the framework's seats run, as in a preview, on two forks: one with the active
//! component and one with the new. *Guarantees:* the new one is not blamed for anything that the
//! active one does too. It is held if it fails, reports a workload Degraded, or stops more of a
//! seat's running tasks than the prune guard allows a commit to remove.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::feature::Feature;
use kelson_model::id::Digest;
use kelson_model::object::{Health, Namespace, ObjectKey};
use kelson_model::prune_guard::PruneCounts;
use kelson_model::{prune_guard, text};
use kelson_scheduler_api::{ForkTurns, SeatId};
use kelson_state::State;
use kelson_state::command::{Command, InstallFramework};
use kelson_state::object::Object;
use kelson_state::record::{DryRun, SeatPrediction};

use super::Fork;
use crate::round::{RoundMemory, SeatBackoff};

/// Maximum number of rounds per run, whatever the scheduler requests.
const MAX_ROUNDS: usize = 1000;
/// Maximum number of stopped tasks named.
const MAX_LISTED: usize = 3;
/// Maximum length of a quoted error, so that the hint after it is not truncated.
const MAX_ERROR_BYTES: usize = 400;

/// The result of a dry run.
pub struct Verdict {
    /// The result to store with the upgrade.
    pub dry_run: DryRun,
    /// Why the upgrade needs confirmation, if it does.
    pub held: Option<String>,
}

/// The component that an upgrade would replace. `None` if activation is not an upgrade: the first
/// component, the same one, a rollback target, or a built-in one, of which a binary has only one
/// version.
pub fn replaced<'a>(state: &'a State, install: &InstallFramework) -> Option<&'a Digest> {
    let is_upgraded = !install.is_built_in
        && state.has(Feature::Probation)
        && !state.is_rollback_target(&install.key, &install.component);
    let active = state.frameworks.get(&install.key)?.component.as_ref()?;
    (is_upgraded && *active != install.component).then_some(active)
}

/// The result of running one component.
struct Run {
    /// The names of the existing tasks that it stopped, by namespace and ID.
    stopped: BTreeMap<Namespace, BTreeMap<String, String>>,
    memory: RoundMemory,
    /// The final state.
    state: State,
}

impl Run {
    fn execute(mut fork: Fork, turns: &dyn ForkTurns, component: &Digest) -> Self {
        let mut memory = RoundMemory::unpaced();
        memory.set_loaded_components(Arc::new(BTreeSet::from([component.clone()])));
        fork.rounds_left = MAX_ROUNDS;
        let steps = fork.predict(turns, &mut memory).steps;
        let mut stopped: BTreeMap<Namespace, BTreeMap<String, String>> = BTreeMap::new();
        for stop in steps.into_iter().flat_map(|step| step.stops) {
            let there = stopped.entry(stop.workload.namespace).or_default();
            there.extend(stop.id.map(|id| (id, stop.task)));
        }
        Self {
            stopped,
            memory,
            state: fork.state,
        }
    }

    /// Runs again if the time guard tripped, which may be due to the node rather than the
    /// component.
    fn execute_with_retry(fork: &Fork, turns: Turns<'_, '_>, component: &Digest) -> Self {
        let run = || Self::execute(fork.clone(), turns().as_ref(), component);
        let first = run();
        let is_disturbed = first.memory.pauses().values().any(|it| it.strikes == 0);
        if is_disturbed { run() } else { first }
    }

    fn failure(&self, seat: &SeatId) -> Option<&SeatBackoff> {
        self.memory.failing(&self.state, seat)
    }

    /// The first workload of each namespace that is Degraded here but in none of `others`, with its
    /// message.
    fn degraded<'a>(
        &'a self,
        framework: &ObjectKey,
        others: [&State; 2],
    ) -> BTreeMap<&'a Namespace, String> {
        let is_degraded = |object: &Arc<Object>| object.status.health == Health::Degraded;
        let mut first = BTreeMap::new();
        for (key, object) in self.state.objects.iter().filter(|(_, it)| is_degraded(it)) {
            let is_new = others
                .iter()
                .all(|it| !it.objects.get(key).is_some_and(is_degraded));
            let is_own = || {
                self.state
                    .seat_of(key)
                    .is_some_and(|it| it.framework == *framework)
            };
            if is_new && is_own() {
                let message = text::truncate(&object.status.message, MAX_ERROR_BYTES);
                let describe = || format!("{} is Degraded: {message}", key.name);
                first.entry(&key.namespace).or_insert_with(describe);
            }
        }
        first
    }
}

/// Creates a fork with fresh instances.
type Turns<'a, 'host> = &'a dyn Fn() -> Box<dyn ForkTurns + 'host>;

/// Tries a component in place of `before`. Blocks.
pub fn dry_run(
    fork: &Fork,
    turns: Turns<'_, '_>,
    before: &Digest,
    install: &InstallFramework,
) -> Verdict {
    let old = Run::execute_with_retry(fork, turns, before);
    let mut switched = fork.clone();
    switched.apply(Command::InstallFramework(Box::new(install.clone())));
    let new = Run::execute_with_retry(&switched, turns, &install.component);
    // Failures of a component that is itself on probation do not excuse the new one.
    let probation = fork.state.probations.get(&install.key);
    let mut degraded = new.degraded(&install.key, [&fork.state, &old.state]);
    let (mut seats, mut held, none) = (Vec::new(), None, BTreeMap::new());
    for seat in switched.state.seats_of(&install.key).map(|seat| &seat.id) {
        let namespace = &seat.namespace;
        let stopped = new.stopped.get(namespace).unwrap_or(&none);
        let baseline = old.stopped.get(namespace).unwrap_or(&none);
        let going = stopped.iter().filter(|(id, _)| !baseline.contains_key(*id));
        let going: Vec<&str> = going.map(|(_, name)| name.as_str()).collect();
        let was_failing = old.failure(seat).is_some_and(|it| it.strikes > 0);
        let fails_anyway =
            was_failing && probation.is_none_or(|it| !it.counts_failures_in(namespace));
        let failure = new.failure(seat).filter(|_| !fails_anyway);
        let failure =
            failure.map(|it| format!("it fails: {}", text::truncate(&it.error, MAX_ERROR_BYTES)));
        let why = failure
            .or_else(|| prune_guard_message(&switched.state, seat, &going))
            .or_else(|| degraded.remove(namespace).filter(|_| !was_failing));
        held = held.or(why.map(|why| format!("in a dry run in namespace {namespace} {why}")));
        if fails_anyway || !stopped.is_empty() {
            seats.push(SeatPrediction {
                namespace: namespace.clone(),
                stops: u32::try_from(stopped.len()).unwrap_or(u32::MAX),
                previous_fails: fails_anyway,
            });
        }
    }
    let (concerned, max) = (seats.len(), DryRun::MAX_SEATS);
    if concerned > max {
        seats.truncate(max);
        held.get_or_insert(format!(
            "a dry run stops tasks or fails in {concerned} namespaces, but only {max} first turns can be checked against it"
        ));
    }
    let with_hint = |why| {
        let component = &install.component;
        format!(
            "{why}; the previous component stays active unless the manifest sets `confirmed: \
             {component}`"
        )
    };
    let (index, time) = (fork.state.index, fork.state.time);
    Verdict {
        dry_run: DryRun { index, time, seats },
        held: held.map(with_hint),
    }
}

/// The message if more of a seat's tasks would stop than the prune guard allows.
fn prune_guard_message(state: &State, seat: &SeatId, going: &[&str]) -> Option<String> {
    let first = going
        .get(..MAX_LISTED.min(going.len()))
        .filter(|it| !it.is_empty())?;
    let objects = state.objects.iter().filter(|(key, _)| {
        key.namespace == seat.namespace && state.seat_of(key).as_ref() == Some(seat)
    });
    let workloads = objects.filter_map(|(_, object)| object.workload);
    let tasks = workloads.flat_map(|workload| state.tasks_of(workload));
    let running = tasks.filter(|task| !task.state().is_terminal() && task.stop().is_none());
    let (running, count) = (running.count(), going.len());
    let toll = PruneCounts {
        existing: running,
        wanted: running.saturating_sub(count),
        prunable: running,
        pruned: count,
        recent: 0,
    };
    let more = if count > MAX_LISTED { ", …" } else { "" };
    let names = first.join(", ");
    prune_guard::should_hold(toll)
        .then(|| format!("it stops {count} of {running} running tasks ({names}{more})"))
}
