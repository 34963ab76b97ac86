//! `peers`: Kelson, Nomad and the Kubernetes control plane on the same work in the same run.
//!
//! The contenders alternate, each on an empty data directory, in a network namespace with only
//! loopback. `README.md` lists where their work differs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::arg;
use kelson_testkit::containers;
use serde_json::{Value, json};

use crate::measure::rounded;
use crate::peers::{
    Host, KUBERNETES, Kelson, NOMAD, Nomad, Runner, commit_to_running, first_to_last_binding,
};
use crate::{Measure, Options, Report, Series};

const PARTS: [&str; 5] = ["start", "burst", "memory", "schedule", "schedule-3"];
/// Timed single starts per run, after one that is not timed.
const SINGLE_STARTS: usize = 5;
/// How long a new instance idles before its memory is read and the burst is submitted.
const SETTLE: Duration = Duration::from_secs(10);

const NOTES: [&str; 5] = [
    "Kelson's times include `git commit`; Nomad's start with the HTTP request that registers the job",
    "both capture task output; Kelson also creates a cgroup per task where it can, while Nomad runs without cgroups",
    "Kelson's scheduling time covers reading the commit, creating and placing the tasks, and recording them as running; its simulated agents share the host and start no processes",
    "kube-scheduler's time covers only the first to the last binding, without object creation, startup, controllers or kubelets; it scores nodes with its default plugins and writes an event per pod",
    "Kubernetes has one etcd member in both comparisons, and etcd 3.4.16 is too old for consistent reads from the API server's cache",
];

/// What to run.
struct Setup {
    only: Option<String>,
    runs: usize,
    processes: usize,
    tasks: usize,
    agents: usize,
    scratch: PathBuf,
}

/// One contender's samples on one machine.
#[derive(Default)]
struct HostSamples {
    start: Series,
    burst: Series,
    idle: Series,
    loaded: Series,
}

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("runs", 3, 1),
        ("processes", 200, 10),
        ("tasks", 5_000, 200),
        ("agents", 1_000, 40),
    ];
    let flags = [
        arg!(--only <PART> "Run one part").value_parser(PARTS),
        arg!(--alone "Run only Kelson"),
    ];
    let (mut options, matches, sizes) = Options::with_flags(flags, sizes);
    ensure!(!sizes.contains(&0), "every size must be at least 1");
    let [runs, processes, tasks, agents] = sizes;
    let setup = Setup {
        only: matches.get_one::<String>("only").cloned(),
        runs,
        processes,
        tasks,
        agents,
        scratch: options.scratch()?,
    };
    let has_peers = !matches.get_flag("alone");
    // A partial run must not replace the stored results.
    options.is_quick |= options.kept_as.is_none() && (setup.only.is_some() || !has_peers);
    let on_host = ["start", "burst", "memory"].iter().any(|it| setup.has(it));
    let schedules = setup.has("schedule") || setup.has("schedule-3");
    let nomad = (has_peers && on_host).then(|| NOMAD.install());
    let kubernetes = (has_peers && schedules).then(|| KUBERNETES.install());
    let (nomad, kubernetes) = (nomad.transpose()?, kubernetes.transpose()?);
    containers::isolate_process()?;

    let what = format!(
        "{runs} alternating runs: 1 and {processes} real processes, and {tasks} tasks on {agents} simulated machines"
    );
    let mut report = Report::new("peers", what, options);
    crate::compile_cache::fill()?;
    if on_host {
        setup.compare_hosts(nomad.as_deref(), &mut report)?;
    }
    if schedules {
        setup.compare_schedulers(kubernetes.as_deref(), &mut report)?;
    }
    if has_peers {
        let packages = [NOMAD.0, KUBERNETES.0].concat().join(", ");
        report.note(format!("peers from conda-forge: {packages}"));
        report.notes.extend(NOTES.map(String::from));
    }
    report.publish_times()
}

impl Setup {
    fn has(&self, part: &str) -> bool {
        self.only.as_deref().is_none_or(|only| only == part)
    }

