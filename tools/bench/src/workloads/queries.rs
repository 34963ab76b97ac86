//! `queries`: the CLI's read commands on a cluster of 10,000 tasks, and after it has grown to a
//! million.
//!
//! Commands about one object ask for a Service of one task, whose namespace grows with the cluster.
//! Their goal is twice the time on the small cluster. Lists of the whole cluster have no goal.

use std::time::Instant;

use anyhow::Result;
use kelson_load_generator::{Class, Plan};
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_testkit::Cli;

use crate::{Cluster, Measure, Options, Report, Series, Tenant, peak_memory, service};

const SMALL: usize = 10_000;
const TASKS_PER_SERVICE: usize = 100;
const NAMESPACES: usize = 10;
/// `tsk_1` is the task of the Service `one`.
const ONE_OBJECT: [&str; 16] = [
    "tasks one",
    "status one",
    "get one",
    "describe one",
    "describe one.0",
    "describe tsk_1",
    "why one",
    "why one.0",
    "events one",
    "endpoints one",
    "drift one",
    "history one",
    "timeline one",
    "top one",
    "rollout status one",
    "wait one",
];
const LISTS: [&str; 9] = [
    "status -A",
    "tasks -A",
    "events -A",
    "drift -A",
    "volumes -A",
    "agents",
    "describe agt_1",
    "namespaces",
    "frameworks",
];

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("agents", 5_000, 200),
        ("tasks", 1_000_000, 30_000),
        ("repeats", 9, 3),
    ];
    let (options, [agents, tasks, repeats]) = Options::with_sizes(sizes)?;
    let class = Class {
        name: "node".to_owned(),
        cpus: MilliCpus(8000),
        memory: Bytes(30 << 30),
    };
    let plan = Plan {
        classes: vec![class],
        ..Plan::new(agents, 20)
    };
    let mut cluster = Cluster::raise(options, plan)?;
    cluster.place(&[service("team-0".parse()?, "one", 1)], 1)?;
    let cli = cluster.members.cli();

    let mut placed = 0;
    let mut measure_at = |size: usize| {
        grow(&mut cluster, placed, size)?;
        cluster.rest(options)?;
        placed = size;
        let one_object = ONE_OBJECT.map(|it| time(&cli, &format!("{it} -n team-0"), size, repeats));
        let lists = LISTS.map(|it| time(&cli, it, size, 1));
        let all = one_object.into_iter().chain(lists);
        all.collect::<Result<Vec<Measure>>>()
    };
    let (small, large) = (measure_at(SMALL)?, measure_at(tasks.max(SMALL))?);

    let what = format!(
        "Services of {TASKS_PER_SERVICE} tasks in {NAMESPACES} namespaces on {agents} simulated agents; {options}, over TLS; the whole command, {repeats} times for one object and once for a list"
    );
    let mut report = Report::new("queries", what, options);
    for (number, (large, small)) in large.into_iter().zip(&small).enumerate() {
        let large = large.against(small);
        report.measures.push(match number < ONE_OBJECT.len() {
            true => large.ratio_at_most(2.0),
            false => large,
        });
    }
    report.reference = small;
    report.peak_memory = peak_memory(cluster.pid()?);
    report.publish_times()
}

/// Adds Services until the cluster of `from` tasks has `to`.
fn grow(cluster: &mut Cluster, from: usize, to: usize) -> Result<()> {
    let services = |tasks: usize| tasks.div_ceil(TASKS_PER_SERVICE * NAMESPACES);
    let mut objects = Vec::new();
    for number in 0..NAMESPACES {
        let name = format!("team-{number}");
        let tenant = Tenant::new(&name, services(to), TASKS_PER_SERVICE as u64)?;
        objects.extend(tenant.objects().skip(services(from)));
    }
    cluster.place(&objects, (objects.len() * TASKS_PER_SERVICE) as u64)?;
    Ok(())
}

fn time(cli: &Cli, line: &str, tasks: usize, repeats: usize) -> Result<Measure> {
    let mut series = Series::default();
    for _ in 0..repeats {
        let begun = Instant::now();
        cli.ok(&Vec::from_iter(line.split(' ')))?;
        series.push(begun.elapsed());
    }
    Ok(Measure::of(format!("{line}, {tasks} tasks"), &series))
}
