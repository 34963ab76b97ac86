//! `affinity`: on 5,000 agents in three zones as many tasks, all of one Service: one on each node;
//! then all in the zone where another task runs; then evenly over the zones.
//!
//! One member as a process, over TLS, with its log on disk, and simulated agents in this one.
//! The tasks of one trial stay for the next.

use crate::{Cluster, Options, Tenant, Trial, service};
use anyhow::Result;
use kelson_load_generator::Plan;
use serde_json::{Value, json};

/// Agents that share a connection.
const EACH: usize = 20;
/// The time for each task that is aimed at, in ms: 15,000 a second.
const GOAL: f64 = 0.067;

/// A namespace, what its tasks have in common, and how that is asked for.
type Rule = (&'static str, &'static str, fn(usize) -> Value);

pub(super) fn main() -> Result<()> {
    let (options, [agents]) = Options::with_sizes([("agents", 5_000, 300)])?;
    let plan = Plan {
        zones: 3,
        ..Plan::new(agents, EACH)
    };
    let mut cluster = Cluster::raise(options, plan)?;
    cluster.place(&[service("together".parse()?, "first", 1)], 1)?;
    let rules: [Rule; 3] = [
        (
            "apart",
            "one per machine",
            |_| json!([{"attribute": "machine", "unique": true}]),
        ),
        (
            "together",
            "in another Service's zone",
            |_| json!([{"attribute": "zone", "with": "Service/first"}]),
        ),
        (
            "even",
            "evenly over three zones",
            |_| json!([{"attribute": "zone", "groupBy": 1}]),
        ),
    ];
    let mut trials = Vec::new();
    for (namespace, name, constraints) in rules {
        cluster.rest(options)?;
        let tenant = Tenant {
            constraints,
            ..Tenant::new(namespace, 1, agents as u64)?
        };
        trials.push(Trial::place(name, &mut cluster, &[tenant])?);
    }
    let what = format!(
        "{agents} tasks of one Service on {agents} simulated agents, {EACH} per connection; {options}, over TLS; timed from the request to accept the revision; peak memory is the member's"
    );
    Trial::publish("affinity", what, options, &trials, GOAL)
}
