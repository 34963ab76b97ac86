//! `fleet`: the first sync of 1,000 instances of five objects, and a change to one instance's file.
//!
//! The commits are made beforehand. The clock starts when the branch of a real `kelson dev` moves,
//! and stops when the kernel's watch has shown every Service that the commit changes. The
//! reference, in the same run, is a fleet of ten instances.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::{Dev, TestRepo, http};
use serde_json::Value;

use crate::{Measure, Options, Report, Series, Watch, move_branch, peak_memory};

const PATIENCE: Duration = Duration::from_secs(600);
/// After this long without a changed object, the cluster counts as idle.
const QUIET: Duration = Duration::from_secs(2);
/// The number of Services per instance.
const SERVICES: usize = 5;
/// The number of instances in the reference.
const FEW: usize = 10;

/// The results for one size.
struct Run {
    first_sync: Series,
    changes: Series,
    /// The kernel's peak memory, in bytes.
    memory: Option<u64>,
}

pub(super) fn main() -> Result<()> {
    let sizes = [("instances", 1_000, 100), ("changes", 15, 5)];
    let (options, [instances, changes]) = Options::with_sizes(sizes)?;
    ensure!(instances > 0 && changes > 0, "the sizes must be at least 1");
    let scratch = options.scratch()?;
    crate::compile_cache::fill()?;
    let (few, many) = (
        run(&scratch, FEW, changes)?,
        run(&scratch, instances, changes)?,
    );

    let what = format!(
        "a fleet of {instances} instances with {SERVICES} Services each, synced by a real \
         `kelson dev`; one first sync, then {changes} changes; peak memory is the kernel's"
    );
    let mut report = Report::new("fleet", what, options);
    let reference = Measure::of(format!("one changed file of {FEW}"), &few.changes);
    report.measures = vec![
        Measure::of("first sync", &many.first_sync).p50_at_most(20_000.0),
        Measure::of("one changed file", &many.changes)
            .against(&reference)
            .ratio_at_most(1.2),
    ];
    let first_sync = Measure::of(format!("first sync of {FEW}"), &few.first_sync);
    report.reference = vec![reference, first_sync];
    report.peak_memory = many.memory;
    report.note("the Services have `instances: 0`, so that only the control plane is measured");
    report.publish_times()
}

fn run(scratch: &Path, instances: usize, changes: usize) -> Result<Run> {
    let folder = tempfile::tempdir_in(scratch)?;
    let repo = TestRepo::init_at(folder.path().join("repo"))?;
    let empty = repo.commit_file("README.md", "a fleet\n", "nothing yet")?;
    let first = commit_fleet(&repo, instances)?;
    let mut commits = Vec::new();
    for round in 1..=changes {
        let (path, vars) = (file(round % instances), variables(round));
        commits.push(repo.commit_file(&path, vars, "one change")?);
    }
    repo.rewind(&empty)?;

    let dev = Dev::builder()
        .repo(repo.path())
        .data_dir(folder.path().join("data"))
        .start()?;
    dev.wait_until("the empty revision is applied", PATIENCE, |status| {
        kelson_testkit::status::source_is(status, "applied", &empty)
    })?;
    let watch = Watch::open(&http::Client::default(), dev.address(), "kinds=object")?;
    let sample = |commit: &str, round: usize, services: usize| -> Result<Duration> {
        watch.quiet(QUIET, PATIENCE)?;
        let begun = Instant::now();
        move_branch(repo.path(), commit)?;
        let end = until_accepted(&watch, round, services).with_context(|| dev.tail())?;
        Ok(end.saturating_duration_since(begun))
    };
    let first_sync = Series::take(1, |_| sample(&first, 0, instances * SERVICES))?;
    let mut changes = Series::default();
    for (round, commit) in (1..).zip(&commits) {
        changes.push(sample(commit, round, SERVICES)?);
    }
    let mut processes = dev.processes().into_iter();
    let kernel = processes.find(|it| it.is_kelson("kernel"));
    Ok(Run {
        first_sync,
        changes,
        memory: kernel.and_then(|it| peak_memory(it.pid)),
    })
}

/// Returns when the watch had shown this many Services of a round.
fn until_accepted(watch: &Watch, round: usize, services: usize) -> Result<Instant> {
    let (round, begun, mut seen) = (round.to_string(), Instant::now(), BTreeSet::new());
    let is_of_round = |row: &&Value| {
        let found = row.pointer("/spec/run/env/ROUND");
        found.and_then(Value::as_str) == Some(round.as_str())
    };
    loop {
        let batch = watch.next(PATIENCE.saturating_sub(begun.elapsed()));
        let batch = batch.with_context(|| format!("{} of {services} Services", seen.len()))?;
        let rows = batch.rows_of("object").filter(is_of_round);
        seen.extend(rows.filter_map(|it| it.get("key")).map(Value::to_string));
        if seen.len() >= services {
            return Ok(batch.at);
        }
    }
}

fn commit_fleet(repo: &TestRepo, instances: usize) -> Result<String> {
    let write = |folder: &str, kind: &str, name: &str, spec: &str| {
        let head = format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {name}}}");
        repo.write(
            &format!("{folder}/{name}.yaml"),
            format!("{head}\nspec: {{{spec}}}\n"),
        )
    };
    let service = "instances: 0, resources: {cpus: 0.01, memory: 16Mi}, \
                   run: {command: sleep, args: ['86400'], env: {ROUND: \"$(vars.round)\"}}";
    for number in 0..SERVICES {
        write("kelson/base", "Service", &format!("s{number}"), service)?;
    }
    write(
        "kelson",
        "Overlay",
        "app",
        "bases: [base], vars: {round: 0}",
    )?;
    let fleet = "overlay: app, each: {files: 'customers/*.yaml'}";
    write("kelson", "Environment", "customers", fleet)?;
    for number in 0..instances {
        repo.write(&file(number), variables(0))?;
    }
    repo.commit("the fleet")
}

fn file(number: usize) -> String {
    format!("customers/c{number:04}.yaml")
}

fn variables(round: usize) -> String {
    format!("vars: {{round: {round}}}\n")
}
