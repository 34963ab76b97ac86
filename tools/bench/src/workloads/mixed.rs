//! `mixed`: 80 large agents and 554 who want something of them: 4 want 4,000 tasks each, 500 want
//! 5 large ones, 50 want 20 of a whole cpu.
//!
//! These are the frameworks of the end-to-end benchmark of Mesos (`MultiFrameworkAllocations`):
//! here each is a namespace with one Service. One member as a process, over TLS, with its log on
//! disk, and simulated agents in this one, with 64 cpus and 488 GB each.

use crate::{Cluster, Options, Tenant, Trial};
use anyhow::Result;
use kelson_load_generator::{Class, Plan};
use kelson_model::quantity::{Bytes, MilliCpus};

/// The time for each task that is aimed at, in ms: all 19,500 run within a second.
const GOAL: f64 = 0.051;

/// A group of namespaces: their count, name prefix and tasks each, then a task's thousandths of a
/// CPU and MiB of memory.
type Kind = (usize, &'static str, u64, u64, u64);

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("agents", 80, 8),
        ("tasks", 4_000, 400),
        ("builders", 500, 50),
        ("dispatchers", 50, 5),
    ];
    let (options, [agents, tasks, builders, dispatchers]) = Options::with_sizes(sizes)?;
    let (cpus, memory) = (MilliCpus(64_000), Bytes(488_000 << 20));
    let plan = Plan {
        classes: vec![Class {
            name: String::new(),
            cpus,
            memory,
        }],
        ..Plan::new(agents, 1)
    };
    let mut cluster = Cluster::raise(options, plan)?;

    let kinds: [Kind; 3] = [
        (4, "services-", tasks as u64, 70, 400),
        (builders, "builders/", 5, 100, 4000),
        (dispatchers, "dispatcher-", 20, 1000, 1000),
    ];
    let mut tenants = Vec::new();
    for (count, name, tasks, cpus, memory) in kinds {
        for number in 0..count {
            tenants.push(Tenant {
                cpus: MilliCpus(cpus),
                memory: Bytes(memory << 20),
                ..Tenant::new(&format!("{name}{number}"), 1, tasks)?
            });
        }
    }
    let wanted: u64 = tenants.iter().map(Tenant::all_tasks).sum();
    let trial = Trial::place("all namespaces", &mut cluster, &tenants)?;
    let what = format!(
        "{wanted} tasks of {} namespaces on {agents} simulated agents, with one connection each; {options}, over TLS; timed from the request to accept the revision; peak memory is the member's",
        tenants.len()
    );
    Trial::publish("mixed", what, options, &[trial], GOAL)
}
