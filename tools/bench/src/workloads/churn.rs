//! `churn`: 100,000 tasks that exit after 30 s and are replaced, and a client that requests one
//! more task meanwhile.
//!
//! One member as a process, over TLS, with its log on disk, and simulated agents in this one, whose
//! tasks run for 20 to 40 s: about 3,300 launches and as many exits a second. Periodically, a
//! Service in another namespace is scaled from zero to one; a watch there reports when it runs. The
//! reference, in the same run: the same before anything else runs. The paper on Mesos (NSDI'11)
//! asks this question, and finds that less than a second is added.

use std::time::{Duration, Instant};

use crate::{
    Bar, Cluster, Histogram, Measure, Newcomer, Options, Plot, Report, Series, cpu_time_of,
    lasting_service, peak_memory,
};
use anyhow::Result;
use kelson_load_generator::{Plan, Script};
use kelson_model::object::{DesiredObject, Namespace};

/// Agents that share a connection.
const EACH: usize = 20;
/// Tasks of one Service.
const TASKS: usize = 1000;

pub(super) fn main() -> Result<()> {
    let sizes = [("agents", 5_000, 200), ("tasks", 100_000, 1_000)];
    let (options, [agents, tasks]) = Options::with_sizes(sizes)?;
    let samples = options.pick(200, 20);
    let run = options.pick("20s..40s", "1s..3s");
    let script = Script {
        run: Some(run.parse()?),
        ..Script::default()
    };
    let plan = Plan {
        script,
        ..Plan::new(agents, EACH)
    };
    let cluster = Cluster::raise(options, plan)?;
    let mut newcomer = Newcomer::new(cluster, 2 * samples)?;
    newcomer.cluster.rest(options)?;
    let unloaded = newcomer.take(samples)?;

    let services = tasks.div_ceil(TASKS);
    let objects = (0..services).map(|number| {
        let name = format!("service-{number}");
        let namespace = Namespace::default_namespace();
        lasting_service(namespace, &name, TASKS.min(tasks) as u64)
    });
    let objects: Vec<DesiredObject> = objects.collect();
    let all = (services * TASKS.min(tasks)) as u64;
    newcomer.cluster.place(&objects, all)?;
    // By then their ends are spread.
    std::thread::sleep(options.pick(Duration::from_secs(60), Duration::from_secs(3)));

    let pid = newcomer.cluster.pid()?;
    let cpu = || cpu_time_of(pid).unwrap_or_default();
    let started = |newcomer: &Newcomer| {
        let tally = newcomer.cluster.fleet.board().tally(Instant::now());
        tally.started
    };
    let (begun, used, before) = (Instant::now(), cpu(), started(&newcomer));
    let busy = newcomer.take(samples)?;
    let (took, used) = (begun.elapsed(), cpu().saturating_sub(used));
    let launches = (started(&newcomer) - before).max(1) as f64;

    let unloaded = Measure::of("one extra task, on an idle cluster", &unloaded);
    let what = format!(
        "{all} tasks on {agents} simulated agents, {EACH} per connection; each task runs for {run} and is replaced; one extra task is requested {samples} times; {options}, over TLS; peak memory is the member's"
    );
    let mut report = Report::new("churn", what, options);
    report.measures = vec![
        Measure::of("one extra task, request to running", &busy)
            .p99_at_most(100.0)
            .against(&unloaded),
    ];
    let one = |value: f64| Series::from_iter([value]);
    let each = took.as_secs_f64() * 1e3 / launches;
    let cost = used.as_secs_f64() * 1e6 / launches;
    report.breakdown = vec![
        Measure::of("time per task replacement", &one(each)),
        Measure::of_unit("kernel CPU time per replacement", "µs", &one(cost)),
    ];
    report.reference = vec![unloaded];
    report.peak_memory = peak_memory(pid);
    let bars: Vec<Bar> = report.measures.iter().map(Bar::from).collect();
    let title = format!("churn: {all} tasks, {:.0} launches a second", 1e3 / each);
    let plot = Plot::new(&title, "ms from the request; red: goal")
        .bars("until it runs", "ms", &bars)
        .histogram(&Histogram {
            title: "one extra task".to_owned(),
            unit: "ms".to_owned(),
            values: busy.values().to_vec(),
            marks: Vec::new(),
        });
    report.publish(&plot)
}
