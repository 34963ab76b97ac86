//! Undoing and aborting rollouts with the built-in schedulers.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::object::RolloutState;
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::request::Request;
use kelson_model::rollback::UndoRollout;
use kelson_simulator::object;
use kelson_state::Reply;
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
        release: plan.release,
        anyway: false,
    };
    let (user, request) = (Principal::new("ada", "cli"), Request::UndoRollout(undo));
    let reply = world.cluster.apply_as(user, request.into());
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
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

#[test]
fn an_automatic_rollback_keeps_the_count_and_outlasts_scaling() {
    let web = |command: &str, instances: u32| {
        let update = json!({"progressDeadline": "20s"});
        json!({"run": {"command": command}, "instances": instances, "update": update})
    };
    // The failed release changes the count, or only later commits do.
    for count in [2, 3] {
        let mut world = World::new(Way::Restored, 2);
        world.commit(&[(WEB, &web("good", 2))]);
        settle(&mut world);
        let old = world.tasks(WEB);
        let spec = world.judge("Service", &web("bad", count)).unwrap();
        let objects = vec![object("Service", "default", "web", spec).unwrap()];
        world.cluster.accept(objects, Vec::new()).unwrap();
        for _ in 0..30 {
            // No task of the second generation starts.
            (world.cluster).run_agents_for(|_, it| it.generation() != 2 || it.stop().is_some());
            world.cluster.pass(Millis(1000));
            world.turns();
        }
        for count in [count, 5, 2] {
            world.commit(&[(WEB, &web("bad", count))]);
            settle(&mut world);
            world.says(WEB, "Degraded RolledBack");
            let state = &world.cluster.state;
            let object = &state.objects[&key(WEB)];
            let live = state.live_tasks_of(object.workload.unwrap());
            let running = Vec::from_iter(live.map(|it| it.template_id()));
            assert_eq!(
                running,
                object.history[0].template_ids.repeat(count as usize)
            );
            assert!(old.iter().all(|it| world.tasks(WEB).contains(it)));
        }
        world.commit(&[(WEB, &web("fixed", 2))]);
        settle(&mut world);
        world.says(WEB, "Healthy");
    }
}