    fn compare_hosts(&self, nomad: Option<&Path>, report: &mut Report) -> Result<()> {
        let scratch = self.scratch.as_path();
        let (mut ours, mut theirs) = (HostSamples::default(), HostSamples::default());
        for run in 1..=self.runs {
            eprintln!("real processes: run {run} of {}", self.runs);
            self.sample(|| Kelson::start(scratch), &mut ours)?;
            if let Some(binaries) = nomad {
                self.sample(|| Nomad::start(binaries, scratch), &mut theirs)?;
            }
        }
        let single = "start one process";
        let burst = format!("start {} processes", self.processes);
        let loaded = format!("PSS with {} tasks", self.processes);
        let rows = [
            (single, "ms", Some(10.0), ours.start, theirs.start),
            (burst.as_str(), "ms", Some(50.0), ours.burst, theirs.burst),
            ("idle PSS", "MiB", Some(1.0), ours.idle, theirs.idle),
            (loaded.as_str(), "MiB", None, ours.loaded, theirs.loaded),
        ];
        for (name, unit, factor, ours, theirs) in rows {
            let reference = summarize(report, &format!("{name}: Nomad"), unit, &theirs);
            let measure = summarize(report, name, unit, &ours);
            let compared = measure.map(|it| compare(it, reference.as_ref(), factor));
            report.measures.extend(compared);
            report.reference.extend(reference);
        }
        Ok(())
    }

    /// Takes one run's samples. Single starts get their own instance, so that the memory figure
    /// holds exactly the tasks of the burst.
    fn sample<R: Runner + 'static>(
        &self,
        start: impl Fn() -> Result<R>,
        samples: &mut HostSamples,
    ) -> Result<()> {
        if self.has("start") {
            let mut host = Host::new(start()?, &self.scratch)?;
            host.launch(1)?;
            for _ in 0..SINGLE_STARTS {
                samples.start.push(host.launch(1)?);
            }
        }
        if self.has("burst") || self.has("memory") {
            let mut host = Host::new(start()?, &self.scratch)?;
            std::thread::sleep(SETTLE);
            let idle = host.memory()?;
            samples.burst.push(host.launch(self.processes)?);
            if self.has("memory") {
                std::thread::sleep(SETTLE / 2);
                samples.idle.push_value(idle);
                samples.loaded.push_value(host.memory()?);
            }
        }
        Ok(())
    }

    fn compare_schedulers(&self, kubernetes: Option<&Path>, report: &mut Report) -> Result<()> {
        let (scratch, agents, tasks) = (self.scratch.as_path(), self.agents, self.tasks);
        let [mut one, mut three, mut theirs] = <[Series; 3]>::default();
        for run in 1..=self.runs {
            eprintln!("scheduling: run {run} of {}", self.runs);
            if self.has("schedule") {
                one.push(commit_to_running(scratch, 1, agents, tasks)?);
            }
            if let Some(binaries) = kubernetes {
                theirs.push(first_to_last_binding(binaries, scratch, agents, tasks)?);
            }
            if self.has("schedule-3") {
                three.push(commit_to_running(scratch, 3, agents, tasks)?);
            }
        }
        let name = format!("bind {tasks} pods: kube-scheduler");
        let reference = summarize(report, &name, "ms", &theirs);
        for (members, factor, ours) in [("one member", 200.0, one), ("three members", 50.0, three)]
        {
            let name = format!("run {tasks} tasks, {members}");
            let measure = summarize(report, &name, "ms", &ours);
            let compared = measure.map(|it| compare(it, reference.as_ref(), Some(factor)));
            report.measures.extend(compared);
        }
        report.reference.extend(reference);
        Ok(())
    }
}

/// Records the samples and their spread in `details`. Returns `None` for a part that did not run.
fn summarize(
    report: &mut Report,
    name: &str,
    unit: &'static str,
    series: &Series,
) -> Option<Measure> {
    if series.values().is_empty() {
        return None;
    }
    let [min, median, max] = [0, 50, 100].map(|percent| rounded(series.percentile(percent)));
    eprintln!("{name}: median {median} {unit}, from {min} to {max}");
    let samples: Vec<f64> = series.values().iter().copied().map(rounded).collect();
    let entry = json!({
        "name": name,
        "unit": unit,
        "min": min,
        "median": median,
        "max": max,
        "samples": samples,
    });
    match report.details.as_array_mut() {
        Some(entries) => entries.push(entry),
        None => report.details = Value::Array(vec![entry]),
    }
    Some(Measure::of_unit(name, unit, series))
}

/// Adds the ratio to the peer, and the goal of beating it by `factor`.
fn compare(measure: Measure, peer: Option<&Measure>, factor: Option<f64>) -> Measure {
    match (peer, factor) {
        (Some(peer), Some(factor)) => measure.against(peer).ratio_at_most(1.0 / factor),
        (Some(peer), None) => measure.against(peer),
        (None, _) => measure,
    }
}
