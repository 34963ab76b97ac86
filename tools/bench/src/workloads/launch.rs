//! `launch`: how long real containers and processes take to start, beside Podman and an earlier
//! release.
//!
//! Kelson's clock runs from the branch update until the kernel reports the tasks as running.
//! Everything runs in a network namespace with only a loopback registry.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use kelson_testkit::containers::{self, ImageBuilder, Registry};
use kelson_testkit::{Dev, TestRepo, http, programs};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::podman::Podman;
use crate::{Measure, Options, Report, Series, Watch, move_branch};

const DEADLINE: Duration = Duration::from_secs(120);
const QUIET: Duration = Duration::from_millis(500);
/// Starts from the cached image after each pull.
const CACHED_STARTS: usize = 5;

pub(super) fn main() -> Result<()> {
    let sizes = [("runs", 5, 1), ("processes", 200, 200)];
    let (options, [runs, processes]) = Options::with_sizes(sizes)?;
    let released: PathBuf = std::env::var_os("KELSON_RELEASED_BINARY")
        .context("set KELSON_RELEASED_BINARY to a release build of the version to compare with")?
        .into();
    containers::isolate_process()?;
    let (scratch, current) = (options.scratch()?, programs::kelson()?);
    let registry = Registry::start()?;
    let image = build_image(&registry)?;
    let container =
        json!({"run": {"image": image}, "ports": [{"name": "http", "containerPort": 80}]});
    // Each pair is Kelson and its reference.
    let [mut pulled, mut cached, mut burst] = <[[Series; 2]; 3]>::default();
    let mut memory = Series::default();
    for _ in 0..runs {
        let (mut node, podman) = (Node::start(&current, &scratch)?, Podman::new(&scratch)?);
        for start in 0..=CACHED_STARTS {
            let [ours, theirs] = if start == 0 { &mut pulled } else { &mut cached };
            ours.push(node.deploy(container.clone(), 1)?);
            theirs.push(podman.run(&image)?);
        }
        drop((node, podman));
        for (program, times) in [&current, &released].into_iter().zip(&mut burst) {
            let mut node = Node::start(program, &scratch)?;
            times.push(node.deploy(sleeper(), processes)?);
            if *program == current {
                memory.push_value(node.shim_kibibytes()?);
            }
        }
    }
    let what = format!(
        "{runs} alternating runs on an empty store: one pull, {CACHED_STARTS} cached starts with a published port, and {processes} processes"
    );
    let mut report = Report::new("launch", what, options);
    for (name, peer, goal, [ours, theirs]) in [
        ("start from a cached image", "podman run", 0.5, cached),
        ("pull, unpack and start", "podman run", 1.0, pulled),
    ] {
        let reference = Measure::of(format!("{name}: {peer}"), &theirs);
        let measure = Measure::of(name, &ours).against(&reference);
        report.measures.push(measure.ratio_at_most(goal));
        report.reference.push(reference);
    }
    let (name, [ours, earlier]) = ("start all processes", burst);
    report.measures.push(Measure::of(name, &ours));
    let earlier = Measure::of(format!("{name}: the earlier release"), &earlier);
    report.reference.push(earlier);
    let shim = Measure::of_unit("PSS of an idle shim", "KiB", &memory);
    report.measures.push(shim.p50_at_most(512.0));
    report.publish_times()
}

/// BusyBox, a layer of many small files and a layer of large binaries.
fn build_image(registry: &Registry) -> Result<String> {
    let packages = programs::workspace()?.join("target/test-packages");
    let mut image = ImageBuilder::busybox()?;
    for name in ["postgresql", "prometheus"] {
        image = image
            .layer()?
            .copy(packages.join(name), &format!("/opt/{name}"))?;
    }
    Ok(image
        .cmd(&["sleep", "600"])
        .push(registry, "app:1")?
        .reference)
}

fn sleeper() -> Value {
    json!({"run": {"command": "sleep", "args": ["600"]}})
}

/// `kelson dev` with a warm scheduler.
struct Node {
    dev: Dev,
    watch: Watch,
    repo: TestRepo,
    running: BTreeSet<String>,
    _folder: TempDir,
}

impl Node {
    fn start(program: &Path, scratch: &Path) -> Result<Self> {
        let folder = tempfile::tempdir_in(scratch)?;
        let repo = TestRepo::init_at(folder.path().join("repo"))?;
        repo.commit_file(
            "kelson/first.yaml",
            manifest("first", sleeper(), 0),
            "first",
        )?;
        repo.switch_to_new("next")?;
        let dev = Dev::builder().program(program).repo(repo.path());
        let dev = dev.args([
            "--branch",
            "main",
            "--agent-cpus",
            "1000",
            "--agent-memory",
            "1Ti",
        ]);
        let dev = dev.data_dir(folder.path().join("data")).start()?;
        let mut node = Self {
            watch: Watch::open(&http::Client::default(), dev.address(), "kinds=task")?,
            dev,
            repo,
            running: BTreeSet::new(),
            _folder: folder,
        };
        node.deploy(sleeper(), 1)?;
        Ok(node)
    }

    /// Adds a Service, and returns the time until all of its tasks run.
    fn deploy(&mut self, spec: Value, instances: usize) -> Result<Duration> {
        let wanted = self.running.len() + instances;
        let name = format!("s{wanted}");
        let file = format!("kelson/{name}.yaml");
        let commit = self
            .repo
            .commit_file(&file, manifest(&name, spec, instances), &name)?;
        // The other contender's dirty pages must not count against this one.
        rustix::fs::sync();
        self.watch.quiet(QUIET, DEADLINE)?;
        let begun = Instant::now();
        move_branch(self.repo.path(), &commit)?;
        while self.running.len() < wanted {
            let batch = self.watch.next(DEADLINE).with_context(|| self.dev.tail())?;
            let running = batch
                .rows_of("task")
                .filter(|it| it.get("state").is_some_and(|it| it == "running"));
            self.running
                .extend(running.filter_map(|it| Some(it.get("id")?.to_string())));
        }
        Ok(begun.elapsed())
    }

    /// The mean proportional set size of the shims.
    fn shim_kibibytes(&self) -> Result<f64> {
        let mut total = 0.0;
        for shim in self
            .dev
            .processes()
            .iter()
            .filter(|it| it.is_kelson("shim"))
        {
            let maps = fs::read_to_string(format!("/proc/{}/smaps_rollup", shim.pid))?;
            let size = maps
                .split_whitespace()
                .skip_while(|it| *it != "Pss:")
                .nth(1);
            total += size.context("smaps_rollup has no Pss")?.parse::<f64>()?;
        }
        Ok(total / self.running.len() as f64)
    }
}

fn manifest(name: &str, mut spec: Value, instances: usize) -> String {
    if let Some(spec) = spec.as_object_mut() {
        spec.insert("instances".into(), instances.into());
        spec.insert("resources".into(), json!({"cpus": 1, "memory": "64Mi"}));
    }
    json!({"apiVersion": "kelson/v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
        .to_string()
}
