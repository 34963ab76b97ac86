//! `autoscale`: a load step and a request trace beside Kubernetes' HPA, a start from zero beside
//! Podman, and the cost of idle Services.
//!
//! Kelson serves real requests with real containers. At the same time, the HPA can read the same
//! load without delay, and its pods count as ready immediately.

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::arg;
use kelson_load_generator::Plan;
use kelson_model::object::Namespace;
use kelson_testkit::autoscaled;
use kelson_testkit::containers::{self, Registry};
use serde_json::json;

use crate::peers::{Autoscaled, Hpa, KUBERNETES, Tasks};
use crate::podman::Podman;
use crate::traffic::arrivals::Arrivals;
use crate::{Cluster, Measure, Options, Report, Series, service_with};

const PARTS: [&str; 4] = ["step", "trace", "zero", "idle"];
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const MAX_TASKS: usize = 100;
/// The HPA's period in seconds, over which the steps of several runs are spread.
const HPA_PERIOD: usize = 15;
const STARTS_PER_RUN: usize = 5;
const IDLE_TIME: Duration = Duration::from_secs(60);

struct Setup {
    scratch: PathBuf,
    kubernetes: PathBuf,
    image: String,
    runs: usize,
}

/// How a contender followed a load.
#[derive(Default)]
struct Score {
    /// For how long the requests of the last second exceeded the target of the ready tasks.
    overloaded: Duration,
    last_overload: Duration,
    task_seconds: f64,
}

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("runs", 3, 1),
        ("seconds", 3600, 120),
        ("target", 5, 5),
        ("services", 10_000, 200),
    ];
    let flags = [
        arg!(--only <PART> "Run one part").value_parser(PARTS),
        arg!(--trace <FILE> "CSV with a request's time in the first column")
            .required_if_eq("only", "trace"),
    ];
    let (mut options, matches, sizes) = Options::with_flags(flags, sizes);
    ensure!(!sizes.contains(&0), "every size must be at least 1");
    let [runs, seconds, target, services] = sizes;
    let only = matches.get_one::<String>("only");
    let has = |part: &str| only.is_none_or(|it| it == part);
    let read = |path| Arrivals::parse(&std::fs::read(path)?, Duration::from_secs(seconds as u64));
    let trace = matches.get_one::<String>("trace");
    let trace = trace
        .map(|it| read(it).with_context(|| it.clone()))
        .transpose()?;
    // A partial run must not replace the stored results.
    options.is_quick |= options.kept_as.is_none() && (only.is_some() || trace.is_none());
    let kubernetes = KUBERNETES.install()?;
    containers::isolate_process()?;
    let registry = Registry::start()?;
    let image = autoscaled::push_image(&registry)?;
    let setup = Setup {
        scratch: options.scratch()?,
        kubernetes,
        image,
        runs,
    };

    let what = format!(
        "{runs} runs beside {}, with default settings",
        KUBERNETES.0.join(", ")
    );
    let mut report = Report::new("autoscale", what, options);
    // First: the other parts kill their agent, whose NAT rules then still claim its ports.
    if has("idle") {
        idle(options, services, &mut report)?;
    }
    if has("zero") {
        setup.start_from_zero(&mut report)?;
    }
    if has("step") {
        setup.step(&mut report)?;
    }
    match trace.filter(|_| has("trace")) {
        Some(trace) => setup.trace(&trace, target, &mut report)?,
        None => eprintln!("no trace is replayed; that part needs --trace FILE"),
    }
    report.publish_times()
}

impl Setup {
    fn start_from_zero(&self, report: &mut Report) -> Result<()> {
        let policy = "min: 0, max: 20, concurrency: 10, scaleDownAfter: 1s";
        let mut kelson = Autoscaled::start(&self.scratch, &self.image, policy)?;
        let podman = Podman::new(&self.scratch)?;
        // Pulls the image.
        podman.run(&self.image)?;
        let [mut ours, mut theirs] = <[Series; 2]>::default();
        for _ in 0..self.runs * STARTS_PER_RUN {
            ours.push(kelson.first_response()?);
            theirs.push(podman.run(&self.image)?);
        }
        compare(
            report,
            ["first response from zero", "podman run --detach", "ms"],
            0.5,
            &[ours, theirs],
        );
        Ok(())
    }

    fn step(&self, report: &mut Report) -> Result<()> {
        let mut times = <[Series; 2]>::default();
        for run in 0..self.runs {
            let before = HPA_PERIOD * (2 * run + 1) / (2 * self.runs);
            let load = Arrivals::phases(&[(before, 9), (4 * HPA_PERIOD, 90)]);
            for (score, times) in self.replay(&load, 10)?.iter().zip(&mut times) {
                let end = score.last_overload;
                ensure!(
                    end + Duration::from_secs(2) < load.duration(),
                    "the step was not absorbed"
                );
                times.push(end.saturating_sub(Duration::from_secs(before as u64)));
            }
        }
        compare(report, ["absorb a tenfold step", "HPA", "ms"], 0.1, &times);
        Ok(())
    }

