//! `idle-round`: 10,000 agents and 1,000 seats without demand: what a round costs the kernel after
//! each unrelated change.
//!
//! One member as a process, over TLS, and simulated agents in this one. Each seat has a Service
//! without tasks. Then a namespace that has none is changed, again and again, one change after the
//! other; the member itself measures how long its rounds are planned.
//!
//! Then as many seats demand capacity on as many agents, are offered it, and decline it all. That
//! runs on virtual time, in this process, with schedulers that cost nothing.

use std::sync::Arc;

use crate::{Cluster, Idle, Measure, Options, Report, Series, peak_memory, service, timed};
use anyhow::Result;
use kelson_load_generator::Plan;
use kelson_model::framework::{Description, KindDescription, Limits};
use kelson_model::id::Digest;
use kelson_model::object::DesiredObject;
use kelson_model::quantity::Millis;
use kelson_scheduler_api::{
    ComponentLoadError, Demand, ForkTurns, Placement, Problem, SchedulerHost, SeatId, TurnError,
    TurnOutcome, TurnRequest, WorkloadRow,
};
use kelson_simulator::object;
use serde_json::json;

/// Agents that share a connection.
const EACH: usize = 20;

pub(super) fn main() -> Result<()> {
    let sizes = [("agents", 10_000, 500), ("seats", 1_000, 50)];
    let (options, [agents, seats]) = Options::with_sizes(sizes)?;
    let changes = options.pick(500, 50);
    let mut cluster = Cluster::raise(options, Plan::new(agents, EACH))?;
    let address = cluster.address()?;
    let objects = (0..seats).map(|seat| {
        let namespace = format!("seat-{seat}").parse()?;
        anyhow::Ok(service(namespace, "idle", 0))
    });
    let objects: Vec<DesiredObject> = objects.collect::<Result<_>>()?;
    cluster.client.accept(&address, &objects)?;
    cluster.client.admin_client().rest(&address)?;
    let idle = Idle::take(&mut cluster, changes)?;

    let (declined, turns) = decline(agents, seats, options.pick(50, 10))?;

    let what = format!(
        "{agents} simulated agents, {EACH} per connection, {seats} seats without demand, {changes} unrelated changes; {options}, over TLS; peak memory is the member's. Then as many seats that request capacity and decline offers, in this process and on virtual time"
    );
    let mut report = Report::new("idle-round", what, options);
    report.measures = vec![
        Measure::of("planning time per change", &idle.planning).p50_at_most(1.0),
        Measure::of("a round in which all seats decline their offers", &declined).p50_at_most(50.0),
    ];
    report.breakdown = vec![Measure::of("write latency", &idle.answers)];
    report.peak_memory = peak_memory(cluster.pid()?);
    report.details = json!({"idle": idle.details, "turnsInEachRoundWhereAllWantRoom": turns});
    report.publish_times()
}

/// Lets each seat demand its share of whole agents and decline its offers, repeatedly. Returns how
/// long each round takes with its turns, and their average number.
fn decline(agents: usize, seats: usize, rounds: usize) -> Result<(Series, f64)> {
    let count = u32::try_from(agents.div_ceil(seats.max(1)))?;
    let mut cluster = kelson_simulator::Cluster::new(Arc::new(Picky { count }));
    cluster.install("picky", b"it has no component")?;
    for number in 0..agents {
        cluster.attach(&format!("agent-{number}"), 8)?;
    }
    let objects = (0..seats).map(|seat| {
        let resources = json!({"cpus": "8", "memory": "1Gi", "disk": "0"});
        let spec = json!({"run": {"command": "serve"}, "resources": resources});
        object("Picky", &format!("seat-{seat}"), "all", spec)
    });
    let objects: Vec<DesiredObject> = objects.collect::<Result<_>>()?;
    cluster.accept(objects, Vec::new())?;
    // In this one they declare their demand.
    cluster.quick_round();
    let mut turns = 0;
    let series = Series::take(rounds, |_| {
        cluster.pass(Millis(100));
        let (count, took, _) = timed(|| cluster.quick_round());
        turns += count;
        anyhow::Ok(took)
    })?;
    Ok((series, turns as f64 / rounds as f64))
}

/// A scheduler without a sandbox, which demands this many tasks of each workload and declines every
/// offer.
struct Picky {
    count: u32,
}

impl Picky {
    fn demand_of(&self, row: &WorkloadRow) -> Demand {
        Demand {
            key: row.id.0,
            workload: row.id,
            generation: row.generation,
            template: 0,
            count: self.count,
            placement: Placement::Spread,
            priority: 0,
            agent: None,
            choices: 0,
            together: None,
            spares_others: false,
        }
    }
}

impl SchedulerHost for Picky {
    fn load(&self, _: &Digest, _: &[u8], _: &Limits) -> Result<Description, ComponentLoadError> {
        Ok(Description {
            name: "picky".to_owned(),
            version: "1".to_owned(),
            kinds: vec![KindDescription {
                kind: "Picky".to_owned(),
                schema: json!({}),
                templates: vec![String::new()],
                count: None,
            }],
            config_schema: None,
        })
    }

    fn unload(&self, _: &Digest) {}

    fn validate(&self, _: &Digest, _: &str, _: &str) -> Result<Vec<Problem>, TurnError> {
        Ok(Vec::new())
    }

    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        let rows = request.changed.workloads.iter();
        let demand: Vec<Demand> = rows.map(|row| self.demand_of(row)).collect();
        Ok(TurnOutcome {
            demand: (!demand.is_empty()).then_some(demand),
            ..TurnOutcome::default()
        })
    }

    fn query(&self, _: &TurnRequest, _: &str, _: &str) -> Result<String, TurnError> {
        Ok(String::new())
    }

    fn drop_instance(&self, _: &SeatId) {}

    fn fork(&self) -> Box<dyn ForkTurns + '_> {
        Box::new(Picky { count: self.count })
    }
}

impl ForkTurns for Picky {
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        SchedulerHost::turn(self, request)
    }
}
