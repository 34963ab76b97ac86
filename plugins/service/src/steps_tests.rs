//! Tests of rollout steps and of manual rollout commands.

use kelson_sdk::serde_json::{Value, from_str};

use super::world::{Behavior, World, spec};
use super::*;

#[path = "analysis_tests.rs"]
mod analysis;

const WAITS: (u32, u32) = (3, 3);

fn stepped(instances: u32, steps: &Value) -> String {
    let mut spec: Value = from_str(&spec(instances, 1, 0)).unwrap();
    spec["update"]["steps"] = steps.clone();
    spec.to_string()
}

/// Four tasks of version 100, and a commit of version 200 with these steps.
fn begun(steps: &Value) -> World {
    let mut world = World::new(&[20, 20]);
    world.commit(100, &stepped(4, steps));
    world.run();
    assert_eq!(status(&world), HEALTHY, "a first version has no steps");
    world.commit(200, &stepped(4, steps));
    world
}

fn status(world: &World) -> (u32, u32) {
    (world.reported().health, world.reported().rollout)
}

/// The versions that run, by slot.
fn versions(world: &World) -> Vec<u64> {
    let mut tasks: Vec<_> = world.live().map(|it| (it.slot, it.template_id)).collect();
    tasks.sort_unstable();
    tasks.into_iter().map(|(_, version)| version).collect()
}

fn call(world: &mut World, verb: &str) -> Result<String, String> {
    world.call(verb, json!({}))
}

fn crash(world: &mut World, slot: u32) {
    let id = world.live().find(|task| task.slot == slot).unwrap().id;
    let task = world.tasks.get_mut(&id).unwrap();
    (task.state, task.state_since) = (TaskState::Failed, world.now);
    world.changed.insert(id);
}

#[test]
fn a_promotion_passes_only_the_step_and_generation_that_it_names() {
    let mut world = begun(&json!([{"share": 1}, {"share": "75%"}]));
    world.run();
    let generation = world.rows[&1].generation;
    let seen = |generation: u64| json!({"generation": generation, "step": 1});
    let stale = world.call("promote", seen(generation - 1)).unwrap_err();
    assert!(
        stale.contains(&format!("at generation {generation}")),
        "{stale}"
    );
    world.call("promote", seen(generation)).unwrap();
    world.run();
    let second = world.call("promote", seen(generation)).unwrap_err();
    assert!(second.contains("at step 2, not 1"), "{second}");
    world.run();
    assert_eq!(
        (versions(&world), status(&world)),
        (vec![200, 200, 200, 100], WAITS)
    );
}

#[test]
fn a_canary_waits_indefinitely_for_promotion_while_others_keep_their_version() {
    let mut world = begun(&json!([{"share": 1}, {"share": "75%"}]));
    assert!(call(&mut world, "promote").is_err(), "it is not there yet");
    world.run();
    assert_eq!(
        (versions(&world), status(&world)),
        (vec![200, 100, 100, 100], WAITS)
    );
    world.now += 86_400_000;
    world.forget_instance();
    crash(&mut world, 2);
    world.run();
    assert_eq!(
        (versions(&world), status(&world)),
        (vec![200, 100, 100, 100], WAITS)
    );
    assert_eq!(world.rows[&1].good_generation, Some(1));
    for expected in [[200, 200, 200, 100], [200; 4]] {
        world.now += 86_400_000;
        call(&mut world, "promote").unwrap();
        world.run();
        assert_eq!(versions(&world), expected);
    }
    assert_eq!(status(&world), HEALTHY);
    assert!(call(&mut world, "pause").is_err());
}

#[test]
fn a_soak_passes_with_time_and_restarts_after_a_failure() {
    let mut world = begun(&json!([{"share": "50%", "soak": "1h"}]));
    world.run_until(world.now + 60_000);
    assert_eq!(world.reported().reason, "Soaking");
    world.now += 3_000_000;
    crash(&mut world, 0);
    world.run_until(world.now + 3_000_000);
    assert_eq!(versions(&world), [200, 200, 100, 100]);
    world.run();
    assert_eq!((versions(&world), status(&world)), (vec![200; 4], HEALTHY));
}

#[test]
fn blue_and_green_both_run_until_promotion_or_a_revert() {
    let steps = json!([{"share": "100%", "keepOld": true}]);
    for is_promoted in [true, false] {
        let mut world = begun(&steps);
        world.run();
        assert_eq!(
            (versions(&world), status(&world)),
            ([100, 200].repeat(4), WAITS)
        );
        match is_promoted {
            true => drop(call(&mut world, "promote").unwrap()),
            false => world.commit(100, &stepped(4, &steps)),
        }
        world.run();
        assert_eq!(versions(&world), [if is_promoted { 200 } else { 100 }; 4]);
        assert_eq!((world.launched, status(&world)), (8, HEALTHY));
    }
}

