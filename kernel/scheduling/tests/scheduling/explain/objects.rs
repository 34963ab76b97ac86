//! Why an object is not as it should be: the answer is always there, and names what its seat waits
//! for.

use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::object::{Health, RolloutState};
use kelson_model::request::DrainAgent;
use kelson_model::task::TaskState;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::Op;
use kelson_scheduling::explain::{explain_demand, explain_object};
use kelson_state::command::{Command, CommitTurn};
use serde_json::json;

use crate::leader::{Leader, trapped};
use crate::support::world::{
    World, alone, component, counted, demand, launch, seat, service, spec, template, with_ports,
};

/// The reasons that are given for the Service `web`.
fn reasons(leader: &Leader) -> Vec<String> {
    let world = &leader.world;
    let lines = explain_object(&world.state, &leader.memory, &service("web"), world.now).unwrap();
    lines.into_iter().map(|line| line.reason).collect()
}

#[test]
fn a_refused_launch_is_reported_for_a_minute_although_later_turns_have_no_demand() {
    let mut leader = Leader::new();
    let workload = leader.world.serve(&service("web"), spec("a", 1));
    let turn = leader.one();
    let nowhere = alone(launch(workload, 1, 3, AgentId(99)));
    leader.count(&turn, |request| request.operations = vec![nowhere]);
    let turn = leader.one();
    leader.count(&turn, |_| ());
    assert!(leader.is_quiet());
    leader.world.now.0 += 60_000;
    assert_eq!(reasons(&leader), ["LaunchRefused", "WaitsForChange"]);
    leader.world.now.0 += 1;
    assert_eq!(reasons(&leader), ["WaitsForChange"]);
}

#[test]
fn a_stalled_service_reports_what_its_seat_waits_for() {
    let mut leader = Leader::new();
    let workload = leader.world.serve(&service("web"), spec("a", 1));
    leader.memory.set_loaded_components(Arc::default());
    assert_eq!(reasons(&leader), ["SchedulerLoading"]);
    let components = Arc::new([component("1")].into());
    leader.memory.set_loaded_components(components);
    let turn = leader.one();
    assert_eq!(reasons(&leader), ["TurnUnderWay"]);
    let due = ClusterTime(leader.world.now.0 + 5000);
    leader.count(&turn, |request| {
        request.wake_at = Some(due);
        request.operations = vec![alone(Op::SetStatus {
            workload,
            generation: 1,
            health: Health::Progressing,
            rollout: RolloutState::Progressing,
            reason: String::new(),
            message: String::new(),
        })];
    });
    assert!(leader.is_quiet());
    assert_eq!(reasons(&leader), ["WaitsForTime"]);
    leader.world.now = due;
    assert_eq!(reasons(&leader), ["TurnDue"]);
    let turn = leader.one();
    leader.nothing(&turn);
    assert!(leader.is_quiet());
    assert_eq!(reasons(&leader), ["WaitsForChange"]);
    leader.world.serve(&service("web"), spec("b", 1));
    let turn = leader.one();
    leader
        .memory
        .turn_aborted(&turn, &trapped(), leader.world.now);
    assert_eq!(reasons(&leader), ["SchedulerPaused"]);
}

#[test]
fn a_specification_without_a_template_is_explained_by_what_it_lacks() {
    let mut world = World::new();
    let workload = world.serve(&service("web"), json!({"command": "a"}));
    let why = |generation| explain_demand(&world.state, &demand(1, workload, generation, 1));
    assert_eq!(why(1).reason, "NoTemplate");
    assert!(why(1).message.contains("`run`"), "{}", why(1).message);
    assert_eq!(why(2).reason, "Stale");
}

