//! Automatic rollbacks of Daemons.
#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::quantity::Millis;
use kelson_state::lifecycle::rollback::UndoTarget;
use serde_json::{Value, json};

use crate::built_in::{Way, World, each_way};
use crate::daemons::generations;
use crate::rollbacks::roll_back;

const LOGS: &str = "Daemon/logs";

fn version(command: &str) -> Value {
    json!({"run": {"command": command}, "update": {"progressDeadline": "1m"}})
}

fn settle(world: &mut World) {
    (0..4).for_each(|_| world.wait(5));
}

fn deploy(world: &mut World, spec: &Value) {
    world.commit(&[(LOGS, spec)]);
    settle(world);
    world.says(LOGS, "Healthy");
}

fn crash(world: &mut World, slot: u32, times: u32) {
    for _ in 0..times {
        world.cluster.crash(world.task(LOGS, slot), 1);
        world.go();
        world.wait(2);
    }
}

#[test]
fn a_crash_loop_restores_the_updated_agents_until_the_next_version() {
    each_way(3, |world| {
        deploy(world, &version("one"));
        let untouched = world.task(LOGS, 3);
        world.commit(&[(LOGS, &version("bad"))]);
        world.wait(5);
        crash(world, 2, 2);
        assert_eq!(generations(world), [2, 2, 1]);
        crash(world, 2, 1);
        settle(world);
        assert_eq!(generations(world), [1, 1, 1]);
        assert_eq!(world.task(LOGS, 3), untouched);
        world.says(LOGS, "Degraded RolledBack");
        world.cluster.attach("m4", 4).unwrap();
        world.wait(5);
        assert_eq!(generations(world), [1; 4]);
        let slower = json!({"run": {"command": "bad"}, "update": {"progressDeadline": "2m"}});
        world.commit(&[(LOGS, &slower)]);
        settle(world);
        assert_eq!(generations(world), [1; 4]);
        world.says(LOGS, "Degraded RolledBack");
        deploy(world, &version("fixed"));
        assert_eq!(generations(world), [4; 4]);
    });
}

#[test]
fn the_commit_that_enables_rollbacks_is_rolled_back() {
    each_way(2, |world| {
        deploy(world, &json!({"update": {"onFailure": "pause"}}));
        world.commit(&[(LOGS, &version("bad"))]);
        for _ in 0..3 {
            world.exit(LOGS, 1, 1);
            world.wait(2);
        }
        assert_eq!(generations(world), [1, 1]);
    });
}

#[test]
fn a_task_that_never_starts_is_rolled_back_at_the_deadline() {
    each_way(2, |world| {
        deploy(world, &version("one"));
        let spec = world.judge("Daemon", &version("hangs")).unwrap();
        let object = kelson_simulator::object("Daemon", "default", "logs", spec).unwrap();
        world.cluster.accept(vec![object], Vec::new()).unwrap();
        for expected in [[2, 1], [1, 1]] {
            for _ in 0..11 {
                world.turns();
                world
                    .cluster
                    .run_agents_for(|_, it| it.generation() == 1 || it.stop().is_some());
                world.cluster.pass(Millis(5000));
            }
            assert_eq!(generations(world), expected);
        }
    });
}

#[test]
fn neither_a_completed_version_nor_an_undo_is_rolled_back() {
    each_way(2, |world| {
        deploy(world, &version("one"));
        deploy(world, &version("two"));
        crash(world, 1, 4);
        world.says(LOGS, "Degraded CrashLoop");
        roll_back(world, LOGS, UndoTarget::Previous);
        crash(world, 1, 4);
        world.says(LOGS, "Degraded CrashLoop");
        assert_eq!(generations(world), [3, 2]);
    });
}

#[test]
fn an_unreachable_agent_causes_no_rollback() {
    each_way(5, |world| {
        deploy(world, &version("one"));
        world.commit(&[(LOGS, &version("two"))]);
        world.set_agent(AgentId(1), AgentState::Unreachable);
        (0..3).for_each(|_| world.wait(600));
        assert!(!world.status(LOGS).contains("RolledBack"));
    });
}

#[test]
fn a_deadline_without_rollbacks_is_rejected() {
    let spec = json!({"update": {"onFailure": "pause", "progressDeadline": "1m"}});
    let error = World::new(Way::Warm, 0).judge("Daemon", &spec).unwrap_err();
    assert!(error.contains("with onFailure: pause"), "{error}");
}
