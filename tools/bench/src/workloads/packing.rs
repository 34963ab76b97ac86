//! `packing`: the tasks of a production trace arrive one by one at nodes with GPUs, until they have
//! requested 130 % of them. What share of the GPUs is allocated in the end?
//!
//! The cluster is on virtual time, without log and agents: the kernel, the scheduler API and the
//! sandbox are real, and the scheduler is the component `examples/schedulers/pack`. It knows
//! nothing of the trace. Each task is placed or dropped before the next one arrives, and none is
//! moved. The references are published policies, which see the same tasks in the same order
//! (`packers.rs`).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::{Bar, GpuTask, Measure, OpenB, Options, Packer, Plot, Report, Series, peak_memory};
use anyhow::Result;
use kelson_model::agent::Devices;
use kelson_model::object::DesiredObject;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::resources::{Amount, Resources};
use kelson_sim_components::{Components, guest};
use kelson_simulator::{Cluster, object};
use serde_json::json;

/// How much of the gpus the tasks ask for, in percent.
const ASKED: u64 = 130;
/// A published figure and that of the model differ by as much at the most, in percent.
const TOLERANCE: f64 = 1.0;

pub(super) fn main() -> Result<()> {
    let sizes = [("seeds", 10, 1), ("first", 1, 1)];
    let (options, folder, [seeds, first]) = Options::with_folder("trace", sizes)?;
    let trace = OpenB::read(&folder)?;
    let component = guest("kelson-example-scheduler-pack")?;
    let (mut idle, mut times) = (Series::default(), Series::default());
    let mut rivals = Packer::ALL.map(|rule| (rule, Series::default()));
    for seed in (first as u64..).take(seeds) {
        let tasks = trace.arrivals(seed, ASKED);
        let (held, took) = place(&trace, seed, &tasks, &component)?;
        idle.push_value(100.0 - held);
        times.push(took);
        for (rule, idle) in &mut rivals {
            idle.push_value(100.0 - rule.place(&trace, seed, &tasks));
        }
    }

    let what = format!(
        "tasks of the OpenB trace, submitted sequentially until demand reaches {ASKED} % of all GPUs, seeds {first} to {}; peak memory is of the bench",
        first + seeds - 1
    );
    let mut report = Report::new("packing", what, options);
    // Goal and published figures are of means.
    let idle_of = |name: &str, idle: &Series| {
        let name = format!("{name}, mean of the seeds");
        Measure::of_unit(name, "%", &Series::from_iter([mean(idle)]))
    };
    for (rule, idle) in &rivals {
        let measure = idle_of(&format!("gpus idle, {}", rule.name()), idle);
        report.reference.push(measure);
        let held = 100.0 - mean(idle);
        if (held - rule.published()).abs() > TOLERANCE {
            let (name, published) = (rule.name(), rule.published());
            report.note(format!(
                "{name} allocates {held:.1} %, but {published} % was published: the model or the trace differs"
            ));
        }
    }
    let mut own = idle_of("gpus idle", &idle).p50_at_most(4.0);
    if let Some(best) = report.reference.last() {
        own = own.against(best);
    }
    report.measures = vec![
        own,
        Measure::of("time per run", &times).p50_at_most(10_000.0),
    ];
    report.breakdown = vec![Measure::of_unit("gpus idle, each seed", "%", &idle)];
    report.peak_memory = peak_memory(std::process::id());
    let held = rivals
        .iter()
        .map(|(rule, idle)| (rule.name(), 100.0 - mean(idle)));
    let held: BTreeMap<&str, f64> = held.collect();
    let published = BTreeMap::from(Packer::ALL.map(|rule| (rule.name(), rule.published())));
    report.details = json!({
        "heldPercent": 100.0 - mean(&idle),
        "heldPercentByPublishedRules": held,
        "heldPercentAsPublished": published,
    });
    let idle = report.measures.iter().take(1).map(Bar::from);
    let reference = report.reference.iter().map(|measure| Bar {
        is_reference: true,
        ..Bar::from(measure)
    });
    let bars: Vec<Bar> = idle.chain(reference).collect();
    let title = "packing: GPUs that stay idle although demand exceeds capacity";
    let plot = Plot::new(title, "red: goal; grey: reference").bars("idle", "%", &bars);
    report.publish(&plot)
}

fn mean(series: &Series) -> f64 {
    let values = series.values();
    values.iter().sum::<f64>() / values.len().max(1) as f64
}

/// Lets the tasks come; gives the share of gpus that they hold in the end, in percent, and how long
/// that took.
fn place(trace: &OpenB, seed: u64, tasks: &[GpuTask], component: &[u8]) -> Result<(f64, Duration)> {
    let components = Components::new()?;
    let mut cluster = Cluster::new(components.host.clone());
    cluster.install("pack", component)?;
    for (number, machine) in trace.machines(seed).iter().enumerate() {
        let ids = (0..machine.gpus.len()).map(|gpu| gpu.to_string());
        let gpus = Devices::from([("gpus".to_owned(), ids.collect())]);
        let memory = Bytes(machine.memory << 20);
        let has = Resources::new(MilliCpus(machine.cpus), memory, Bytes(0));
        cluster.attach_with(&format!("m{number}"), has, gpus)?;
    }
    let begun = Instant::now();
    let (mut held, mut deleted) = (0, Vec::new());
    for (number, task) in tasks.iter().enumerate() {
        let before = cluster.state.last_task;
        let training = training(number, *task)?;
        let key = training.key.clone();
        cluster.accept(vec![training], std::mem::take(&mut deleted))?;
        // In one round the scheduler declares its demand, and in the next it chooses.
        cluster.quick_round();
        cluster.quick_round();
        if cluster.state.last_task > before {
            held += task.gpus;
        } else {
            deleted.push(key);
        }
        cluster.pass(Millis(100));
    }
    let took = begun.elapsed();
    cluster.check()?;
    Ok((100.0 * held as f64 / trace.capacity() as f64, took))
}

fn training(number: usize, task: GpuTask) -> Result<DesiredObject> {
    let spec = json!({
        "run": {"command": "train"},
        "resources": {
            "cpus": MilliCpus(task.cpus).to_string(),
            "memory": Bytes(task.memory << 20).to_string(),
            "disk": "0",
            "gpus": Amount(task.gpus).to_string(),
        },
    });
    object("Training", "default", &format!("t{number}"), spec)
}
