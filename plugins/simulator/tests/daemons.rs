//! Daemons: a task on each agent that suits, while agents come, go and are drained.

#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::request::{DrainAgent, Request, ResumeAgent};
use serde_json::{Value, json};

use crate::built_in::{Way, World, each_way, key};

const LOGS: &str = "Daemon/logs";

/// The generations that run, by slot.
pub(crate) fn generations(world: &World) -> Vec<u64> {
    let tasks = world.tasks(LOGS).into_iter();
    let tasks = tasks.map(|(_, id)| world.cluster.state.tasks.get(id).unwrap());
    tasks.map(|task| task.generation()).collect()
}

fn version(command: &str, update: &Value) -> Value {
    json!({"run": {"command": command}, "update": update})
}

#[test]
fn each_agent_that_suits_has_one_task_also_one_that_comes_later() {
    each_way(2, |world| {
        let on = |like: &str| json!({"placement": {"constraints": [{"attribute": "machine", "like": like}]}});
        world.commit(&[(LOGS, &on("m*"))]);
        assert_eq!(world.slots(LOGS), [1, 2]);
        world.wait(5);
        world.says(LOGS, "Healthy: 2 of 2 tasks are healthy");
        for name in ["other", "m4"] {
            world.cluster.attach(name, 4).unwrap();
        }
        world.go();
        let agents = world.cluster.running(&key(LOGS)).into_iter();
        let agents: Vec<String> = agents.map(|(_, agent, _)| agent).collect();
        assert_eq!(agents, ["agt_1", "agt_2", "agt_4"]);
        world.commit(&[(LOGS, &on("other"))]);
        assert_eq!(world.slots(LOGS), [3]);
        world.wait(5);
        let index = world.cluster.state.index;
        world.wait(3600);
        assert_eq!(world.cluster.state.index, index, "it is at rest");
    });
}

#[test]
fn agents_with_numbers_beyond_all_slots_have_a_task_each() {
    each_way(0, |world| {
        world.cluster.state = world.cluster.state.restored_as("new", 5_000_000, &[]);
        world.cluster.restart();
        world.commit(&[(LOGS, &json!({}))]);
        for name in ["a", "b", "c"] {
            world.cluster.attach(name, 4).unwrap();
            world.go();
        }
        assert_eq!(world.slots(LOGS), [999_998, 999_999, 1_000_000]);
        assert_eq!(world.cluster.state.last_task.0, 5_000_003);
    });
}

#[test]
fn a_new_version_goes_from_agent_to_agent_and_one_that_fails_gets_no_further() {
    each_way(3, |world| {
        world.commit(&[(LOGS, &version("one", &json!({})))]);
        world.wait(5);
        world.commit(&[(LOGS, &version("two", &json!({})))]);
        for expected in [[2, 1, 1], [2, 2, 1], [2, 2, 2]] {
            assert_eq!(generations(world), expected);
            world.wait(5);
        }
        world.says(LOGS, "Healthy");
        world.commit(&[(LOGS, &version("bad", &json!({"onFailure": "pause"})))]);
        for _ in 0..4 {
            world.exit(LOGS, 1, 1);
            world.wait(2);
            assert_eq!(generations(world), [3, 2, 2]);
        }
        world.says(
            LOGS,
            "Degraded CrashLoop: 0 of 3 tasks are healthy, 2 to be replaced",
        );
    });
}

#[test]
fn with_a_surge_no_agent_is_without_a_task() {
    each_way(3, |world| {
        let update = json!({"maxSurge": 2});
        world.commit(&[(LOGS, &version("one", &update))]);
        world.wait(5);
        world.commit(&[(LOGS, &version("two", &update))]);
        assert_eq!(generations(world), [1, 2, 1, 2, 1]);
        world.wait(5);
        assert_eq!(generations(world), [2, 2, 1, 2]);
        world.wait(5);
        assert_eq!(generations(world), [2, 2, 2]);
    });
}

#[test]
fn it_is_the_last_to_leave_a_drained_agent_and_comes_back_with_it() {
    each_way(1, |world| {
        world.commit(&[(LOGS, &json!({})), ("Job/a", &json!({}))]);
        let (agent, first) = (AgentId(1), world.task(LOGS, 1));
        let drain = DrainAgent {
            agent,
            reason: String::new(),
            deadline: None,
        };
        world.cluster.request(Request::DrainAgent(drain)).unwrap();
        world.wait(60);
        assert_eq!(world.task(LOGS, 1), first);
        world.exit("Job/a", 0, 0);
        assert_eq!(world.tasks(LOGS), []);
        let resume = Request::ResumeAgent(ResumeAgent { agent });
        world.cluster.request(resume).unwrap();
        world.go();
        assert_eq!(world.slots(LOGS), [1]);
    });
}

#[test]
fn an_agent_that_is_away_keeps_its_task_and_holds_up_no_rollout() {
    each_way(5, |world| {
        world.commit(&[(LOGS, &version("one", &json!({})))]);
        world.wait(5);
        world.set_agent(AgentId(1), AgentState::Unreachable);
        world.commit(&[(LOGS, &version("two", &json!({})))]);
        (0..4).for_each(|_| world.wait(600));
        assert_eq!(generations(world), [1, 2, 2, 2, 2]);
        world.says(
            LOGS,
            "Healthy: 4 of 4 tasks are healthy; unreachable or draining agents skipped: 1",
        );
        world.cluster.attach("m1", 4).unwrap();
        world.wait(5);
        assert_eq!(generations(world), [2; 5]);
    });
}

#[test]
fn a_version_that_cuts_its_machine_off_gets_no_further() {
    each_way(5, |world| {
        world.commit(&[(LOGS, &version("one", &json!({})))]);
        world.wait(5);
        world.commit(&[(LOGS, &version("firewall", &json!({})))]);
        world.set_agent(AgentId(1), AgentState::Unreachable);
        (0..4).for_each(|_| world.wait(600));
        assert_eq!(generations(world), [2, 1, 1, 1, 1]);
        assert!(world.status(LOGS).contains("once logs.1 is healthy"));
    });
}

#[test]
fn ten_thousand_agents_have_a_task_of_each_of_two() {
    let mut world = World::new(Way::Warm, 10_000);
    world.commit(&[(LOGS, &json!({}))]);
    world.commit(&[("Daemon/metrics", &json!({}))]);
    world.cluster.restart();
    world.wait(10);
    world.says(LOGS, "Healthy: 10000 of 10000 tasks are healthy");
    assert_eq!(world.cluster.state.last_task.0, 20_000);
}
