//! Dry runs: what a new component would do with the workloads of its framework.
//!
//! *Flow:* on two forks of the state the framework's seats alone take turns, as in a preview: with
//! the component in force, and with the new one. *Guarantees:* the new one is blamed for nothing
//! that the other does too. It is held where it fails, and where it ends more of a seat's running
//! tasks than the prune guard lets a commit take away.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_kernel_core::State;
use kelson_kernel_core::command::{Command, InstallFramework, UpgradeFramework};
use kelson_kernel_core::port::{ForkTurns, SeatId};
use kelson_kernel_core::probation::{DryRun, Foretold};
use kelson_kernel_core::round::{Pause, RoundMemory};
use kelson_model::guard::{self, Toll};
use kelson_model::id::Digest;
use kelson_model::object::Namespace;
use kelson_model::preview::StopOf;
use kelson_model::text;

use super::preview::Fork;

/// How many of the tasks that would end are named.
const NAMED: usize = 3;
/// Bytes of a fault that are told, so that what to do is not cut off behind it.
const FAULT_BYTES: usize = 400;

/// What a dry run has come to.
pub(super) struct Verdict {
    pub(super) dry_run: DryRun,
    /// Why it waits for a person.
    pub(super) held: Option<String>,
    /// Whether a guard was tripped, which says more of the machine than of the component.
    pub(super) is_disturbed: bool,
}

/// The component that another one would take over from by an upgrade; none where it is put in force
/// as it is: the first, the same again, or one in the box, of which a program has but one.
pub(super) fn replaced<'a>(state: &'a State, install: &InstallFramework) -> Option<&'a Digest> {
    let is_upgraded = !install.is_built_in && state.cluster_version >= UpgradeFramework::SINCE;
    let in_force = state.frameworks.get(&install.key)?.component.as_ref()?;
    (is_upgraded && *in_force != install.component).then_some(in_force)
}

/// What the seats of one component have done.
struct Run {
    /// The tasks that were there and are ended, by namespace and id.
    ended: BTreeMap<Namespace, BTreeMap<String, String>>,
    pauses: BTreeMap<SeatId, Pause>,
}

fn run(fork: Fork, turns: &dyn ForkTurns, component: &Digest) -> Run {
    let mut memory = RoundMemory::unpaced();
    memory.note_components(Arc::new(BTreeSet::from([component.clone()])));
    let steps = fork.foretell(turns, &mut memory).steps;
    let mut ended: BTreeMap<Namespace, BTreeMap<String, String>> = BTreeMap::new();
    for StopOf {
        workload, task, id, ..
    } in steps.into_iter().flat_map(|step| step.stops)
    {
        let there = ended.entry(workload.namespace).or_default();
        there.extend(id.map(|id| (id, task)));
    }
    let pauses = memory.pauses().clone();
    Run { ended, pauses }
}

/// Tries a component in place of `before`; each call of `turns` gives instances of their own.
/// Blocks.
pub(super) fn dry_run<'a>(
    fork: &Fork,
    turns: &dyn Fn() -> Box<dyn ForkTurns + 'a>,
    before: &Digest,
    install: &InstallFramework,
) -> Verdict {
    let state = &fork.state;
    let old = run(fork.clone(), turns().as_ref(), before);
    let mut switched = fork.clone();
    switched.apply(Command::InstallFramework(Box::new(install.clone())));
    let new = run(switched, turns().as_ref(), &install.component);
    let (mut seats, mut held, mut is_disturbed) = (Vec::new(), None, false);
    let none = BTreeMap::new();
    for seat in state.seats_of(&install.key).map(|seat| &seat.id) {
        let ended = new.ended.get(&seat.namespace).unwrap_or(&none);
        let anyway = old.ended.get(&seat.namespace).unwrap_or(&none);
        let going = ended.iter().filter(|(id, _)| !anyway.contains_key(*id));
        let going: Vec<&str> = going.map(|(_, name)| name.as_str()).collect();
        let fails_anyway = old.pauses.get(seat).is_some_and(|it| it.strikes > 0);
        let failure = new.pauses.get(seat).filter(|_| !fails_anyway);
        is_disturbed |= failure.is_some_and(|it| it.strikes == 0);
        let failure = failure.map(|it| format!("it fails: {}", text::cut(&it.fault, FAULT_BYTES)));
        let why = failure.or_else(|| too_many(state, seat, &going));
        held =
            held.or(why.map(|why| format!("in a dry run in namespace {} {why}", seat.namespace)));
        if fails_anyway || !ended.is_empty() {
            seats.push(Foretold {
                namespace: seat.namespace.clone(),
                ends: u32::try_from(ended.len()).unwrap_or(u32::MAX),
                fails_anyway,
            });
        }
    }
    seats.truncate(DryRun::MOST_SEATS);
    let cure = |why| {
        let component = &install.component;
        format!(
            "{why}; the component before stays in force, unless the manifest says `confirmed: {component}`"
        )
    };
    let (index, time) = (state.index, state.time);
    Verdict {
        dry_run: DryRun { index, time, seats },
        held: held.map(cure),
        is_disturbed,
    }
}

/// Says where more of a seat's tasks would go than the prune guard allows.
fn too_many(state: &State, seat: &SeatId, going: &[&str]) -> Option<String> {
    let first = going
        .get(..NAMED.min(going.len()))
        .filter(|it| !it.is_empty())?;
    let objects = state.objects.iter().filter(|(key, _)| {
        key.namespace == seat.namespace && state.seat_of(key).as_ref() == Some(seat)
    });
    let workloads = objects.filter_map(|(_, object)| object.workload);
    let tasks = workloads.flat_map(|workload| state.tasks_of(workload));
    let running = tasks.filter(|task| !task.state().is_terminal() && task.stop().is_none());
    let (running, count) = (running.count(), going.len());
    let toll = Toll {
        existing: running,
        wanted: running.saturating_sub(count),
        free: running,
        going: count,
        recent: 0,
    };
    let more = if count > NAMED { ", …" } else { "" };
    let names = first.join(", ");
    guard::holds(toll)
        .then(|| format!("it ends {count} of {running} running tasks ({names}{more})"))
}
