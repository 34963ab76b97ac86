//! Generates the sequences, runs them, and reduces one that fails.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_scheduler_api::SchedulerHost;
use kelson_sim_components::Components;

use super::model::Violation;
use super::progress::ROLLOUT;
use super::repository::{App, Behavior, Env, SOAK};
use super::steps::{Force, Step};
use super::world::World;

const DEFAULT_SEEDS: &str = "1-2";
/// The number of kinds of episodes.
const KINDS: usize = 13;
/// The seconds in which a commit rolls out and soaks.
const PROMOTION: u64 = (ROLLOUT.0 + SOAK.0) / 1000;

/// What the default seeds must exercise.
const EXPECTED: [&str; 33] = [
    "healthy release",
    "release that fails at start",
    "release that fails later",
    "merge",
    "push of several commits",
    "scaling",
    "rotation",
    "unrelated commit",
    "invalid commit",
    "repair",
    "revert",
    "undo",
    "undo to a rolled-back release",
    "pin",
    "unpin",
    "suspension",
    "suspension of the root source",
    "resumption",
    "confirmation",
    "manual promotion",
    "leader change",
    "leader failure during a pass",
    // Rollbacks.
    "automatic rollback",
    "rollback by pin",
    "change on top of a rollback",
    "refusal without --anyway",
    "rolled-back release asked for",
    // Holds.
    "unconfirmed change held",
    "confirmed change applied",
    "slow crash loop in staging",
    // Blame.
    "blame within a merge",
    // Progress.
    "automatic promotion",
    "soak ended behind newer commits",
];

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) >> 32).unwrap() % bound
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// One episode of each kind. The steps of an episode run in order, among those of others.
    fn episodes(&mut self) -> Vec<Vec<Step>> {
        use Behavior::{FailsAtStart, FailsLater, Healthy};
        use Env::{Prod, Staging};
        use Force::{Anyway, Plain};
        use Step::*;
        let kinds = (0..KINDS).map(|kind| {
            let app = self.pick(&[App::Web, App::Web, App::Api]);
            let env = self.pick(&Env::ALL);
            let force = self.pick(&[Plain, Anyway]);
            let behavior = self.pick(&[Healthy, Healthy, Healthy, FailsAtStart, FailsLater]);
            let fix = self.pick(&[Revert(app), Release(app, Healthy)]);
            let change = self.pick(&[Scale(app), Rotate]);
            let root = self.pick(&[None, Some(env)]);
            match kind {
                0 => vec![Release(app, Healthy), Unrelated, Wait(SOAK.0 / 1000)],
                1 => vec![Release(app, FailsAtStart), Wait(30), change, fix],
                2 => vec![Release(app, FailsLater), Wait(120), fix],
                3 => vec![Merge(app, behavior), Revert(app)],
                4 => vec![Push(app, behavior), Rotate],
                5 => vec![Break(app), Repair(app)],
                6 => vec![Undo(env, app), change, Redo(env, app, force)],
                7 => vec![Scale(app), Undo(env, app), Release(app, Healthy)],
                8 => vec![
                    Pin(env, self.below(5), force),
                    Unpin(env, Plain),
                    Unpin(env, Anyway),
                ],
                9 => vec![Suspend(root), Resume(root)],
                10 => {
                    let end = self.pick(&[Confirm(Staging), Confirm(Staging), Revert(App::Db)]);
                    vec![Release(App::Db, Healthy), end, Confirm(Prod)]
                }
                11 => vec![Promote(force), Confirm(env)],
                _ => vec![FailLeader(self.pick(&[0, 1, 2, 3, 4]))],
            }
        });
        kinds.collect()
    }

    fn sequence(&mut self) -> Vec<Step> {
        let (mut episodes, mut open) = (self.episodes(), Vec::new());
        // Some kinds occur twice.
        let mut more = self.episodes();
        episodes.extend((0..3).map(|_| more.swap_remove(self.below(more.len()))));
        let mut sequence = Vec::new();
        while !episodes.is_empty() || !open.is_empty() {
            if !episodes.is_empty() && self.below(open.len() * open.len() + 1) == 0 {
                open.push(episodes.swap_remove(self.below(episodes.len())));
            }
            let episode = self.below(open.len());
            sequence.push(open[episode].remove(0));
            open.retain(|it| !it.is_empty());
            // Without a wait, the loops learn of two steps at the same time.
            let seconds = self.pick(&[0, 1, 4, 15, 15, 15, 40, 80]);
            sequence.extend((seconds > 0).then_some(Step::Wait(seconds)));
        }
        sequence
    }
}

