//! `ui`: the web UI in Chromium, on a cluster of 5,000 simulated agents and 100,000 tasks.
//!
//! The scripts in `ui/bench` drive the browser. The baseline for scheduling is the same series of
//! revisions without a browser.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kelson_load_generator::Plan;
use kelson_testkit::programs;
use serde::Deserialize;

use crate::{Cluster, Measure, Options, Report, Series, Tenant, cpu_time_of, peak_memory};

const NAMESPACES: usize = 20;
const REVISIONS: usize = 96;
const MIN_REVISION_PAUSE: Duration = Duration::from_millis(120);
const TASKS_PER_REVISION: u64 = 25;

/// The output of `ui/bench/pages.ts`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Samples {
    load_ms: BTreeMap<String, Vec<f64>>,
    filter_ms: BTreeMap<String, Vec<f64>>,
    /// The part of `filter_ms` between the request and the end of its response.
    response_ms: BTreeMap<String, Vec<f64>>,
    first_load_kb: Vec<f64>,
    heap_mb: Vec<f64>,
}

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("agents", 5_000, 200),
        ("services", 10_000, 200),
        ("tasks", 100_000, 2_000),
        ("repeats", 6, 1),
    ];
    let (options, [agents, services, tasks, repeats]) = Options::with_sizes(sizes)?;
    let ui = programs::workspace()?.join("ui");
    ensure!(
        ui.join("node_modules").is_dir(),
        "run `npm ci` in {} first",
        ui.display()
    );
    let mut cluster = Cluster::raise(
        options,
        Plan {
            zones: 3,
            ..Plan::new(agents, 20)
        },
    )?;
    let (mut objects, each) = (Vec::new(), tasks.div_ceil(services.max(1)) as u64);
    for number in 0..NAMESPACES {
        let (name, services) = (format!("team-{number}"), services.div_ceil(NAMESPACES));
        objects.extend(Tenant::new(&name, services, each)?.objects());
    }
    let (services, tasks) = (objects.len(), objects.len() as u64 * each);
    cluster.place(&objects, tasks)?;
    cluster.rest(options)?;

    let token = cluster
        .members
        .token(&["--role", "admin", "--ttl", "24h"])?;
    let url = format!("https://{}", cluster.address()?);
    let script = |name: &str| {
        let run = format!("import('vite').then((it) => it.runnerImport('./bench/{name}.ts'))");
        let mut node = Command::new("node");
        node.current_dir(&ui)
            .args(["-e", &run])
            .stderr(Stdio::inherit());
        node.env("KELSON_UI_URL", &url)
            .env("KELSON_UI_TOKEN", &token);
        node.env("KELSON_UI_REPEATS", repeats.to_string());
        node
    };
    let output = script("pages").output().context("cannot run node")?;
    ensure!(output.status.success(), "ui/bench/pages.ts failed");
    let what = format!(
        "{agents} simulated agents, {services} Services and {tasks} tasks; {options}, over TLS"
    );
    let mut report = Report::new("ui", what, options);
    let samples: Samples = serde_json::from_slice(&output.stdout)?;
    for (page, times) in &samples.response_ms {
        let times = Series::from_iter(times.iter().copied());
        let measure = Measure::of(format!("response to filter {page}"), &times);
        report.breakdown.push(measure);
    }
    report.measures = browser_measures(samples);
    compare_scheduling(&mut cluster, &mut script("tabs"), repeats, &mut report)?;
    report.peak_memory = peak_memory(cluster.pid()?);
    report.note(
        "the browser, the member and the agents share this host; peak memory is the member's",
    );
    report.publish_times()
}

fn browser_measures(samples: Samples) -> Vec<Measure> {
    let mut measures = Vec::new();
    for (action, pages, goal) in [
        ("load", samples.load_ms, 1e3),
        ("filter", samples.filter_ms, 1e2),
    ] {
        measures.extend(pages.into_iter().map(|(page, times)| {
            Measure::of(format!("{action} {page}"), &Series::from_iter(times)).p50_at_most(goal)
        }));
    }
    for (name, unit, values, goal) in [
        ("first load", "KB", samples.first_load_kb, 400.0),
        ("JavaScript heap", "MB", samples.heap_mb, 200.0),
    ] {
        measures.push(Measure::of_unit(name, unit, &Series::from_iter(values)).p99_at_most(goal));
    }
    measures
}

