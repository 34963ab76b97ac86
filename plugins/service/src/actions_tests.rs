//! Tests of actions, run as gates and manually.

use kelson_sdk::Endpoint;

use super::*;

const SMOKE: u32 = 900_000;
const RUN: u32 = 910_000;

fn with_actions(update: &Value) -> String {
    let actions = [member("smoke", GATE), member("load", 31)];
    let fields = json!({"ports": [{"name": "http"}], "actions": actions, "update": update});
    with(&spec(3, 1, 0), &fields)
}

/// Three tasks of version 100, with a new scheduler instance for each turn.
fn running() -> World {
    let mut world = World::new(&[20]);
    world.restores_each_turn = true;
    world.stage.endpoints = Vec::from([1, 2, 3, 4].map(|task| Endpoint {
        task,
        address: "a".to_owned(),
        name: "http".to_owned(),
        port: 8000 + u32::try_from(task).unwrap(),
    }));
    world.commit(100, &with_actions(&json!({})));
    world.run();
    world
}

/// Like `running`, plus a canary of version 200 whose gates are running.
fn gated(step: &Value, on_failure: &str) -> World {
    let mut world = running();
    let update = json!({"steps": [step], "onFailure": on_failure});
    world.commit(200, &with_actions(&update));
    world.run_until(world.now + 10_000);
    world
}

fn smoked(on_failure: &str) -> World {
    gated(&json!({"share": 1, "gates": ["smoke"]}), on_failure)
}

fn a_while(world: &mut World) {
    world.run_until(world.now + 30_000);
}

/// How many instances have version 200, and the reason of the status.
fn rollout_state(world: &World) -> (usize, &str) {
    let new = world.instances().filter(|task| task.template_id == 200);
    (new.count(), &world.reported().reason)
}

#[test]
fn a_step_is_passed_when_all_its_gates_have_succeeded_against_the_new_tasks() {
    let mut world = gated(&json!({"share": 1, "gates": ["smoke", "load"]}), "rollback");
    assert_eq!(world.variables[&5]["TARGETS_HTTP"], "a:8004");
    world.exit(SMOKE, 0);
    a_while(&mut world);
    assert_eq!(rollout_state(&world), (1, "Gated"));
    assert!(world.reported().message.contains("waits for its gate load"));
    world.exit(SMOKE + 1, 0);
    world.run();
    assert_eq!((rollout_state(&world), world.launched), ((3, ""), 8));
    assert!(world.tasks.values().all(|task| task.template == 0));
}

#[test]
fn a_failed_or_timed_out_gate_rolls_back() {
    for (code, how) in [
        (Some(3), "exited with status 3"),
        (None, "did not finish within 1m"),
    ] {
        let mut world = smoked("rollback");
        code.into_iter().for_each(|code| world.exit(SMOKE, code));
        world.run();
        assert_eq!(
            (rollout_state(&world), world.min_served),
            ((0, "RolledBack"), 3)
        );
        let told = format!("generation 2 failed its gate smoke (web1.900000 {how}) and was");
        assert!(
            world.reported().message.starts_with(&told),
            "{:?}",
            world.reported()
        );
        assert_eq!(world.live().count(), 3);
    }
}

#[test]
fn a_gate_failure_that_pauses_can_be_rerun_or_overridden() {
    let mut world = smoked("pause");
    for verb in ["resume", "promote"] {
        world.exit(SMOKE, 1);
        world.run();
        assert_eq!(rollout_state(&world), (1, "GateFailed"));
        assert_eq!((world.reported().health, world.reported().rollout), (2, 3));
        world.call(verb, json!({})).unwrap();
        a_while(&mut world);
    }
    assert_eq!((rollout_state(&world), world.launched), ((3, ""), 8));
}

#[test]
fn an_externally_stopped_gate_runs_again() {
    let mut world = smoked("rollback");
    let task = world.tasks.get_mut(&5).unwrap();
    (task.state, task.is_agent_lost) = (TaskState::Lost, true);
    world.changed.insert(5);
    a_while(&mut world);
    assert_eq!((rollout_state(&world), world.launched), ((1, "Gated"), 6));
}

#[test]
fn a_gate_that_crashes_the_canary_still_decides() {
    let mut world = smoked("rollback");
    world.exit(0, 1);
    world.exit(SMOKE, 1);
    world.run();
    assert_eq!(rollout_state(&world), (0, "RolledBack"));
}

#[test]
fn a_blue_green_gate_targets_green_and_decides_which_stays() {
    for (code, new) in [(0, 3), (1, 0)] {
        let step = json!({"share": "100%", "keepOld": true, "gates": ["smoke"]});
        let mut world = gated(&step, "rollback");
        assert_eq!(world.variables[&7]["TARGET_HTTP"], "a:8004");
        assert_eq!(world.instances().count(), 6);
        world.exit(SMOKE, code);
        world.run();
        assert_eq!((rollout_state(&world).0, world.live().count()), (new, 3));
        assert_eq!((world.launched, world.min_served), (7, 3));
    }
}

#[test]
fn a_step_with_a_gate_and_a_soak_waits_for_both() {
    let step = json!({"share": 1, "gates": ["smoke"], "soak": "1h"});
    let mut world = gated(&step, "rollback");
    world.exit(SMOKE, 0);
    a_while(&mut world);
    assert_eq!(rollout_state(&world), (1, "Soaking"));
    world.run();
    assert_eq!((rollout_state(&world), world.launched), ((3, ""), 7));
}

#[test]
fn the_gate_of_a_superseded_version_is_stopped() {
    let mut world = smoked("rollback");
    world.commit(100, &with_actions(&json!({})));
    world.run();
    assert!(world.tasks.values().all(|task| task.template == 0));
    assert_eq!(rollout_state(&world), (0, ""));
}

#[test]
fn a_manual_action_runs_once_and_its_exit_is_reported() {
    for (code, how) in [(0, "finished"), (2, "exited with status 2")] {
        let mut world = running();
        let arguments = json!({"action": "load", "parameters": {"MODE": "dry"}});
        assert!(
            world
                .call("run", arguments)
                .unwrap()
                .contains("web1.910000")
        );
        a_while(&mut world);
        let variables = &world.variables[&4];
        assert_eq!(variables["MODE"], "dry");
        assert_eq!(variables["TARGETS_HTTP"], "a:8001,a:8002,a:8003");
        world.exit(RUN, code);
        world.run();
        let end = format!("action load: web1.910000 {how}");
        assert_eq!(world.notes, ["action load: requested by ada", &end]);
        assert_eq!((world.launched, world.tasks.len()), (4, 3));
        assert_eq!(rollout_state(&world), (0, ""), "it is no matter of health");
    }
}

#[test]
fn manual_actions_must_be_declared_and_are_limited_in_number_and_time() {
    let mut world = running();
    let other = json!({"action": "load", "parameters": {"LD_PRELOAD": "x"}});
    for (arguments, why) in [(json!({"action": "rm"}), "smoke, load"), (other, "run.env")] {
        assert!(world.call("run", arguments).unwrap_err().contains(why));
    }
    world.capacity[0] = 5;
    let answers = [(); 5].map(|()| world.call("run", json!({"action": "load"})).is_ok());
    assert_eq!(answers, [true, true, true, true, false]);
    world.run();
    let told = |words: &str| world.notes.iter().filter(|it| it.contains(words)).count();
    assert_eq!(
        (
            told("did not finish within 1m"),
            told("could not be placed")
        ),
        (2, 2)
    );
    assert!(world.demand.is_empty() && world.tasks.len() == 3);
}
