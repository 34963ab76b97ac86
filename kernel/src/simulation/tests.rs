//! A few seeds, each in a process of its own; more by `KELSON_SEEDS=1000-20000`.
//!
//! Tokio and the collections of the standard library draw a number from the system when a process
//! begins, and by it decide who is woken first. So that a seed decides that as well, such a process
//! is started with a `getrandom` that always says the same.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Mutex;
use std::time::Duration;

use kelson_testkit::programs::build_preload;

use super::run::{WAYS, idle, run};

/// What always gives the same numbers. C, since a process has it before any of our code runs.
const ALWAYS: &str = "#include <string.h>\n#include <sys/types.h>\n\
    ssize_t getrandom(void *to, size_t length, unsigned flags) { memset(to, 42, length); return length; }\n";

/// The seeds to run, `FIRST-LAST`.
fn seeds() -> RangeInclusive<u64> {
    let Ok(asked) = std::env::var("KELSON_SEEDS") else {
        return 1..=12;
    };
    let (first, last) = asked.split_once('-').expect("KELSON_SEEDS=FIRST-LAST");
    first.parse().unwrap()..=last.parse().unwrap()
}

fn build_always(folder: &Path) -> PathBuf {
    build_preload(folder, "always", ALWAYS).unwrap()
}

/// Runs a seed in a process of its own.
fn run_apart(seed: u64, always: &Path, has_steps: bool) -> Output {
    let mut command = command(seed, always);
    if has_steps {
        command.env("KELSON_STEPS", "1");
    }
    command.output().unwrap()
}

fn command(seed: u64, always: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "simulation::tests::one_seed", "--nocapture"]);
    command.env("KELSON_SEED", seed.to_string());
    command.env("LD_PRELOAD", always);
    command
}

/// What a process said of its run.
fn said(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout);
    let lines = text.lines().filter(|line| line.starts_with('|'));
    lines.fold(String::new(), |mut all, line| {
        writeln!(all, "{line}").unwrap();
        all
    })
}

/// What the processes below are started for.
#[test]
fn one_seed() {
    let Ok(seed) = std::env::var("KELSON_SEED") else {
        return;
    };
    if let Ok(level) = std::env::var("KELSON_LOG") {
        let level: tracing::Level = level.parse().unwrap();
        drop(tracing_subscriber::fmt().with_max_level(level).try_init());
    }
    let outcome = run(seed.parse().unwrap());
    println!("| trace {:016x}", outcome.trace);
    println!("| {}", serde_json::to_string(&outcome.counts).unwrap());
}

/// What some of the seeds have to see, or nothing is known of it.
const EXERCISED: [&str; 11] = [
    "answered",
    "full",
    "installed",
    "killed",
    "led",
    "renewed",
    "replaced",
    "restored",
    "started",
    "truncated",
    "unreachable",
];

#[test]
fn whatever_the_dice_say_nothing_answered_is_lost_or_done_twice_and_all_come_to_one_state() {
    let folder = tempfile::tempdir().unwrap();
    let always = build_always(folder.path());
    let next = Mutex::new(seeds());
    let seen = Mutex::new(BTreeMap::<String, u64>::new());
    let work = || {
        loop {
            let Some(seed) = next.lock().unwrap().next() else {
                return;
            };
            let output = run_apart(seed, &always, false);
            assert!(
                output.status.success(),
                "again: KELSON_SEEDS={seed}-{seed} cargo test -p kelson-kernel --lib whatever_the_dice\n{}{}",
                said(&output),
                String::from_utf8_lossy(&output.stderr)
            );
            let said = said(&output);
            let counts = said.lines().last().unwrap().trim_start_matches("| ");
            println!("seed {seed}: {counts}");
            let counts: BTreeMap<String, u64> = serde_json::from_str(counts).unwrap();
            for (what, count) in counts {
                *seen.lock().unwrap().entry(what).or_default() += count;
            }
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(work);
        scope.spawn(work);
    });
    let seen = seen.into_inner().unwrap();
    let is_missing = |what: &&str| seen.get(*what).is_none_or(|count| *count == 0);
    let missing: Vec<&str> = EXERCISED.into_iter().filter(is_missing).collect();
    // Whoever asks for a few seeds wants to see those.
    assert!(
        missing.is_empty() || std::env::var_os("KELSON_SEEDS").is_some(),
        "{missing:?} never happened: {seen:?}"
    );
}

#[test]
fn a_seed_gives_the_same_run_again_step_by_step() {
    let folder = tempfile::tempdir().unwrap();
    let always = build_always(folder.path());
    let [one, other] = [(); 2].map(|()| said(&run_apart(7, &always, true)));
    assert!(one.lines().count() > 100, "{one}");
    let mut steps = one.lines().zip(other.lines()).enumerate();
    if let Some((step, (one, other))) = steps.find(|(_, (one, other))| one != other) {
        panic!("it differs at step {step}: {one}, and then {other}");
    }
    assert_eq!(one.lines().count(), other.lines().count());
}

#[test]
fn a_cluster_of_which_nobody_asks_anything_writes_no_entry_while_its_agents_beat() {
    let (entries, renewed) = idle(Duration::from_secs(6));
    assert_eq!(entries, 0);
    assert!(renewed > 50, "{renewed}");
}

/// How many seeds may be needed to find a bug.
const ENOUGH: u64 = 60;

/// Plants a bug and tries seeds from `first` on until one finds it: those that lose a leader in
/// the same way, since some bugs show in one way alone.
fn is_found(bug: &str, first: u64) {
    let folder = tempfile::tempdir().unwrap();
    let always = build_always(folder.path());
    let found = (0..ENOUGH).map(|nth| first + nth * WAYS).find_map(|seed| {
        let output = command(seed, &always)
            .env("KELSON_BUG", bug)
            .env("RUST_BACKTRACE", "0")
            .output()
            .unwrap();
        let why = String::from_utf8_lossy(&output.stderr).into_owned();
        (!output.status.success()).then_some((seed, why))
    });
    let (seed, why) = found.expect("one of the seeds finds it");
    let mut why = why.lines().skip_while(|line| !line.contains("panicked at"));
    println!("found by seed {seed}: {}", why.nth(1).unwrap_or_default());
}

/// A test for each bug, with the seed that found it last. Any change of the kernel may make that
/// another one: the test is slower then, and says which.
macro_rules! bugs {
    ($($bug:ident: $first:literal,)*) => {
        mod a_bug_that_a_kernel_has_on_purpose_is_found {
            $(#[test]
            fn $bug() {
                super::is_found(&stringify!($bug).replace('_', "-"), $first);
            })*
        }
    };
}

bugs! {
    answer_before_sync: 1,
    vote_not_saved: 4,
    read_without_barrier: 1,
    unfenced_turn: 11,
    lease_without_majority: 5,
    renewed_while_cut_off: 89,
    retry_without_number: 1,
    answer_of_another: 1,
    answer_before_applied: 1,
    snapshot_not_restored: 2,
    never_silent: 4,
    early_reply: 13,
}
