//! `density`: how much memory a seat takes in a kernel, in each language: a namespace with 10
//! workloads of 10 tasks each, and an instance of its own of one of ten components. And what a
//! round takes in which two of these seats want a task.
//!
//! One member as a process, over TLS, with its log on disk, and simulated agents in this one.
//! What the member holds once each component has run one task is taken off; the kernel's own rows
//! count. The reference, in the same run: Rust.

use crate::{
    Bar, Cluster, Keeper, LANGUAGES, Measure, Options, Plot, Report, Series, memory_of, object,
};
use anyhow::{Context as _, Result};
use kelson_load_generator::Plan;
use kelson_model::object::{DesiredObject, Namespace};
use serde_json::json;

/// Agents that share a connection.
const EACH: usize = 20;
/// Workloads of a seat.
const WORKLOADS: u64 = 10;
/// Tasks of one workload.
const TASKS: u64 = 10;
/// The languages in which a seat is to take 2 MiB at the most.
const SMALL: [&str; 3] = ["rust", "c", "js"];
/// How often two seats want a task.
const SAMPLES: usize = 20;

pub(super) fn main() -> Result<()> {
    let sizes = [("seats", 1_000, 50), ("components", 10, 2)];
    let (options, [seats, components]) = Options::with_sizes(sizes)?;
    let what = format!(
        "{seats} seats of {components} components, with {WORKLOADS} workloads of {TASKS} tasks each, on as many simulated agents, {EACH} per connection; {options}, over TLS"
    );
    let mut report = Report::new("density", what, options);
    for language in LANGUAGES {
        let keepers = (0..components).map(|number| Keeper::build(options, language, number));
        let [seat, round, running] = run(options, &keepers.collect::<Result<Vec<_>>>()?, seats)?;
        let mut seat = Measure::of_unit(format!("{language}: a seat"), "MiB", &seat);
        eprintln!("{}: {} MiB", seat.name, seat.p50);
        if SMALL.contains(&language) {
            seat = seat.p50_at_most(2.0);
        }
        if let Some(rust) = report.measures.first() {
            seat = seat.against(rust);
        }
        report.measures.push(seat);
        report.breakdown.extend([
            Measure::of(
                format!("{language}: total planning time when two seats request a task"),
                &round,
            ),
            Measure::of(format!("{language}: until both run"), &running),
        ]);
    }
    let bars = |all: &[Measure]| all.iter().map(Bar::from).collect::<Vec<_>>();
    let plot = Plot::new(
        &format!("density: {seats} seats in one kernel"),
        "red: goal",
    )
    .bars("memory", "MiB", &bars(&report.measures))
    .bars("time", "ms", &bars(&report.breakdown));
    report.publish(&plot)
}

/// Gives the MiB of a seat; and where two want a task, the ms in which rounds are planned, and
/// those until both run.
fn run(options: Options, keepers: &[Keeper], seats: usize) -> Result<[Series; 3]> {
    let mut cluster = Cluster::raise(options, Plan::new(seats, EACH))?;
    let (pid, address) = (cluster.pid()?, cluster.address()?);
    let held = || memory_of(pid).context("the system does not say how much memory is held");
    let home = Namespace::default_namespace;
    for keeper in keepers {
        let digest =
            (cluster.client.admin_client()).store(&cluster.members, keeper.component.clone())?;
        let spec = json!({"component": {"path": "keeper.wasm"}, "digest": digest});
        let framework = object("Framework", home(), &keeper.name, spec);
        cluster.client.accept(&address, &[framework])?;
        cluster.client.wait_for_kind(&address, &keeper.kind)?;
        cluster.place(&[keeper.workload(home(), "first", 1)], 1)?;
    }
    cluster.rest(options)?;
    let before = held()?;
    let workload = |seat: usize, name: &str, tasks| -> Result<DesiredObject> {
        let keeper = keepers.iter().cycle().nth(seat).context("no component")?;
        Ok(keeper.workload(format!("default/seat-{seat}").parse()?, name, tasks))
    };
    let all = (0..seats).flat_map(|seat| (0..WORKLOADS).map(move |number| (seat, number)));
    let all = all.map(|(seat, number)| workload(seat, &format!("w{number}"), TASKS));
    let all: Vec<DesiredObject> = all.collect::<Result<_>>()?;
    cluster.place(&all, all.len() as u64 * TASKS)?;
    cluster.rest(options)?;
    let [mut seat, mut round, mut running] = <[Series; 3]>::default();
    seat.push_value(held()?.saturating_sub(before) as f64 / f64::from(1 << 20) / seats as f64);
    for sample in 0..SAMPLES {
        let more = |seat| workload((2 * sample + seat) % seats, &format!("more{sample}"), 1);
        let [before, _] = cluster.planned()?;
        running.push(cluster.place(&[more(0)?, more(1)?], 2)?.took());
        let [after, _] = cluster.planned()?;
        round.push_value(after - before);
    }
    Ok([seat, round, running])
}