#[test]
fn a_canary_that_does_not_work_is_rolled_back_and_the_next_version_begins_at_the_first_step() {
    let steps = json!([{"share": 1}, {"share": 2}]);
    let mut world = begun(&steps);
    world.behavior.insert(200, Behavior::Crashes);
    world.run();
    assert_eq!(
        (versions(&world), status(&world)),
        (vec![100; 4], ROLLED_BACK)
    );
    world.commit(300, &stepped(4, &steps));
    world.run();
    call(&mut world, "promote").unwrap();
    world.run();
    world.commit(400, &stepped(4, &steps));
    world.run();
    assert_eq!(versions(&world), [400, 100, 100, 100]);
}

#[test]
fn a_drain_proceeds_during_a_canary_and_new_instances_get_the_good_version() {
    let steps = json!([{"share": 1}]);
    let mut world = begun(&steps);
    world.run();
    moving::drain(&mut world, &[0]);
    world.run();
    assert!(world.live().all(|task| task.agent == 1));
    assert_eq!((world.min_served, world.max_live), (4, 5));
    world.commit(200, &stepped(5, &steps));
    world.run();
    assert_eq!(versions(&world), [200, 100, 100, 100, 100]);
}

#[test]
fn a_rollout_without_steps_is_paused_where_it_is_and_resumed() {
    let mut world = begun(&json!([]));
    world.run_until(world.now + 1000);
    call(&mut world, "pause").unwrap();
    world.run();
    assert_eq!(
        (versions(&world), status(&world)),
        (vec![200, 100, 100, 100], WAITS)
    );
    assert!(world.reported().message.starts_with("paused by ada"));
    world.now += 86_400_000;
    call(&mut world, "resume").unwrap();
    world.run();
    assert_eq!((versions(&world), status(&world)), (vec![200; 4], HEALTHY));
}

#[test]
fn a_canary_can_be_promoted_as_soon_as_it_is_resumed() {
    let mut world = begun(&json!([{"share": 1}]));
    world.run();
    for verb in ["pause", "resume", "promote"] {
        call(&mut world, verb).unwrap();
    }
}

#[test]
fn promotions_are_discarded_after_a_revert_or_a_change_of_steps() {
    let steps = json!([{"share": 1}, {"share": "100%", "keepOld": true}]);
    let mut world = begun(&steps);
    world.run();
    call(&mut world, "promote").unwrap();
    world.run();
    for version in [100, 200] {
        world.commit(version, &stepped(4, &steps));
        world.run();
    }
    assert_eq!(versions(&world), [200, 100, 100, 100]);
    call(&mut world, "promote").unwrap();
    world.commit(200, &stepped(4, &json!([{"share": 2}])));
    world.run();
    assert_eq!(status(&world), WAITS);
    assert!(versions(&world).contains(&100));
}

#[test]
fn failures_of_the_good_version_do_not_count_against_the_canary() {
    let mut world = begun(&json!([{"share": 1}]));
    world.run();
    world.behavior.insert(100, Behavior::Crashes);
    crash(&mut world, 3);
    world.run_until(world.now + 1_000_000);
    assert_eq!(versions(&world), [200, 100, 100]);
    assert_eq!(world.reported().reason, "CrashLoop");
    call(&mut world, "promote").unwrap();
    world.run();
    assert_eq!((versions(&world), status(&world)), (vec![200; 4], HEALTHY));
}

#[test]
fn zero_instances_do_not_soak() {
    let steps = json!([{"share": 1, "soak": "1m"}]);
    let mut world = begun(&steps);
    world.commit(200, &stepped(0, &steps));
    world.run();
    world.commit(200, &stepped(3, &steps));
    world.run_until(world.now + 30_000);
    assert_eq!(versions(&world), [200, 100, 100]);
}

#[test]
fn a_changed_step_soaks_again_and_removing_it_restarts_the_deadline() {
    let mut world = begun(&json!([{"share": 1}]));
    world.run();
    world.now += 86_400_000;
    world.commit(200, &stepped(4, &json!([{"share": 1, "soak": "1h"}])));
    world.run_until(world.now + 60_000);
    assert_eq!(world.reported().reason, "Soaking");
    world.behavior.insert(200, Behavior::Crashes);
    world.commit(200, &stepped(4, &json!([])));
    world.run();
    assert_eq!(status(&world), ROLLED_BACK);
}
