//! `density`: how much memory a seat takes in a kernel: a namespace with 10 Services of 10 tasks
//! each, and an instance of their scheduler of its own.
//!
//! One member as a process, over TLS, with its log on disk, and agents that pretend in this one.
//! What the member holds before is taken off. The reference, in the same run: another cluster with
//! as many Services and tasks, which are all in one namespace and have one instance.

use anyhow::{Context as _, Result};
use kelson_bench::{
    Bar, Cluster, Measure, Options, Plot, Report, Series, Tenant, memory_of, peak_memory, service,
};
use kelson_fleet::Plan;
use kelson_model::object::{DesiredObject, Namespace};

/// Agents that share a connection.
const EACH: usize = 20;
/// Services of a seat.
const SERVICES: usize = 10;
/// Tasks of one Service.
const TASKS: u64 = 10;

fn main() -> Result<()> {
    let sizes = [("agents", 1_000, 100), ("seats", 1_000, 50)];
    let (options, [agents, seats]) = Options::with_sizes(sizes)?;
    let (held, peak) = run(options, agents, seats, SERVICES)?;
    let (held_by_one, _) = run(options, agents, 1, seats * SERVICES)?;

    let each = |name: &str, held: u64| {
        let mebibytes = held as f64 / f64::from(1 << 20) / seats as f64;
        Measure::of_unit(name, "MiB", &Series::from_iter([mebibytes]))
    };
    let reference = each("its share, where all are one seat", held_by_one);
    let what = format!(
        "{seats} seats with {SERVICES} Services of {TASKS} tasks each, on {agents} agents that pretend; {options}, over TLS; peak memory is the member's"
    );
    let mut report = Report::new("density", what, options);
    report.measures = vec![each("a seat", held).p50_at_most(2.0).against(&reference)];
    report.reference = vec![reference];
    report.peak_memory = peak;
    let all = report.measures.iter().chain(&report.reference);
    let bars: Vec<Bar> = all.map(Bar::from).collect();
    let title = format!("density: {seats} seats in one kernel");
    let plot = Plot::new(&title, "red: goal").bars("memory", "MiB", &bars);
    report.publish(&plot)
}

/// Gives how much more a member holds once the Services of so many seats run than before, and the
/// most that it has held.
fn run(
    options: Options,
    agents: usize,
    seats: usize,
    services: usize,
) -> Result<(u64, Option<u64>)> {
    let mut cluster = Cluster::raise(options, Plan::new(agents, EACH))?;
    let pid = cluster.pid()?;
    let held = || memory_of(pid).context("the system does not say how much memory is held");
    // By then the scheduler is in force, and what all of its instances share is there.
    let first = service(Namespace::default_namespace(), "first", 1);
    cluster.place(&[first], 1)?;
    let before = held()?;
    let tenants = (0..seats).map(|seat| Tenant::new(&format!("seat-{seat}"), services, TASKS));
    let tenants: Vec<Tenant> = tenants.collect::<Result<_>>()?;
    let objects: Vec<DesiredObject> = tenants.iter().flat_map(Tenant::objects).collect();
    cluster.place(&objects, tenants.iter().map(Tenant::all_tasks).sum())?;
    cluster.rest(options)?;
    Ok((held()?.saturating_sub(before), peak_memory(pid)))
}
