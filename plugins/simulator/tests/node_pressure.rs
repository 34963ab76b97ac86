//! Placement while a node is under pressure.
#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_model::agent::AgentDescription;
use kelson_model::id::AgentId;
use kelson_model::node_health::{ConditionKind, NodeCondition};
use kelson_model::volume::VOLUMES_ATTRIBUTE;
use kelson_state::command::{Command, RecordNodeHealth};
use serde_json::json;

use crate::built_in::{Way, World};

fn set_pressure(world: &mut World, agent: AgentId, is_set: bool) {
    let condition = NodeCondition {
        kind: ConditionKind::MemoryPressure,
        reason: String::new(),
        message: String::new(),
        remedy: String::new(),
    };
    let conditions = Vec::from_iter(is_set.then_some(condition));
    world
        .cluster
        .apply(Command::RecordNodeHealth(RecordNodeHealth {
            agent,
            incarnation: 1,
            conditions,
            probes: None,
        }));
    world.go();
}

fn agents(world: &World, name: &str) -> Vec<u64> {
    let tasks = world.tasks(name).into_iter();
    tasks
        .map(|(_, id)| world.cluster.state.tasks.get(id).unwrap().agent().0)
        .collect()
}

#[test]
fn only_daemons_and_tasks_with_a_volume_there_start_on_a_node_under_pressure() {
    let mut world = World::new(Way::Warm, 1);
    let mut keeper = AgentDescription::clone(
        &world
            .cluster
            .state
            .agents
            .get(&AgentId(1))
            .unwrap()
            .description,
    );
    (keeper.name, keeper.resources.disk.0) = ("m2".to_owned(), 8 << 30);
    keeper
        .attributes
        .insert(VOLUMES_ATTRIBUTE.to_owned(), "directory".to_owned());
    let agent = world.cluster.attach_as(keeper).unwrap();
    let db = |command| json!({"run": {"command": command}, "volumes": [{"name": "data", "size": "1Gi", "path": "data"}]});
    world.commit(&[("Service/db", &db("old"))]);
    let old = world.task("Service/db", 0);

    set_pressure(&mut world, agent, true);
    let spread = json!({"constraints": [{"attribute": "machine", "groupBy": 1}]});
    world.commit(&[
        ("Service/db", &db("new")),
        ("Service/other", &db("new")),
        ("Service/web", &json!({"instances": 3, "placement": spread})),
        ("Daemon/logs", &json!({})),
    ]);
    world.wait(10);
    assert_ne!(world.task("Service/db", 0), old);
    assert_eq!(agents(&world, "Service/web"), [1, 1, 1]);
    assert_eq!(agents(&world, "Daemon/logs"), [1, 2]);
    assert!(agents(&world, "Service/other").is_empty());
    set_pressure(&mut world, agent, false);
    assert_eq!(agents(&world, "Service/other"), [2]);
}
