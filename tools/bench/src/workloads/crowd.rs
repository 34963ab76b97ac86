//! `crowd`: 10,000 tasks on one agent: the time until all run, and until it has received all of
//! them again after a restart.
//!
//! One member as a process, over TLS, with its log on disk, and one simulated agent in this one.
//! After its restart the agent knows its tasks and none of the kernel's messages: it attaches,
//! receives the whole list, and reports each task as running again. The reference, in the same run:
//! the same with an agent that has no tasks.

use std::time::{Duration, Instant};

use crate::{
    Bar, Cluster, Measure, Options, Plot, Report, Series, Tenant, cpu_time_of, peak_memory,
};
use anyhow::{Context as _, Result};
use kelson_load_generator::{Class, Plan};
use kelson_model::object::DesiredObject;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_testkit::{Look, wait_for};

/// Tasks of one Service.
const TASKS: usize = 1000;
/// How long the list may take until it is whole.
const PATIENCE: Duration = Duration::from_secs(60);
/// The longest message that is aimed at, in KiB.
const LONGEST: f64 = 1024.0;

pub(super) fn main() -> Result<()> {
    let sizes = [("tasks", 10_000, 1_000), ("restarts", 20, 3)];
    let (options, [tasks, restarts]) = Options::with_sizes(sizes)?;
    let plan = Plan {
        classes: vec![Class {
            name: String::new(),
            cpus: MilliCpus(256_000),
            memory: Bytes(256 << 30),
        }],
        ..Plan::new(1, 1)
    };
    let mut cluster = Cluster::raise(options, plan)?;
    let empty = Series::take(restarts, |_| restart(&cluster))?;

    let tenant = Tenant::new("default", tasks.div_ceil(TASKS), TASKS as u64)?;
    let objects: Vec<DesiredObject> = tenant.objects().collect();
    let all = tenant.all_tasks();
    let placed = cluster.place(&objects, all)?;

    let pid = cluster.pid()?;
    let cpu = || cpu_time_of(pid).unwrap_or_default();
    let used = cpu();
    let (mut lists, mut statuses) = (Series::default(), Series::default());
    for _ in 0..restarts {
        let mut listed = Duration::ZERO;
        let reported = cluster.wait_for(all, |cluster| {
            let begun = Instant::now();
            listed = restart(cluster)?;
            Ok(begun)
        })?;
        lists.push(listed);
        statuses.push(reported.took());
    }
    let used = cpu().saturating_sub(used);

    let empty = Measure::of(
        "agent restart to full assignment list, without tasks",
        &empty,
    );
    let what = format!(
        "{all} tasks on one simulated agent, which restarts {restarts} times; {options}, over TLS; peak memory is the member's"
    );
    let mut report = Report::new("crowd", what, options);
    let one = |value: f64| Series::from_iter([value]);
    let longest = cluster.fleet.board().longest() as f64 / 1024.0;
    report.measures = vec![
        Measure::of("agent restart to full assignment list", &lists)
            .p99_at_most(1000.0)
            .against(&empty),
        Measure::of("agent restart to all statuses recorded", &statuses),
        Measure::of_unit("largest assignment message", "KiB", &one(longest)).p50_at_most(LONGEST),
    ];
    report.breakdown = placed.measures("the first time", 0.1);
    let cost = used.as_secs_f64() * 1e6 / (all * restarts as u64) as f64;
    report.breakdown.push(Measure::of_unit(
        "kernel CPU time per resent task",
        "µs",
        &one(cost),
    ));
    report.reference = vec![empty];
    report.peak_memory = peak_memory(pid);
    let own = report
        .measures
        .iter()
        .filter(|measure| measure.unit == "ms");
    let bars: Vec<Bar> = own.map(Bar::from).collect();
    let title = format!("crowd: {all} tasks on one agent");
    let plot = Plot::new(&title, "ms from the restart; red: goal").bars("until", "ms", &bars);
    report.publish(&plot)
}

/// Has the agent start again; how long it takes until it has the list of its assignments.
fn restart(cluster: &Cluster) -> Result<Duration> {
    let begun = Instant::now();
    cluster.fleet.restart();
    let lists = wait_for("assignment list complete", PATIENCE, || {
        let lists = cluster.fleet.board().lists(begun);
        Ok(if lists.is_empty() {
            Look::NotYet("no list".to_owned())
        } else {
            Look::Found(lists)
        })
    })?;
    lists.into_iter().next().context("no list")
}
