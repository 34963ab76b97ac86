//! `fairness`: 554 namespaces that want three times their share, and one that wants everything.
//!
//! Tasks and agents are those of `mixed`; every second namespace weighs 2. One member as a process,
//! over TLS, with its log on disk, and simulated agents in this one. All tasks are requested
//! together, and keep running. Once nothing more fits, Jain's index measures how even the weighted
//! dominant shares are. The wait of each namespace for its first task is recorded too.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::{
    Cluster, Measure, Options, Placed, Report, Series, Tenant, cpu_time_of, object, peak_memory,
};
use anyhow::{Result, ensure};
use kelson_load_generator::{Class, Plan};
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::{DesiredObject, Namespace};
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::Resources;
use kelson_model::view::NamespaceView;
use serde_json::json;

/// Thousandths of a CPU, and MiB of memory.
type Amounts = [u64; 2];

/// What an agent has.
const AGENT: Amounts = [64_000, 488_000];
/// The resources of each kind of task.
const KINDS: [Amounts; 3] = [[70, 400], [100, 4000], [1000, 1000]];
/// Tasks of a Service of the one that wants everything.
const TASKS: u64 = 1000;
/// The interval for polling the usage of namespaces.
const LOOK: Duration = Duration::from_millis(50);
/// After this long without a change nothing more fits.
const QUIET: Duration = Duration::from_secs(5);
/// The goal for the time per task, in ms, as in `mixed`.
const GOAL: f64 = 0.051;

pub(super) fn main() -> Result<()> {
    let sizes = [("agents", 80, 16), ("namespaces", 554, 50)];
    let (options, [agents, namespaces]) = Options::with_sizes(sizes)?;
    let [cpus, memory] = AGENT;
    let plan = Plan {
        classes: vec![Class {
            name: String::new(),
            cpus: MilliCpus(cpus),
            memory: Bytes(memory << 20),
        }],
        ..Plan::new(agents, 1)
    };
    let mut cluster = Cluster::raise(options, plan)?;
    let (address, pid) = (cluster.address()?, cluster.pid()?);
    let all = AGENT.map(|amount| amount * agents as u64);
    let tenants = tenants(all, namespaces)?;
    let mut objects: Vec<DesiredObject> = tenants.iter().flat_map(Tenant::objects).collect();
    objects.extend(tenants.iter().map(|tenant| {
        let weight = json!({"weight": tenant.weight});
        let top = Namespace::default_namespace();
        object(NAMESPACE, top, tenant.namespace.as_str(), weight)
    }));

    let cpu = || cpu_time_of(pid).unwrap_or_default();
    let from = cpu();
    cluster.fleet.board().time_tasks();
    let since = cluster.client.accept(&address, &objects)?;
    let (mut served, mut waits) = (BTreeSet::new(), Series::default());
    let mut held: Vec<NamespaceView> = Vec::new();
    let (mut at, mut used) = (Instant::now(), Duration::ZERO);
    while at.elapsed() < QUIET {
        std::thread::sleep(LOOK);
        let admin_client = cluster.client.admin_client();
        let answer = admin_client.ask(&address, "GET", "/v1/namespaces", "")?;
        let items = answer.get("items").cloned().unwrap_or_default();
        let mut now: Vec<NamespaceView> = serde_json::from_value(items)?;
        now.retain(|one| one.used != Resources::default());
        for one in &now {
            if served.insert(one.name.clone()) {
                waits.push(since.elapsed());
            }
        }
        if now != held {
            (held, at, used) = (now, Instant::now(), cpu().saturating_sub(from));
        }
    }
    let (some, wanting) = (held.len(), tenants.len());
    ensure!(
        some == wanting,
        "{some} of {wanting} namespaces have a task"
    );

    let [all_cpus, all_memory] = all.map(|amount| amount as f64);
    let share = |one: &NamespaceView| {
        let cpus = one.used.cpus.0 as f64 / all_cpus;
        let memory = (one.used.memory.0 >> 20) as f64 / all_memory;
        cpus.max(memory) / f64::from(one.weight)
    };
    let shares: Series = held.iter().map(share).collect();
    let lack = Series::from_iter([100.0 * (1.0 - shares.evenness())]);

    let running = cluster.fleet.board().running(since);
    let tasks = running.iter().map(|(_, tasks)| tasks).sum();
    let placed = Placed::new(&running, tasks, used);
    let what = format!(
        "{wanting} namespaces that request more than their share of {agents} simulated agents, with one connection each, while one requests all capacity; {tasks} tasks fit; {options}, over TLS; peak memory is the member's"
    );
    let mut report = Report::new("fairness", what, options);
    report.measures = vec![
        Measure::of_unit("1 minus Jain's index of the shares", "%", &lack).p50_at_most(1.0),
        Measure::of("time to a namespace's first task", &waits),
    ];
    report.breakdown = placed.measures("all", GOAL);
    report.peak_memory = peak_memory(pid);
    report.publish_times()
}

/// The tenants: first the one that wants everything, then this many others, alternating in kind and
/// weight.
fn tenants([cpus, memory]: Amounts, others: usize) -> Result<Vec<Tenant>> {
    let weights = others as u64 * 3 / 2 + 1;
    let kinds = KINDS.into_iter().cycle().zip([1, 2].into_iter().cycle());
    let tenants = (0..=others).zip(kinds).map(|(number, (kind, weight))| {
        let [own_cpus, own_memory] = kind;
        let fitting = (cpus / own_cpus).min(memory / own_memory);
        let (name, services, tasks) = match number {
            0 => ("hog".to_owned(), fitting.div_ceil(TASKS), TASKS),
            _ => (
                format!("team-{number}"),
                1,
                3 * weight * fitting / weights + 1,
            ),
        };
        anyhow::Ok(Tenant {
            weight,
            cpus: MilliCpus(own_cpus),
            memory: Bytes(own_memory << 20),
            ..Tenant::new(&name, services as usize, tasks)?
        })
    });
    tenants.collect()
}