#[test]
fn an_infeasible_demand_is_reported_immediately() {
    let constraint = json!([{"attribute": "disk", "is": "ssd"}]);
    for (field, value, reason, reported) in [
        (
            "/resources/cpus",
            json!("1000000"),
            "NoRoom",
            "no agent is that large; the largest has 4 cpus",
        ),
        (
            "/resources/memory",
            json!("8388607Ti"),
            "NoRoom",
            "no agent is that large; the largest has 4 cpus",
        ),
        (
            "/placement/constraints",
            constraint,
            "Constraints",
            "no agent meets `disk is ssd`",
        ),
        (
            "/placement/constraints",
            json!([{"attribute": "rack", "maxPer": 2}]),
            "Constraints",
            "groups by rack, which no agent has",
        ),
    ] {
        let mut leader = Leader::new();
        leader.world.agent(4, 1024);
        let mut spec = template("a", 1000, 1);
        spec["placement"] = json!({"constraints": []});
        *spec.pointer_mut(field).unwrap() = value;
        let workload = leader.world.serve(&service("web"), spec);
        let turn = CommitTurn {
            demand: Some(vec![demand(1, workload, 1, 1)]),
            ..leader.world.turn(&seat("default"))
        };
        counted(leader.world.apply(Command::CommitTurn(turn)));
        let (world, key) = (&leader.world, service("web"));
        let lines = explain_object(&world.state, &leader.memory, &key, world.now).unwrap();
        assert_eq!(lines[0].reason, reason);
        assert!(lines[0].message.contains(reported), "{}", lines[0].message);
        // While it waits, it is not evaluated again.
        leader.settle();
        assert_eq!(leader.plan().wake_at, None);
    }
}

#[test]
fn capacity_that_a_scheduler_declined_is_reported_as_declined() {
    let mut leader = Leader::new();
    leader.world.agent(4, 1024);
    leader.wanting("default", 1);
    assert_eq!(reasons(&leader)[0], "Waiting");
    leader.settle();
    assert_eq!(reasons(&leader)[0], "Declined");
    leader.world.agent(4, 1024);
    assert_eq!(reasons(&leader)[0], "Waiting", "it has not seen that one");
}

#[test]
fn why_suggests_what_would_let_a_task_start() {
    let placed = |constraint: serde_json::Value| {
        let mut web = spec("a", 2);
        web["placement"] = json!({"constraints": [constraint]});
        web
    };
    let four = json!([{"name": "a"}, {"name": "b"}, {"name": "c"}, {"name": "d"}]);
    for (web, runs, reported) in [
        (
            template("a", 3000, 1),
            true,
            "; one would start with 2 cpus more free on agt_1",
        ),
        (
            template("a", 5000, 1),
            false,
            "; request less, or add an agent that has that much",
        ),
        (with_ports(spec("a", 2), four), true, "--port-range"),
        (
            with_ports(spec("a", 2), json!([{"name": "a", "port": 80}])),
            true,
            "; omit the port numbers",
        ),
        (
            placed(json!({"attribute": "machine", "is": "other"})),
            false,
            "; add one that does, or change the constraint: there are agents with machine=machine",
        ),
        (
            placed(json!({"attribute": "rack", "unique": true})),
            false,
            "--attribute rack=",
        ),
        (
            placed(json!({"attribute": "machine", "unique": true})),
            true,
            "; add an agent with another machine, or allow more",
        ),
    ] {
        let mut world = World::new();
        let agent = world.agent(4, 1024);
        let workload = world.serve(&service("web"), web);
        if runs {
            world.launch(&service("web"), 0, agent);
        }
        let why = explain_demand(&world.state, &demand(1, workload, 1, 1));
        assert!(why.message.contains(reported), "{}", why.message);
    }
}

#[test]
fn the_first_of_many_demands_are_listed_and_the_rest_counted() {
    let mut leader = Leader::new();
    let workload = leader.world.serve(&service("web"), spec("a", 1));
    let turn = leader.one();
    leader.count(&turn, |request| {
        let rows = (0..5000).map(|key| demand(key, workload, 1, 1));
        request.demand = Some(rows.collect());
    });
    let (world, key) = (&leader.world, service("web"));
    let lines = explain_object(&world.state, &leader.memory, &key, world.now).unwrap();
    let reported = lines.iter().filter(|line| line.reason == "NoAgents");
    assert_eq!(reported.count(), 10);
    let rest = "its scheduler has 4990 more demands for it";
    assert!(lines.iter().any(|line| line.message == rest), "{lines:?}");
}

