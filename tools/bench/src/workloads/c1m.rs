//! `c1m`: a million tasks on 5,000 agents, as 1,000 Services of 1,000 tasks, in one namespace and
//! in ten.
//!
//! One member as a process, over TLS, with its log on disk, and simulated agents in this one: of
//! five classes, with 8 cpus and 30 GiB each. A task takes 0.02 cpus and 15 MiB. The clock starts
//! when the revision's acceptance is asked for.

use crate::{Cluster, Options, Tenant, Trial};
use anyhow::Result;
use kelson_load_generator::{Class, Plan};
use kelson_model::quantity::{Bytes, MilliCpus};

/// Tasks of one Service.
const TASKS: usize = 1000;
/// Kinds of agents.
const CLASSES: usize = 5;
/// Agents that share a connection.
const EACH: usize = 20;
/// The time for each task that is aimed at, in ms: all run within 30 s.
const GOAL: f64 = 0.03;

pub(super) fn main() -> Result<()> {
    let sizes = [("agents", 5_000, 200), ("tasks", 1_000_000, 10_000)];
    let (options, [agents, tasks]) = Options::with_sizes(sizes)?;
    let services = tasks.div_ceil(TASKS);
    let trials = [
        run(options, agents, services, 1)?,
        run(options, agents, services, 10)?,
    ];
    let what = format!(
        "{services} Services of {TASKS} tasks on {agents} simulated agents of {CLASSES} classes, {EACH} per connection; {options}, over TLS; timed from the request to accept the revision; peak memory is the member's"
    );
    Trial::publish("c1m", what, options, &trials, GOAL)
}

fn run(options: Options, agents: usize, services: usize, namespaces: usize) -> Result<Trial> {
    let (cpus, memory) = (MilliCpus(8000), Bytes(30 << 30));
    let classes = (1..=CLASSES).map(|number| Class {
        name: format!("class-{number}"),
        cpus,
        memory,
    });
    let plan = Plan {
        classes: classes.collect(),
        ..Plan::new(agents, EACH)
    };
    let mut cluster = Cluster::raise(options, plan)?;
    let tenants = (0..namespaces).map(|number| {
        let more = usize::from(number < services % namespaces);
        let services = services / namespaces + more;
        Tenant::new(&format!("team-{number}"), services, TASKS as u64)
    });
    let tenants: Vec<Tenant> = tenants.collect::<Result<_>>()?;
    let name = match namespaces {
        1 => "in one namespace".to_owned(),
        several => format!("in {several} namespaces"),
    };
    Trial::place(&name, &mut cluster, &tenants)
}
