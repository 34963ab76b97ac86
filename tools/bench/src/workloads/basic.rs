//! `basic`: 10,000 tasks for 5,000 agents on which 1,000 tasks run already, then 50,000 more; and
//! 30,000 tasks on 15,000 agents, each of which may run on one node only.
//!
//! One member as a process, over TLS, with its log on disk, and simulated agents in this one, with
//! 4 CPUs and 32 GiB each. The tasks are Services of 100, and those for one node of two, and take
//! 0.1 CPUs and 500 MiB each.

use crate::{Cluster, Options, Tenant, Trial};
use anyhow::Result;
use kelson_load_generator::{Class, Plan};
use kelson_model::quantity::{Bytes, MilliCpus};
use serde_json::json;

/// Tasks of one Service.
const TASKS: usize = 100;
/// Agents that share a connection.
const EACH: usize = 20;
/// The time for each task that is aimed at, in ms: 30,000 a second.
const GOAL: f64 = 0.033;

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("agents", 5_000, 200),
        ("tasks", 10_000, 1_000),
        ("more", 50_000, 5_000),
        ("machines", 15_000, 400),
    ];
    let (options, [agents, tasks, more, machines]) = Options::with_sizes(sizes)?;
    let there = tenant("there", tasks.div_ceil(10 * TASKS), TASKS)?;
    let what = format!(
        "tasks as Services of {TASKS}, on {agents} simulated agents, {EACH} per connection, where {} already run, then as two-task Services, each constrained to one of {machines} machines; {options}, over TLS; timed from the request to accept the revision; peak memory is the member's",
        there.all_tasks()
    );
    let mut cluster = raise(options, agents)?;
    Trial::place("there", &mut cluster, &[there])?;
    let mut trials = Vec::new();
    for (namespace, tasks) in [("new", tasks), ("more", more)] {
        cluster.rest(options)?;
        let tenant = tenant(namespace, tasks.div_ceil(TASKS), TASKS)?;
        let name = format!("{} tasks", tenant.all_tasks());
        let trial = Trial::place(&name, &mut cluster, &[tenant])?;
        trials.push(trial);
    }
    drop(cluster);

    let mut cluster = raise(options, machines)?;
    let pinned = Tenant {
        // So are the agents of a plan called.
        constraints: |number| json!([{"attribute": "machine", "is": format!("agent-{number}")}]),
        ..tenant("pinned", machines, 2)?
    };
    let name = format!(
        "{} tasks constrained to one machine each",
        pinned.all_tasks()
    );
    let trial = Trial::place(&name, &mut cluster, &[pinned])?;
    trials.push(trial);
    Trial::publish("basic", what, options, &trials, GOAL)
}

fn raise(options: Options, agents: usize) -> Result<Cluster> {
    let plan = Plan {
        classes: vec![Class {
            name: String::new(),
            cpus: MilliCpus(4000),
            memory: Bytes(32 << 30),
        }],
        ..Plan::new(agents, EACH)
    };
    Cluster::raise(options, plan)
}

fn tenant(namespace: &str, services: usize, tasks: usize) -> Result<Tenant> {
    Ok(Tenant {
        cpus: MilliCpus(100),
        memory: Bytes(500 << 20),
        ..Tenant::new(namespace, services, tasks as u64)?
    })
}