#[test]
fn a_service_that_is_healthy_waits_for_nothing() {
    let mut leader = Leader::new();
    let workload = leader.world.serve(&service("web"), spec("a", 1));
    let turn = leader.one();
    leader.count(&turn, |request| {
        request.operations = vec![alone(Op::SetStatus {
            workload,
            generation: 1,
            health: Health::Healthy,
            rollout: RolloutState::Complete,
            reason: String::new(),
            message: String::new(),
        })];
    });
    assert_eq!(reasons(&leader), ["AsItShouldBe"]);
}

#[test]
fn only_the_newest_task_of_a_slot_explains_anything() {
    let mut leader = Leader::new();
    let agent = leader.world.agent(4, 1024);
    leader.world.serve(&service("web"), spec("a", 2));
    let first = leader.world.launch(&service("web"), 0, agent);
    let reported = |leader: &Leader| {
        let (world, key) = (&leader.world, service("web"));
        let lines = explain_object(&world.state, &leader.memory, &key, world.now).unwrap();
        lines.iter().filter(|line| line.reason == "Task").count()
    };
    leader.world.report_state(first, TaskState::Failed);
    assert_eq!(reported(&leader), 1);
    let second = leader.world.launch(&service("web"), 0, agent);
    leader.world.report_state(second, TaskState::Running);
    assert_eq!(reported(&leader), 0);
}

#[test]
fn tasks_on_an_unreachable_agent_are_reported_in_singular_and_plural() {
    let mut leader = Leader::new();
    let agent = leader.world.agent(4, 1024);
    for (name, instances) in [("web", 2), ("api", 1)] {
        leader.world.serve(&service(name), spec("a", instances));
        for slot in 0..u32::try_from(instances).unwrap() {
            leader.world.launch(&service(name), slot, agent);
        }
    }
    leader.world.set_agent(agent, AgentState::Unreachable);
    let reported = |name: &str| {
        let (world, key) = (&leader.world, service(name));
        let lines = explain_object(&world.state, &leader.memory, &key, world.now).unwrap();
        let away = lines
            .into_iter()
            .find(|line| line.reason == "AgentUnreachable");
        away.unwrap().message
    };
    let (two, one) = (reported("web"), reported("api"));
    let two_are = format!("web.0 and 1 more task are on {agent}, which");
    assert!(two.starts_with(&two_are), "{two}");
    assert!(
        one.starts_with(&format!("api.0 is on {agent}, which")),
        "{one}"
    );
}

#[test]
fn the_first_of_many_tasks_are_listed_and_the_rest_counted() {
    let mut leader = Leader::new();
    let world = &mut leader.world;
    let (agent, key) = (world.agent(4, 1024), service("web"));
    world.serve(&key, spec("a", 25));
    for slot in 0..25 {
        let task = world.launch(&key, slot, agent);
        world.report_state(task, TaskState::Failed);
    }
    let mut lines = explain_object(&world.state, &leader.memory, &key, world.now).unwrap();
    lines.retain(|line| line.reason == "Task");
    assert_eq!(lines.len(), 21);
    assert_eq!(lines[20].message, "and 5 more tasks");
}

#[test]
fn agents_that_are_drained_or_cannot_be_reached_are_counted_among_the_reasons() {
    let mut world = World::new();
    let [_, agent, away] = [1, 4, 4].map(|cpus| world.agent(cpus, 1024));
    world.done(Command::DrainAgent(DrainAgent {
        agent,
        reason: String::new(),
        deadline: None,
    }));
    world.set_agent(away, AgentState::Unreachable);
    let workload = world.serve(&service("web"), template("a", 2000, 1));
    let why = explain_demand(&world.state, &demand(1, workload, 1, 1));
    let counts = "(1 agent unreachable, 1 agent drained)";
    assert!(why.message.contains(counts), "{}", why.message);
}
