//! `footprint`: what a task and an agent take of the memory of a whole member.
//!
//! A member as a process, over TLS, with its log on disk, follows a repository, so that the mirror
//! of the reconciler and the instance of the scheduler are in it; simulated agents are in this
//! process. A commit has all Services with no instances, the next one with all. After each, the log
//! is filled until the member has made a snapshot, and the most that it has held is read.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::{Bar, Cluster, Measure, Options, Plot, Report, Series, memory_of, object, peak_memory};
use anyhow::{Context, Result};
use kelson_load_generator::Plan;
use kelson_model::request::{Request, Stage};
use kelson_testkit::{Look, Members, TestRepo, wait_for};
use serde_json::json;

/// Tasks of one Service.
const TASKS: usize = 1000;
/// Agents that share a connection.
const EACH: usize = 20;
/// Bytes of an entry that fills the log.
const BALLAST: usize = 200 << 10;
/// How long it may take until a snapshot is there.
const PATIENCE: Duration = Duration::from_secs(600);

pub(super) fn main() -> Result<()> {
    let sizes = [("agents", 5_000, 200), ("tasks", 1_000_000, 10_000)];
    let (options, [agents, tasks]) = Options::with_sizes(sizes)?;
    let services = tasks.div_ceil(TASKS);
    let tasks = services * TASKS;
    let folder = tempfile::tempdir_in(options.scratch()?)?;
    let repo = TestRepo::init_at(folder.path().join("repo"))?;
    let commit = |instances: usize| {
        for number in 0..services {
            let file = format!("kelson/s{number}.yaml");
            repo.write(&file, manifest(number, instances))?;
        }
        repo.commit("services")
    };
    commit(0)?;
    let home = tempfile::tempdir_in(options.scratch()?)?;
    let members = Members::following_in(home, repo.path(), options.members)?;
    members.cli().ok(&["wait", "s0", "--for", "healthy"])?;
    let pid = members.pid(0).context("the member does not run")?;
    let held = || memory_of(pid).context("the member is gone");
    let peak = || peak_memory(pid).context("the member is gone");
    let alone = held()?;
    let mut cluster = Cluster::with(members, Plan::new(agents, EACH))?;
    let attached = held()?;
    force_snapshot(&mut cluster)?;
    let without = peak()?;
    cluster.wait_for(tasks as u64, |_| commit(TASKS).map(|_| Instant::now()))?;
    cluster.rest(options)?;
    force_snapshot(&mut cluster)?;
    let with = peak()?;

    let each = |name: &str, bytes: u64, count: usize| {
        let series = Series::from_iter([bytes as f64 / count as f64]);
        Measure::of_unit(name, "B", &series)
    };
    let what = format!(
        "{services} Services of {TASKS} tasks from a repository, on {agents} simulated agents, {EACH} per connection; {options}, over TLS; the first member's peak memory through a snapshot of all tasks, minus the same without tasks"
    );
    let mut report = Report::new("footprint", what, options);
    report.measures = vec![
        each("memory per task", with.saturating_sub(without), tasks).p50_at_most(1024.0),
        each("memory per agent", attached.saturating_sub(alone), agents),
    ];
    report.peak_memory = Some(with);
    report.details = json!({"peakWithoutTasksBytes": without});
    let bars: Vec<Bar> = report.measures.iter().map(Bar::from).collect();
    let title = format!("footprint: {tasks} tasks on {agents} agents");
    report.publish(&Plot::new(&title, "red: goal").bars("memory of a member", "B", &bars))
}

/// Fills the log with what changes next to nothing, until the first member has a newer snapshot.
fn force_snapshot(cluster: &mut Cluster) -> Result<()> {
    let (address, folder) = (cluster.address()?, cluster.members.data_dir(0)?.to_owned());
    let before = snapshots(&folder);
    let spec = json!({"ballast": "x".repeat(BALLAST)});
    let stage = Stage {
        source: "bench".to_owned(),
        revision: "0".repeat(40).parse()?,
        part: 0,
        objects: vec![object("Ballast", "default".parse()?, "ballast", spec)],
        prune: Vec::new(),
    };
    wait_for("a snapshot is made", PATIENCE, || {
        if !snapshots(&folder).is_subset(&before) {
            return Ok(Look::Found(()));
        }
        let request = Request::Stage(stage.clone());
        cluster.client.change(&address, request)?;
        Ok(Look::NotYet("there is none".to_owned()))
    })
}

/// The snapshots in a folder and below.
fn snapshots(folder: &Path) -> BTreeSet<PathBuf> {
    let paths = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let found = paths.map(|entry| entry.path()).flat_map(|path| {
        match path.extension().is_some_and(|end| end == "snapshot") {
            true => BTreeSet::from([path]),
            false => snapshots(&path),
        }
    });
    found.collect()
}

fn manifest(number: usize, instances: usize) -> String {
    format!(
        "apiVersion: kelson/v1
kind: Service
metadata: {{name: s{number}}}
spec:
  instances: {instances}
  run: {{command: serve, args: [\"--port\", \"${{PORT}}\"]}}
  resources: {{cpus: 0.02, memory: 15Mi}}
  ports: [{{name: http}}]
"
    )
}
