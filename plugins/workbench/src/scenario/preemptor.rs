//! A high-priority framework for the `preempt` step. Each workload requests the whole agent whose
//! ID is its name.

use kelson_model::framework::{Description, KindDescription, Limits};
use kelson_model::id::{AgentId, Digest};
use kelson_model::quantity::MilliCpus;
use kelson_scheduler_api::{
    Demand, Op, Operation, Placement, TurnOutcome, TurnRequest, WorkloadRow,
};
use kelson_simulator::{Cluster, object};
use serde_json::{Value, json};

const NAME: &str = "intruder-of-scenarios";
const KIND: &str = "IntruderOfScenarios";
const NAMESPACE: &str = "urgent";
const PRIORITY: i32 = 100;

/// Whether a turn belongs to this framework.
pub(super) fn owns_turn(request: &TurnRequest) -> bool {
    request.seat.framework.name == NAME
}

/// Creates a workload that requests all `cpus` of an agent.
pub(super) fn preempt_agent(
    cluster: &mut Cluster,
    agent: AgentId,
    cpus: MilliCpus,
) -> anyhow::Result<()> {
    let description = Description {
        name: NAME.to_owned(),
        version: "1".to_owned(),
        kinds: vec![KindDescription {
            kind: KIND.to_owned(),
            schema: json!({}),
            templates: vec![String::new()],
            count: None,
        }],
        config_schema: None,
    };
    let digest = Digest::of(NAME.as_bytes());
    cluster.activate(NAME, digest, description, Limits::default(), &Value::Null);
    let allowed = json!({"maxPriority": PRIORITY, "preempts": true});
    let spec = json!({
        "run": {"command": "intrude"},
        "resources": {"cpus": cpus.to_string(), "memory": "1Mi", "disk": "0"},
        "priority": PRIORITY,
    });
    let objects = vec![
        object("Namespace", "default", NAMESPACE, allowed)?,
        object(KIND, NAMESPACE, &agent.0.to_string(), spec)?,
    ];
    cluster.accept(objects, Vec::new())
}

/// Runs its turn.
pub(super) fn turn(request: &TurnRequest) -> TurnOutcome {
    let launches = request.offers.iter().map(|offer| Operation {
        group: 0,
        op: Op::Launch {
            workload: offer.workload,
            generation: offer.generation,
            template: 0,
            slot: 0,
            agent: offer.agent,
            environment: [].into(),
            resources: [].into(),
        },
    });
    let rows = request.view.all_rows();
    let waits = |row: &&WorkloadRow| {
        !rows.tasks.iter().any(|task| task.workload == row.id)
            && !request.offers.iter().any(|it| it.workload == row.id)
    };
    let demand = rows.workloads.iter().filter(waits).map(|row| Demand {
        key: row.id.0,
        workload: row.id,
        generation: row.generation,
        template: 0,
        count: 1,
        placement: Placement::Spread,
        priority: 0,
        agent: (request.view.name(row.id)).and_then(|name| name.parse().ok().map(AgentId)),
        choices: 0,
        together: None,
        spares_others: false,
    });
    TurnOutcome {
        operations: launches.collect(),
        demand: Some(demand.collect()),
        ..TurnOutcome::default()
    }
}