    fn trace(&self, trace: &Arrivals, target: usize, report: &mut Report) -> Result<()> {
        let scores = self.replay(trace, target)?;
        let overloaded = scores
            .each_ref()
            .map(|it| single(it.overloaded.as_secs_f64()));
        compare(
            report,
            ["overloaded time on the trace", "HPA", "s"],
            0.25,
            &overloaded,
        );
        let cost = scores.map(|it| single(it.task_seconds));
        compare(
            report,
            ["task-seconds on the trace", "HPA", "s"],
            1.0,
            &cost,
        );
        report.note(format!(
            "the trace lasts {:.0?}, with a target of {target} requests/s per task",
            trace.duration()
        ));
        Ok(())
    }

    /// Returns the scores of Kelson and the HPA, which both start with one task.
    fn replay(&self, load: &Arrivals, target: usize) -> Result<[Score; 2]> {
        let policy = format!("min: 1, max: {MAX_TASKS}, requestsPerSecond: {target}");
        let mut kelson = Autoscaled::start(&self.scratch, &self.image, &policy)?;
        let ingress = kelson.dev.ingress()?;
        // Kelson adds routes to this network namespace, and a peer must have none.
        let network = loopback_network(&self.scratch)?;
        let (started, start) = mpsc::channel();
        std::thread::scope(|scope| {
            let client = scope.spawn(move || start.recv().map(|at| load.send(ingress, at)));
            let kelson = &mut kelson;
            let scores = containers::in_network(&network, move || {
                let hpa = Hpa::start(&self.kubernetes, &self.scratch, target, MAX_TASKS)?;
                let start = Instant::now();
                started.send(start)?;
                sample(kelson, &hpa, load, start, target)
            })?;
            let failures = client.join().ok().context("the client panicked")??;
            ensure!(
                failures.is_empty(),
                "{} requests failed, first {:?}",
                failures.len(),
                failures.first()
            );
            Ok(scores)
        })
    }
}

/// Creates a network namespace that has only loopback, and returns its file.
fn loopback_network(scratch: &Path) -> Result<PathBuf> {
    let file = scratch.join("hpa-network");
    if !file.exists() {
        std::fs::write(&file, "")?;
    }
    let status = kelson_testkit::command("unshare")
        .arg(format!("--net={}", file.display()))
        .args(["busybox", "ip", "link", "set", "lo", "up"])
        .status()?;
    ensure!(status.success(), "cannot create a network namespace");
    Ok(file)
}

/// Gives the HPA its metric and scores both contenders until the load ends.
fn sample(
    kelson: &mut Autoscaled,
    hpa: &Hpa,
    load: &Arrivals,
    start: Instant,
    target: usize,
) -> Result<[Score; 2]> {
    let (mut scores, mut last) = (<[Score; 2]>::default(), Duration::ZERO);
    while last < load.duration() {
        std::thread::sleep(SAMPLE_INTERVAL);
        let (pods, now) = (hpa.replicas()?, start.elapsed());
        let (rate, elapsed) = (load.rate_at(now), now.saturating_sub(last));
        let tasks = [
            kelson.tasks()?,
            Tasks {
                ready: pods,
                reserved: pods,
            },
        ];
        hpa.set_load(rate)?;
        for (score, tasks) in scores.iter_mut().zip(tasks) {
            score.task_seconds += elapsed.as_secs_f64() * tasks.reserved as f64;
            if rate > tasks.ready * target {
                score.overloaded += elapsed;
                score.last_overload = now;
            }
        }
        last = now;
    }
    Ok(scores)
}

/// Counts log entries once every Service has started its task and stopped it again.
fn idle(options: Options, services: usize, report: &mut Report) -> Result<()> {
    let mut cluster = Cluster::raise(options, Plan::new(services.div_ceil(100), 20))?;
    let fields = json!({"autoscale": {"min": 0, "max": 20, "concurrency": 10}});
    let service = |it| {
        service_with(
            Namespace::default_namespace(),
            &format!("s{it}"),
            0,
            &fields,
        )
    };
    cluster.place(&Vec::from_iter((0..services).map(service)), services as u64)?;
    let (api, address) = (cluster.client.admin_client(), cluster.address()?);
    api.rest(&address)?;
    let status = api.ask(&address, "GET", "/v1/status", "")?;
    let objects = kelson_testkit::status::objects(&status).iter();
    let idle = objects
        .filter(|it| it.get("reason").is_some_and(|it| it == "Idle"))
        .count();
    ensure!(
        idle == services,
        "only {idle} of {services} Services are idle"
    );
    let before = api.applied(&address)?;
    std::thread::sleep(IDLE_TIME);
    let entries = single((api.applied(&address)? - before) as f64);
    let name = format!("log entries in {IDLE_TIME:?} with {services} idle Services");
    report
        .measures
        .push(Measure::of_unit(name, "entries", &entries).p50_at_most(0.0));
    Ok(())
}

fn single(value: f64) -> Series {
    let mut series = Series::default();
    series.push_value(value);
    series
}

fn compare(
    report: &mut Report,
    [name, peer, unit]: [&'static str; 3],
    goal: f64,
    [ours, theirs]: &[Series; 2],
) {
    let reference = Measure::of_unit(format!("{name}: {peer}"), unit, theirs);
    let measure = Measure::of_unit(name, unit, ours).against(&reference);
    report.measures.push(measure.ratio_at_most(goal));
    report.reference.push(reference);
}
