//! Undoing and aborting rollouts with the built-in schedulers.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::object::RolloutState;
use kelson_model::request::Request;
use kelson_model::rollback::UndoRollout;
use kelson_state::lifecycle::rollback::{UndoTarget, plan_undo};
use serde_json::{Value, json};

use crate::built_in::{Way, World, key};

const WEB: &str = "Service/web";

fn settle(world: &mut World) {
    (0..5).for_each(|_| world.wait(10));
}

/// Deploys v1, then commits v2. Also returns the tasks of v1.
fn updated(name: &str, mut spec: Value) -> (World, Vec<(u32, kelson_model::id::TaskId)>) {
    let mut world = World::new(Way::Restored, 2);
    let [old, _] = ["v1", "v2"].map(|command| {
        spec["run"] = json!({"command": command});
        world.commit(&[(name, &spec)]);
        settle(&mut world);
        world.tasks(name)
    });
    (world, old)
}

pub(crate) fn roll_back(world: &mut World, name: &str, to: UndoTarget) {
    let state = &world.cluster.state;
    let plan = plan_undo(state, &state.objects[&key(name)], to).unwrap();
    let undo = UndoRollout {
        object: plan.object,
        generation: plan.generation,
        to: plan.target.generation,
        reason: String::new(),
        release: 0,
        anyway: false,
    };
    world.cluster.request(Request::UndoRollout(undo)).unwrap();
    world.go();
}

fn assert_restored(world: &mut World, name: &str, count: usize) {
    settle(world);
    world.says(name, "Healthy");
    let state = &world.cluster.state;
    let object = &state.objects[&key(name)];
    let running = Vec::from_iter(
        state
            .live_tasks_of(object.workload.unwrap())
            .map(|it| it.template_id()),
    );
    assert_eq!(running, object.history[0].template_ids.repeat(count));
    world.cluster.check().unwrap();
}

#[test]
fn an_undo_passes_no_canary_step() {
    let (mut world, _) = updated(
        WEB,
        json!({"instances": 3, "update": {"steps": [{"share": 1}]}}),
    );
    world
        .call_of("service", "promote", json!({"name": "web"}))
        .unwrap();
    settle(&mut world);
    roll_back(&mut world, WEB, UndoTarget::Previous);
    assert_eq!(
        world.cluster.state.objects[&key(WEB)].status.rollout,
        RolloutState::Progressing
    );
    assert_restored(&mut world, WEB, 3);
}

#[test]
fn an_abort_keeps_the_tasks_of_the_stable_version() {
    for (step, kept) in [
        (json!({"share": 1}), 2),
        (
            json!({"share": "100%", "keepOld": true, "holdTraffic": true}),
            3,
        ),
    ] {
        let (mut world, old) = updated(
            WEB,
            json!({"instances": 3, "ports": [{"name": "http"}], "update": {"steps": [step]}}),
        );
        world.says(WEB, "Suspended Canary");
        roll_back(&mut world, WEB, UndoTarget::Stable);
        assert_restored(&mut world, WEB, 3);
        assert_eq!(
            world
                .tasks(WEB)
                .iter()
                .filter(|it| old.contains(it))
                .count(),
            kept
        );
    }
}

#[test]
fn a_crash_after_a_completed_rollout_leaves_nothing_to_abort() {
    let name = "Daemon/logs";
    let (mut world, _) = updated(name, json!({}));
    world.exit(name, world.slots(name)[0], 1);
    let state = &world.cluster.state;
    assert!(plan_undo(state, &state.objects[&key(name)], UndoTarget::Stable).is_err());
}

#[test]
fn a_scheduler_without_good_generations_rolls_back_too() {
    let (mut world, _) = updated("Daemon/logs", json!({}));
    roll_back(&mut world, "Daemon/logs", UndoTarget::Previous);
    assert_restored(&mut world, "Daemon/logs", 2);
}
