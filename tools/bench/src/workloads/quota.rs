//! `quota`: 3,000 agents, and 3,000 namespaces with a limit each, of which every sixth is large.
//!
//! One member as a process, over TLS, with its log on disk, and simulated agents in this one. In
//! each namespace a Service wants twice as much as its limit allows, and their common parent allows
//! nothing at first. Meanwhile repeated unrelated changes cause rounds in which every seat has
//! demand and none gets an offer. Then that limit is removed: one round gives all of them what
//! their limits allow. The member itself measures how long its rounds are planned.

use std::time::{Duration, Instant};

use crate::{Cluster, Idle, Measure, Options, Report, Series, Tenant, object, peak_memory};
use anyhow::Result;
use kelson_load_generator::Plan;
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::MilliCpus;
use kelson_model::request::{Request, SetField};
use serde_json::{Value, json};

/// Agents that share a connection.
const EACH: usize = 20;
/// The namespace around all others.
const TEAMS: &str = "teams";
/// A seat that waits longer than this reports it once.
const MOMENT: Duration = Duration::from_secs(3);
/// How long the first task may take until it runs.
const PATIENCE: Duration = Duration::from_secs(60);
/// The time for each task that is aimed at, in ms: 30,000 a second.
const GOAL: f64 = 0.033;

/// How many tasks of a cpu the limit of a namespace allows.
fn limit(seat: usize) -> u64 {
    if seat.is_multiple_of(6) { 10 } else { 1 }
}

pub(super) fn main() -> Result<()> {
    let sizes = [("agents", 3_000, 200), ("seats", 3_000, 60)];
    let (options, [agents, seats]) = Options::with_sizes(sizes)?;
    let changes = options.pick(500, 50);
    let mut cluster = Cluster::raise(options, Plan::new(agents, EACH))?;
    let address = cluster.address()?;
    let declare = |around: Namespace, name: &str, cpus: u64| {
        let limit = json!({"limit": {"cpus": cpus.to_string()}});
        object(NAMESPACE, around, name, limit)
    };
    let mut objects = vec![declare(Namespace::default_namespace(), TEAMS, 0)];
    for seat in 0..seats {
        let name = format!("seat-{seat}");
        objects.push(declare(TEAMS.parse()?, &name, limit(seat)));
        let tenant = Tenant {
            cpus: MilliCpus(1000),
            ..Tenant::new(&format!("{TEAMS}/{name}"), 1, 2 * limit(seat))?
        };
        objects.extend(tenant.objects());
    }
    cluster.client.accept(&address, &objects)?;
    std::thread::sleep(MOMENT);
    cluster.rest(options)?;
    let idle = Idle::take(&mut cluster, changes)?;

    let allow = Request::SetField(SetField {
        object: ObjectKey::new(NAMESPACE, Namespace::default_namespace(), TEAMS),
        path: "/spec/limit".to_owned(),
        value: Value::Null,
    });
    let (mut full, mut rounds) = (0.0, 0.0);
    let tasks = (0..seats).map(limit).sum();
    let placed = cluster.wait_for(tasks, |cluster| {
        let [before, first] = cluster.planned()?;
        let asked = Instant::now();
        cluster.client.change(&address, allow)?;
        // By then that round is over, and few have followed.
        let board = cluster.fleet.board();
        while board.tally(asked).started == 0 && asked.elapsed() < PATIENCE {
            std::thread::sleep(Duration::from_millis(1));
        }
        let [now, last] = cluster.planned()?;
        (full, rounds) = (now - before, last - first);
        Ok(asked)
    })?;

    let full = Series::from_iter([full]);
    let what = format!(
        "{agents} simulated agents, {EACH} per connection, {seats} namespaces that request twice their quotas, {changes} unrelated changes; {options}, over TLS; peak memory is the member's"
    );
    let mut report = Report::new("quota", what, options);
    report.measures = vec![
        Measure::of("the round that fills all quotas", &full).p50_at_most(50.0),
        Measure::of(
            "planning time per change under a zero quota",
            &idle.planning,
        )
        .p50_at_most(1.0),
    ];
    report.breakdown = placed.measures("after the quota is lifted", GOAL);
    report.peak_memory = peak_memory(cluster.pid()?);
    report.details = json!({"roundsUntilTheFirstTaskRuns": rounds, "idle": idle.details});
    report.note(
        "the round that fills all quotas includes the following rounds until the first task runs",
    );
    report.publish_times()
}
