//! Reads the flags of `cargo xtask release-check`, and runs the steps that they select.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use kelson_testkit::programs;

use super::checkout;
use super::claim::Claim;
use super::results::{Outcome, Results};
use super::steps::{self, Step};
use crate::shell;

/// How many of its last lines a failed step shows.
const TAIL: usize = 60;

/// With these, tests run fewer or other cases, or accept any output.
const NARROWING_VARIABLES: [&str; 5] = [
    "KELSON_BLESS",
    "KELSON_DRILL",
    "KELSON_POLICY_SEED",
    "KELSON_REORGANIZATION_SEED",
    "KELSON_SEEDS",
];

pub(crate) fn run(root: &Path, args: &[&str]) -> Result<()> {
    let steps = steps::all();
    if args == ["--list"] {
        let names = Vec::from_iter(steps.iter().map(|it| it.name));
        println!("{}", serde_json::to_string(&names)?);
        return Ok(());
    }
    let folder = shell::target_dir(root).join("release-check");
    check(root, &folder, &steps, args)
}

/// Runs the selected steps, and fails unless they all have passed. `folder` holds results and logs.
pub(super) fn check(root: &Path, folder: &Path, steps: &[Step], args: &[&str]) -> Result<()> {
    let (mut named, mut first, mut is_status) = (Vec::new(), "HEAD", false);
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match (*arg, steps.iter().find(|it| it.name == *arg)) {
            ("--status", _) => is_status = true,
            ("--since", _) => first = args.next().context("--since needs a commit")?,
            (_, Some(step)) => named.push(step),
            (_, None) => {
                let names = Vec::from_iter(steps.iter().map(|it| it.name)).join(", ");
                bail!("unknown argument \"{arg}\"; use --since COMMIT, --status or one of: {names}")
            }
        }
    }
    fs::create_dir_all(folder)?;
    let accepted = checkout::since(root, first)?;
    // Read again each time, because other checks append to it.
    let read_results = || Results::open(&folder.join("results"), accepted.clone());
    let selected = match named.is_empty() {
        true => Vec::from_iter(steps),
        false => named.clone(),
    };
    let mut elsewhere = Vec::new();
    if !is_status {
        let commit = checkout::clean_head(root)?;
        for step in &selected {
            let is_due = |results: &Results| !named.is_empty() || !results.has_passed(step.name);
            if !is_due(&read_results()?) {
                continue;
            }
            let Some(_claim) = Claim::take(folder, step)? else {
                eprintln!("{} is running in another release-check", step.name);
                elsewhere.push(step.name);
                continue;
            };
            let mut results = read_results()?;
            if is_due(&results) {
                results.record(step.name, run_step(root, folder, step, &commit)?)?;
                eprintln!("{}", results.row(step.name));
            }
        }
    }
    let results = read_results()?;
    println!("{:20} {:9} {:8} {:>8}", "STEP", "RESULT", "COMMIT", "TIME");
    for step in &selected {
        println!("{}", results.row(step.name));
    }
    let names = selected.iter().map(|it| it.name);
    // An earlier result does not answer a request to run a step again.
    let is_unanswered = |name: &str| !named.is_empty() && elsewhere.contains(&name);
    let open = Vec::from_iter(names.filter(|it| !results.has_passed(it) || is_unanswered(it)));
    ensure!(open.is_empty(), "not passed: {}", open.join(", "));
    Ok(())
}

fn run_step(root: &Path, folder: &Path, step: &Step, commit: &str) -> Result<Outcome> {
    let path = folder.join(format!("{}.log", step.name));
    eprintln!("$ {} > {}", step.command.join(" "), path.display());
    let (program, args) = step.command.split_first().context("an empty step")?;
    let (log, started) = (File::create(&path)?, Instant::now());
    let mut command = programs::outside_cargo(program);
    // A test that lacks a prerequisite then fails.
    command.args(args).env("CI", "true").current_dir(root);
    for variable in NARROWING_VARIABLES {
        command.env_remove(variable);
    }
    command.stdin(Stdio::null()).stdout(log.try_clone()?);
    let status = command.stderr(log).status();
    let has_passed = status
        .with_context(|| format!("cannot start {program}"))?
        .success();
    if !has_passed {
        let output = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
        let earlier = output.lines().count().saturating_sub(TAIL);
        output
            .lines()
            .skip(earlier)
            .for_each(|it| eprintln!("{it}"));
    }
    let changed = format!(
        "the checkout changed during {}, so it has no result",
        step.name
    );
    let head = checkout::clean_head(root).context(changed.clone())?;
    ensure!(head == commit, changed);
    Ok(Outcome {
        has_passed,
        commit: head,
        seconds: started.elapsed().as_secs(),
    })
}
