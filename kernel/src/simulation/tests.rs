//! Runs a few seeds, each in its own process. Set `KELSON_SEEDS=1000-20000` for more.
//!
//! Tokio and the standard collections take a random seed from the OS, which affects wake-up order.
//! Each process therefore runs with a `getrandom` that returns constant bytes.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use kelson_testkit::programs::build_preload;
use parking_lot::Mutex;

use super::run::{FAILURE_MODES, idle, run};

/// The constant `getrandom`. It is in C because it must be loaded before any Rust code runs.
const FIXED_RANDOM_C: &str = "#include <string.h>\n#include <sys/types.h>\n\
    ssize_t getrandom(void *to, size_t length, unsigned flags) { memset(to, 42, length); return length; }\n";

/// The seeds to run, `FIRST-LAST`.
fn seeds() -> RangeInclusive<u64> {
    let Ok(asked) = std::env::var("KELSON_SEEDS") else {
        return 1..=12;
    };
    let (first, last) = asked.split_once('-').expect("KELSON_SEEDS=FIRST-LAST");
    first.parse().unwrap()..=last.parse().unwrap()
}

fn build_fixed_random(directory: &Path) -> PathBuf {
    build_preload(directory, "always", FIXED_RANDOM_C).unwrap()
}

/// Runs a seed in a process of its own.
fn run_in_subprocess(seed: u64, fixed_random: &Path, has_steps: bool) -> Output {
    let mut command = command(seed, fixed_random);
    if has_steps {
        command.env("KELSON_STEPS", "1");
    }
    command.output().unwrap()
}

fn command(seed: u64, fixed_random: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "simulation::tests::one_seed", "--nocapture"]);
    command.env("KELSON_SEED", seed.to_string());
    command.env("LD_PRELOAD", fixed_random);
    command
}

/// The result that a subprocess printed.
fn summary(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout);
    let lines = text.lines().filter(|line| line.starts_with('|'));
    lines.fold(String::new(), |mut all, line| {
        writeln!(all, "{line}").unwrap();
        all
    })
}

/// The entry point of the subprocesses.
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

/// Events that some seed must exercise, or the test proves nothing about them.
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
fn random_faults_lose_and_duplicate_no_acknowledged_write_and_states_converge() {
    let directory = tempfile::tempdir().unwrap();
    let fixed_random = build_fixed_random(directory.path());
    let next = Mutex::new(seeds());
    let seen = Mutex::new(BTreeMap::<String, u64>::new());
    let work = || {
        loop {
            let Some(seed) = next.lock().next() else {
                return;
            };
            let output = run_in_subprocess(seed, &fixed_random, false);
            assert!(
                output.status.success(),
                "again: KELSON_SEEDS={seed}-{seed} cargo test -p kelson-kernel --lib random_faults_lose\n{}{}",
                summary(&output),
                String::from_utf8_lossy(&output.stderr)
            );
            let reported = summary(&output);
            let counts = reported.lines().last().unwrap().trim_start_matches("| ");
            println!("seed {seed}: {counts}");
            let counts: BTreeMap<String, u64> = serde_json::from_str(counts).unwrap();
            for (what, count) in counts {
                *seen.lock().entry(what).or_default() += count;
            }
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(work);
        scope.spawn(work);
    });
    let seen = seen.into_inner();
    let is_missing = |what: &&str| seen.get(*what).is_none_or(|count| *count == 0);
    let missing: Vec<&str> = EXERCISED.into_iter().filter(is_missing).collect();
    // A short, explicit seed range need not cover every event.
    assert!(
        missing.is_empty() || std::env::var_os("KELSON_SEEDS").is_some(),
        "{missing:?} never happened: {seen:?}"
    );
}

#[test]
fn a_seed_reproduces_its_run_exactly() {
    let directory = tempfile::tempdir().unwrap();
    let fixed_random = build_fixed_random(directory.path());
    let [one, other] = [(); 2].map(|()| summary(&run_in_subprocess(7, &fixed_random, true)));
    assert!(one.lines().count() > 100, "{one}");
    let mut steps = one.lines().zip(other.lines()).enumerate();
    if let Some((step, (one, other))) = steps.find(|(_, (one, other))| one != other) {
        panic!("it differs at step {step}: {one}, and then {other}");
    }
    assert_eq!(one.lines().count(), other.lines().count());
}

#[test]
fn an_idle_cluster_writes_no_entries_for_heartbeats() {
    let (entries, renewed) = idle(Duration::from_secs(6));
    assert_eq!(entries, 0);
    assert!(renewed > 50, "{renewed}");
}

/// How many seeds may be needed to find a bug.
const MAX_SEEDS: u64 = 60;

/// Injects a bug and tries seeds from `first` until one detects it. Only seeds with the same leader
/// failure mode are tried, since some bugs appear in just one.
fn is_found(bug: &str, first: u64) {
    let directory = tempfile::tempdir().unwrap();
    let fixed_random = build_fixed_random(directory.path());
    let found = (0..MAX_SEEDS)
        .map(|nth| first + nth * FAILURE_MODES)
        .find_map(|seed| {
            let output = command(seed, &fixed_random)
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

/// Defines a test per bug, with the seed that last detected it. After a kernel change, the test may
/// take longer and print a new seed.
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
