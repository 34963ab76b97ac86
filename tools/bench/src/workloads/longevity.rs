//! `longevity`: whether the memory and disk use of `kelson dev` level off, over 20,000 commits that
//! each update a Service and rerun a Job with real processes.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use kelson_testkit::{Dev, TestRepo, http};
use serde_json::{Value, json};

use crate::{Bar, Measure, Options, Plot, Report, Series, Watch, memory_of};

const PATIENCE: Duration = Duration::from_secs(120);
const SAMPLES: usize = 100;
/// Growth per commit that counts as level: 5 MB over a quarter of a full run.
const LEVEL_BYTES: f64 = 1000.0;

/// Bytes in use after some commits.
struct Sample {
    commits: usize,
    memory: u64,
    disk: u64,
}

pub(super) fn main() -> Result<()> {
    let (options, [commits]) = Options::with_sizes([("commits", 20_000, 200)])?;
    let folder = tempfile::tempdir_in(options.scratch()?)?;
    let repo = TestRepo::init_at(folder.path().join("repo"))?;
    crate::compile_cache::fill()?;
    repo.commit_file("kelson/app.yaml", manifests(0), "the first version")?;
    let data_dir = folder.path().join("data");
    let dev = Dev::builder().repo(repo.path()).data_dir(&data_dir);
    let dev = dev.start()?;
    let watch = Watch::open(&http::Client::default(), dev.address(), "kinds=object")?;
    await_round(&watch, 0)?;
    let mut samples = Vec::new();
    for round in 1..=commits {
        repo.commit_file("kelson/app.yaml", manifests(round), "another version")?;
        await_round(&watch, round).with_context(|| format!("commit {round}: {}", dev.tail()))?;
        if round % commits.div_ceil(SAMPLES) == 0 {
            let processes = dev.processes();
            let sample = Sample {
                commits: round,
                memory: processes.iter().filter_map(|it| memory_of(it.pid)).sum(),
                disk: disk_use(&data_dir),
            };
            let (memory, disk) = (sample.memory >> 10, sample.disk >> 10);
            eprintln!("{round} commits: {memory} KiB of memory, {disk} KiB of disk");
            samples.push(sample);
        }
    }
    publish(options, commits, &samples)
}

fn publish(options: Options, commits: usize, samples: &[Sample]) -> Result<()> {
    let what = format!(
        "{commits} commits to `kelson dev`, each of which replaces a Service's task and reruns a Job; growth is the difference between the peaks of two quarters of the run"
    );
    let mut report = Report::new("longevity", what, options);
    let quarters = Vec::from_iter(samples.chunks(samples.len().div_ceil(4).max(1)));
    let memory: fn(&Sample) -> u64 = |it| it.memory;
    for (name, bytes) in [("memory", memory), ("disk", |it| it.disk)] {
        let peaks = quarters.iter().filter_map(|it| it.iter().map(bytes).max());
        let peaks = Vec::from_iter(peaks.map(|it| it as f64));
        let growth = |quarter: &str, pair: Option<&[f64; 2]>| {
            let growth = pair.map(|[before, after]| (after - before) * 4.0 / commits as f64);
            let name = format!("{name} growth per commit, {quarter} quarter");
            Measure::of_unit(name, "B", &Series::from_iter(growth))
        };
        report.reference.push(growth("second", peaks.first_chunk()));
        let last = growth("last", peaks.last_chunk());
        report.measures.push(last.p50_at_most(LEVEL_BYTES));
    }
    report.peak_memory = samples.iter().map(memory).max();
    let row = |it: &Sample| json!({"commits": it.commits, "memory": it.memory, "disk": it.disk});
    report.details = samples.iter().map(row).collect();
    report.note("memory is the anonymous RSS of all processes; disk is the data directory");
    let bars = Vec::from_iter(
        report
            .measures
            .iter()
            .chain(&report.reference)
            .map(Bar::from),
    );
    let plot = Plot::new(&format!("longevity: {commits} commits"), "red: goal");
    report.publish(&plot.bars("growth per commit", "B", &bars))
}

fn manifests(round: usize) -> String {
    format!(
        "apiVersion: kelson/v1
kind: Service
metadata: {{name: web}}
spec:
  run: {{command: sleep, args: [\"86400\"], env: {{ROUND: \"{round}\"}}}}
  resources: {{cpus: 0.01, memory: 8Mi}}
  update: {{minHealthyTime: 0s}}
---
apiVersion: kelson/v1
kind: Job
metadata: {{name: migrate}}
spec:
  run: {{command: echo, args: [done], env: {{ROUND: \"{round}\"}}}}
  resources: {{cpus: 0.01, memory: 8Mi}}
"
    )
}

/// Waits until both workloads are healthy in the version of this round.
fn await_round(watch: &Watch, round: usize) -> Result<()> {
    let (round, mut pending) = (round.to_string(), vec!["web", "migrate"]);
    while !pending.is_empty() {
        for row in watch.next(PATIENCE)?.rows_of("object") {
            let text = |pointer| row.pointer(pointer).and_then(Value::as_str);
            if text("/spec/run/env/ROUND") == Some(&round) && text("/health") == Some("Healthy") {
                pending.retain(|name| text("/key/name") != Some(name));
            }
        }
    }
    Ok(())
}

/// The allocated bytes under a path, without following links. Files that vanish count as empty.
fn disk_use(path: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt as _;
    let Ok(metadata) = path.symlink_metadata() else {
        return 0;
    };
    let entries = metadata.is_dir().then(|| path.read_dir().ok()).flatten();
    let entries = entries.into_iter().flatten().flatten();
    metadata.blocks() * 512 + entries.map(|it| disk_use(&it.path())).sum::<u64>()
}