/// Ends everything that holds a release back, and releases every workload.
fn recovery() -> Vec<Step> {
    let mut steps = vec![Step::FailLeader(0), Step::Wait(1)];
    steps.extend([None, Some(Env::Staging), Some(Env::Prod)].map(Step::Resume));
    steps.extend(App::ALL.map(Step::Repair));
    steps.extend(App::ALL.map(|it| Step::Release(it, Behavior::Healthy)));
    for (env, seconds) in [(Env::Staging, PROMOTION), (Env::Prod, ROLLOUT.0 / 1000)] {
        steps.extend([Step::Wait(1), Step::Unpin(env, Force::Plain), Step::Wait(1)]);
        steps.extend([Step::Confirm(env), Step::Wait(seconds)]);
    }
    steps
}

struct Outcome {
    violation: Option<Violation>,
    covered: BTreeSet<&'static str>,
    log: Vec<String>,
}

/// Deploys both environments, and runs a sequence and then the recovery.
fn run(host: &Arc<dyn SchedulerHost>, sequence: &[Step]) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .max_blocking_threads(1)
        .build();
    runtime.unwrap().block_on(async {
        let mut world = World::start(Arc::clone(host));
        for step in [&[Step::Wait(PROMOTION)], sequence, &recovery()].concat() {
            if world.kernel().model.violation.is_none() {
                step.run(&mut world).await;
            }
        }
        world.stop().await;
        let mut kernel = world.kernel();
        if !kernel.model.runs_tip(Env::Prod) {
            let message = "the last releases did not reach production".to_owned();
            kernel.model.fail("progress", message);
        }
        let mut log = std::mem::take(&mut kernel.model.log);
        log.extend(
            kernel
                .cluster
                .state
                .sources
                .values()
                .map(|it| format!("{}: {:?}, {:?}, {:?}", it.name, it.fate, it.held, it.errors)),
        );
        Outcome {
            violation: kernel.model.violation.take(),
            covered: std::mem::take(&mut kernel.model.covered),
            log,
        }
    })
}

/// Removes steps for as long as the same property is violated.
fn reduce(
    host: &Arc<dyn SchedulerHost>,
    mut steps: Vec<Step>,
    mut outcome: Outcome,
) -> (Vec<Step>, Outcome) {
    let property = |it: &Outcome| it.violation.as_ref().map(|it| it.property);
    for length in [16, 8, 4, 2, 1, 1] {
        let mut end = steps.len();
        while end > 0 {
            let start = end.saturating_sub(length);
            let fewer = [&steps[..start], &steps[end..]].concat();
            let attempt = run(host, &fewer);
            if property(&attempt) == property(&outcome) {
                (steps, outcome) = (fewer, attempt);
            }
            end = start;
        }
    }
    (steps, outcome)
}

fn describe(steps: &[Step], outcome: &Outcome) -> Option<String> {
    let Violation { property, message } = outcome.violation.as_ref()?;
    let log = outcome.log.join("\n");
    Some(format!("{property}: {message}\n{steps:?}\n{log}"))
}

fn assert_passes(steps: &[Step]) {
    let outcome = run(&Components::new().unwrap().host, steps);
    if let Some(report) = describe(steps, &outcome) {
        panic!("{report}");
    }
}

#[test]
fn a_release_that_crashes_after_it_has_returned_is_not_promoted() {
    assert_passes(&[
        Step::Release(App::Api, Behavior::FailsLater),
        Step::Wait(15),
        Step::Release(App::Api, Behavior::Healthy),
        Step::Wait(15),
        Step::Revert(App::Api),
        Step::Wait(145),
    ]);
}

#[test]
fn random_releases_respect_rollbacks_and_holds_and_reach_production() {
    let chosen = std::env::var("KELSON_SEEDS").ok();
    let seeds = chosen.as_deref().unwrap_or(DEFAULT_SEEDS);
    let (first, last) = seeds.split_once('-').unwrap_or((seeds, seeds));
    let host = Components::new().unwrap().host;
    let (mut covered, mut failed) = (BTreeSet::new(), Vec::new());
    for seed in first.parse().unwrap()..=last.parse().unwrap() {
        let mut steps = Random(seed).sequence();
        println!("seed {seed}: {steps:?}");
        let mut outcome = run(&host, &steps);
        covered.extend(outcome.covered.iter().copied());
        if outcome.violation.is_some() && first == last {
            (steps, outcome) = reduce(&host, steps, outcome);
        }
        if let Some(report) = describe(&steps, &outcome) {
            println!("KELSON_SEEDS={seed}: {report}");
            failed.push(seed);
        } else {
            let missing = EXPECTED.iter().filter(|it| !outcome.covered.contains(*it));
            println!("seed {seed} did not exercise {:?}", Vec::from_iter(missing));
        }
    }
    assert!(
        failed.is_empty(),
        "seeds {failed:?} failed; run one alone to reduce it"
    );
    let missing = Vec::from_iter(EXPECTED.iter().filter(|it| !covered.contains(*it)));
    assert!(
        missing.is_empty() || chosen.is_some(),
        "not exercised: {missing:?}"
    );
}
