//! Statefuls, under what no scenario can say.

#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_model::agent::{AgentDescription, AgentState};
use kelson_model::object::Health;
use kelson_model::preview::Preview;
use kelson_model::request::{DrainAgent, Request};
use kelson_model::volume::VOLUMES_ATTRIBUTE;
use kelson_simulator::object;
use kelson_state::command::{Command, RecordVolumes};
use serde_json::json;

use crate::built_in::{Way, World};

const DB: &str = "Stateful/db";

#[test]
fn the_freshest_follower_is_not_waited_for_once_its_volume_is_missing() {
    let mut world = World::new(Way::Warm, 1);
    let plain = world.cluster.state.agents.values().next().cloned().unwrap();
    for name in ["a", "b", "c"] {
        let keeper = AgentDescription {
            name: name.to_owned(),
            attributes: [(VOLUMES_ATTRIBUTE.to_owned(), "bind".to_owned())].into(),
            ..AgentDescription::clone(&plain.description)
        };
        world.cluster.attach_as(keeper).unwrap();
    }
    let server = json!({"name": "server", "group": "db", "run": {"command": "serve"},
        "ports": [{"name": "sql"}], "readiness": {"tcp": {"port": "sql"}},
        "volumes": [{"name": "data", "size": "1Mi", "path": "data"}]});
    let spec = json!({"groups": [{"name": "db", "count": 3, "primary": {}}], "tasks": [server],
        "restart": {"backoff": {"initial": "10s"}}});
    world.commit(&[(DB, &spec)]);
    for _ in 0..3 {
        world.wait(6);
    }
    world.says(DB, "Healthy");
    let [primary, freshest] = [0, 1].map(|slot| {
        let mut volumes = world.cluster.state.volumes.values();
        volumes.find(|it| it.slot == slot).cloned().unwrap()
    });
    let drain = DrainAgent {
        agent: freshest.agent,
        reason: String::new(),
        deadline: None,
    };
    world.cluster.request(Request::DrainAgent(drain)).unwrap();
    world.exit(DB, 2, 1);
    world.exit(DB, 1, 1);
    world.set_agent(primary.agent, AgentState::Gone);
    world.go();
    world.wait(15);
    world.says(DB, "Degraded NoPrimary");
    world.cluster.apply(Command::RecordVolumes(RecordVolumes {
        agent: freshest.agent,
        incarnation: 1,
        found: Vec::new(),
        missing: vec![freshest.id],
    }));
    world.go();
    assert_eq!(world.variable(DB, 2, "ROLE"), "primary");
}

#[test]
fn the_status_and_the_task_list_count_the_same_failures() {
    // The first failure may follow a steady run, and the slot has a newer task of another name.
    for uptime in [1, 70] {
        let mut world = World::new(Way::Warm, 1);
        let task = |name| json!({"name": name, "group": "db", "run": {"command": name}});
        let spec = json!({"groups": [{"name": "db", "count": 1}], "tasks": [task("a"), task("b")],
            "restart": {"backoff": {"initial": "100ms"}}});
        world.commit(&[(DB, &spec)]);
        for seconds in [6, 6, uptime] {
            world.wait(seconds);
        }
        let mut failing = world.tasks(DB).first().unwrap().1;
        for _ in 0..4 {
            world.cluster.exit(failing, 1);
            world.go();
            world.wait(2);
            failing = world.tasks(DB).last().unwrap().1;
        }
        let restarts = world.cluster.state.tasks.get(failing).unwrap().attempts() - 1;
        let status = world.status(DB);
        assert!(
            status.contains(&format!("failed {restarts} times")),
            "{restarts}: {status}"
        );
    }
}

/// Previews three members that each need their own agent. Member 0 runs the tasks `first` first.
fn preview_of_members(agents: u32, first: &[&str]) -> Preview {
    let mut world = World::new(Way::Warm, 1);
    let plain = world.cluster.state.agents.values().next().cloned().unwrap();
    for number in 0..agents {
        let keeper = AgentDescription {
            name: format!("keeper{number}"),
            attributes: [(VOLUMES_ATTRIBUTE.to_owned(), "bind".to_owned())].into(),
            ..AgentDescription::clone(&plain.description)
        };
        world.cluster.attach_as(keeper).unwrap();
    }
    let volumes = json!([{"name": "data", "size": "1Mi", "path": "data"}]);
    let run = json!({"command": "work"});
    let mut tasks = vec![
        json!({"name": "create", "group": "db", "goal": "once", "run": run, "volumes": volumes}),
        json!({"name": "server", "group": "db", "run": run, "volumes": volumes,
            "resources": {"cpus": 3}}),
    ];
    if first.contains(&"password") {
        tasks.push(json!({"name": "password", "group": "db", "goal": "finish", "run": run}));
    }
    let phases = json!([{"name": "first", "group": "db", "only": [0], "tasks": first},
        {"name": "rest", "group": "db", "tasks": ["server"]}]);
    let spec = json!({"groups": [{"name": "db", "count": 3}], "tasks": tasks,
        "plans": [{"name": "deploy", "phases": phases}]});
    let spec = world.judge("Stateful", &spec).unwrap();
    let db = object("Stateful", "default", "db", spec).unwrap();
    world.cluster.preview(vec![db], Vec::new()).unwrap()
}

#[test]
fn a_preview_continues_past_one_off_tasks() {
    let cases: [(&[&str], usize); 2] = [(&["create"], 4), (&["create", "server", "password"], 5)];
    for (first, launches) in cases {
        let short = preview_of_members(1, first);
        let waits = short.waiting.iter().any(|it| it.workload.name == "db");
        assert!(waits, "{short:?}");

        let preview = preview_of_members(3, first);
        let steps = || preview.steps.iter();
        assert!(preview.waiting.is_empty(), "{preview:?}");
        assert!(steps().all(|it| it.stops.is_empty()), "{preview:?}");
        let count = steps().flat_map(|it| &it.launches).count();
        assert_eq!(count, launches, "{preview:?}");
        let last = steps().rev().find_map(|it| it.statuses.last());
        assert_eq!(last.unwrap().health, Health::Healthy, "{preview:?}");
    }
}