/// How long tabs wait between refreshes, which grows with the cluster.
fn refresh_period(cluster: &Cluster) -> Result<Duration> {
    let (api, address) = (cluster.client.admin_client(), cluster.address()?);
    let cursor = api.ask(&address, "GET", "/v1/changes", "")?;
    let pause = cursor.get("pauseMs").and_then(serde_json::Value::as_u64);
    pause.map(Duration::from_millis).context("no pauseMs")
}

#[derive(Default)]
struct Scheduling {
    mean_ms: Series,
    cpu_percent: Series,
}

impl Scheduling {
    fn sample(&mut self, cluster: &mut Cluster, namespace: &str) -> Result<()> {
        let pid = cluster.pid()?;
        let cpu = || cpu_time_of(pid).context("cannot read the member's CPU time");
        // One sample spans at least two refreshes of every tab.
        let pause = refresh_period(cluster)?.div_f64(REVISIONS as f64 / 2.0);
        let (started, cpu_before, mut took) = (Instant::now(), cpu()?, Duration::ZERO);
        for service in Tenant::new(namespace, REVISIONS, TASKS_PER_REVISION)?.objects() {
            took += cluster.place(&[service], TASKS_PER_REVISION)?.took();
            std::thread::sleep(pause.max(MIN_REVISION_PAUSE));
        }
        self.mean_ms.push(took.div_f64(REVISIONS as f64));
        let share = cpu()?
            .saturating_sub(cpu_before)
            .div_duration_f64(started.elapsed());
        self.cpu_percent.push_value(share * 100.0);
        Ok(())
    }

    fn measures(&self, condition: &str) -> [Measure; 2] {
        [
            Measure::of(
                format!("start {TASKS_PER_REVISION} tasks {condition}"),
                &self.mean_ms,
            ),
            Measure::of_unit(format!("member CPU {condition}"), "%", &self.cpu_percent),
        ]
    }
}

fn compare_scheduling(
    cluster: &mut Cluster,
    tabs: &mut Command,
    pairs: usize,
    report: &mut Report,
) -> Result<()> {
    let (mut alone, mut watched) = (Scheduling::default(), Scheduling::default());
    // The order ABBA cancels the growth of the cluster.
    let order = [false, true, true, false].into_iter().cycle();
    for (number, has_tabs) in order.take(2 * pairs).enumerate() {
        let namespace = format!("sample-{number}");
        match has_tabs {
            true => {
                let period = refresh_period(cluster)?.as_millis();
                tabs.env("KELSON_UI_REFRESH_MS", period.to_string());
                with_tabs(tabs, || watched.sample(cluster, &namespace))?;
            }
            false => alone.sample(cluster, &namespace)?,
        }
    }
    let pairs = watched.mean_ms.values().iter().zip(alone.mean_ms.values());
    let slowdown: Series = pairs
        .map(|(with, without)| (with / without - 1.0) * 100.0)
        .collect();
    let slowdown = Measure::of_unit("scheduling slowdown with ten tabs", "%", &slowdown);
    report.measures.push(slowdown.p50_at_most(5.0));
    report.breakdown.extend(watched.measures("with ten tabs"));
    report.reference.extend(alone.measures("without a browser"));
    Ok(())
}

/// The script prints a line when its tabs are open, and exits when its stdin closes.
fn with_tabs(script: &mut Command, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let mut child = script
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let ready = child
        .stdout
        .as_mut()
        .and_then(|it| BufReader::new(it).lines().next()?.ok());
    let outcome = ready.context("the tabs did not open").and_then(|_| work());
    ensure!(child.wait()?.success(), "ui/bench/tabs.ts failed");
    outcome
}
