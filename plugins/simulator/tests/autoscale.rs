//! Real schedulers that follow the autoscaler's count.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::autoscale::{ScaleDecision, ScaleReason};
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_model::task::{StopReason, TaskState};
use kelson_sim_components::guest;
use kelson_simulator::object;
use kelson_state::command::{Command, Scale, ScaleChange};
use serde_json::{Value, json};

use crate::built_in::{Way, World, key, seat};

const WEB: &str = "Service/web";

fn world(way: Way) -> World {
    World::new(way, 3)
}

fn web(command: &str, update: &Value) -> Value {
    json!({
        "autoscale": {"min": 0, "max": 20, "concurrency": 10}, "update": update,
        "run": {"command": command}, "ports": [{"name": "http"}], "resources": {"cpus": "0.25"},
    })
}

/// Runs a test from a healthy v1 at this count, with a warm scheduler and with a restored one.
fn from_count(count: u32, test: impl Fn(&mut World)) {
    for way in [Way::Warm, Way::Restored] {
        println!("{way:?}");
        let mut world = world(way);
        world.commit(&[(WEB, &web("v1", &json!({})))]);
        world.wait(10);
        scale(&mut world, count);
        run(&mut world, 10);
        test(&mut world);
        world.cluster.check().unwrap();
    }
}

/// Sets a count and runs the schedulers, but no agent.
fn scale_object(world: &mut World, name: &str, to: u32, stop_first: Vec<TaskId>) {
    let object = &world.cluster.state.objects[&key(name)];
    let from = object.scale.as_ref().unwrap().count;
    let changes = vec![ScaleChange {
        workload: object.workload.unwrap(),
        decision: Some(ScaleDecision {
            from,
            to,
            reason: ScaleReason::Load,
            ready: from,
            inputs: Vec::new(),
        }),
        stop_first,
        condition: None,
    }];
    world.cluster.apply(Command::Scale(Scale { changes }));
    world.turns();
}

fn scale(world: &mut World, to: u32) {
    scale_object(world, WEB, to, Vec::new());
}

fn run(world: &mut World, seconds: u64) {
    run_without(world, 0, seconds);
}

/// Lets time pass, in which no task of this generation starts.
fn run_without(world: &mut World, broken: u64, seconds: u64) {
    for _ in 0..seconds {
        world
            .cluster
            .run_agents_for(|_, it| it.generation() != broken || it.stop().is_some());
        world.cluster.pass(Millis(1000));
        world.turns();
    }
}

fn commit_v2(world: &mut World, update: &Value) {
    let spec = world.judge("Service", &web("v2", update)).unwrap();
    let objects = vec![object("Service", "default", "web", spec).unwrap()];
    world.cluster.accept(objects, Vec::new()).unwrap();
    world.turns();
}

/// The number of tasks of generations 1 and 2 that have no stop order.
fn versions(world: &World) -> [usize; 2] {
    [1, 2].map(|generation| {
        let tasks = world
            .tasks(WEB)
            .into_iter()
            .map(|it| world.cluster.state.tasks.get(it.1).unwrap());
        tasks
            .filter(|it| it.generation() == generation && it.stop().is_none())
            .count()
    })
}

fn rollout_events(world: &World) -> usize {
    world
        .cluster
        .state
        .retained_events(|it| it.reason.starts_with("Rollout"))
        .len()
}

#[test]
fn scaling_from_zero_and_back_is_immediate_healthy_and_no_rollout() {
    from_count(0, |world| {
        let events = rollout_events(world);
        scale(world, 20);
        assert_eq!(versions(world), [20, 0]);
        world.says(WEB, "Healthy ScalingUp");
        run(world, 1);
        // Neither draining tasks nor their short lives delay the next ones.
        scale(world, 0);
        world.says(WEB, "Healthy Idle");
        scale(world, 3);
        assert_eq!(versions(world), [3, 0]);
        run(world, 7);
        world.says(WEB, "Healthy: 3 of 3");
        scale(world, 0);
        run(world, 2);
        assert_eq!(rollout_events(world), events);
        assert_eq!(world.cluster.state.seats[&seat("service")].wake_at, None);
        let index = world.cluster.state.index;
        world.wait(3600);
        assert_eq!(world.cluster.state.index, index);
    });
}

#[test]
fn a_scale_down_stops_the_least_busy_tasks() {
    from_count(4, |world| {
        let order = [2, 0, 3, 1].map(|slot| world.task(WEB, slot));
        scale_object(world, WEB, 2, order.to_vec());
        let stopping = world.cluster.state.tasks.get(order[0]).unwrap();
        assert_eq!(stopping.stop().unwrap().reason, StopReason::ScaledDown);
        run(world, 2);
        assert_eq!(world.slots(WEB), [1, 3]);
        scale(world, 3);
        assert_eq!(world.slots(WEB), [0, 1, 3]);
    });
}

#[test]
fn a_start_from_zero_that_fails_or_hangs_is_not_healthy() {
    from_count(0, |world| {
        scale(world, 1);
        world.cluster.pass(Millis(61_000));
        world.turns();
        world.says(WEB, "Progressing");
        scale(world, 0);
        run(world, 2);
        scale(world, 1);
        world.cluster.exit(world.task(WEB, 0), 1);
        world.turns();
        world.says(WEB, "Progressing");
    });
}

#[test]
fn a_broken_version_does_not_block_a_start_from_zero() {
    for update in [
        json!({}),
        json!({"maxSurge": 0, "maxUnavailable": 1}),
        json!({"steps": [{"share": 2}]}),
        json!({"steps": [{"share": "100%", "keepOld": true}]}),
    ] {
        from_count(0, |world| {
            commit_v2(world, &update);
            scale(world, 1);
            run_without(world, 2, 3);
            assert_eq!(versions(world), [1, 1], "{update}");
        });
    }
}

#[test]
fn the_first_version_and_each_new_one_run_once_at_zero() {
    let mut world = world(Way::Warm);
    for (command, expected) in [("v1", [1, 0]), ("v2", [0, 1])] {
        let mut spec = web(command, &json!({}));
        spec["instances"] = json!(0);
        world.commit(&[(WEB, &spec)]);
        assert_eq!(versions(&world), expected);
        world.says(WEB, "Progressing");
        world.wait(10);
        assert_eq!(versions(&world), [0, 0]);
        world.says(WEB, "Healthy Idle");
    }
}

#[test]
fn a_broken_version_is_rolled_back_at_zero() {
    from_count(0, |world| {
        commit_v2(world, &json!({"progressDeadline": "20s"}));
        run_without(world, 2, 22);
        world.says(WEB, "Degraded RolledBack");
        assert_eq!(versions(world), [0, 0]);
        assert!(
            world
                .cluster
                .state
                .tasks
                .iter()
                .any(|it| it.state() == TaskState::Killed)
        );
        scale(world, 2);
        assert_eq!(versions(world), [2, 0]);
    });
}

#[test]
fn during_a_broken_rollout_the_good_version_takes_the_load_and_the_deadline_stays() {
    for (count, surge, unavailable) in [(0, 1, 0), (2, 1, 0), (2, 0, 1)] {
        from_count(count, |world| {
            commit_v2(
                world,
                &json!({"progressDeadline": "20s", "maxSurge": surge, "maxUnavailable": unavailable}),
            );
            run_without(world, 2, 8);
            for to in [8_u8, 3] {
                scale(world, to.into());
                run_without(world, 2, 5);
                assert_eq!(versions(world), [usize::from(to) - unavailable, 1]);
            }
            run_without(world, 2, 4);
            world.says(WEB, "Degraded RolledBack");
            assert_eq!(versions(world), [3, 0]);
        });
    }
}

#[test]
fn a_rollout_adds_new_tasks_at_once_and_sheds_old_ones_first() {
    from_count(4, |world| {
        commit_v2(world, &json!({}));
        run(world, 7);
        assert_eq!(versions(world), [3, 2]);
        scale(world, 12);
        assert_eq!(versions(world), [3, 10]);
        run(world, 1);
        scale(world, 10);
        assert_eq!(versions(world), [1, 10]);
        run(world, 8);
        world.says(WEB, "Healthy: 10 of 10");
    });
}

#[test]
fn a_canary_keeps_its_share_and_its_soak_through_scaling() {
    from_count(4, |world| {
        commit_v2(world, &json!({"steps": [{"share": "25%", "soak": "30s"}]}));
        run(world, 10);
        for (to, expected) in [(12, [9, 3]), (4, [3, 1]), (0, [1, 1])] {
            scale(world, to);
            assert_eq!(versions(world), expected);
            world.says(WEB, "Progressing Soaking");
            run(world, 7);
        }
        run(world, 7);
        world.says(WEB, "Healthy Idle");
    });
}

#[test]
fn both_sides_of_a_traffic_hold_scale() {
    from_count(0, |world| {
        commit_v2(
            world,
            &json!({"steps": [{"share": "100%", "keepOld": true, "holdTraffic": true}]}),
        );
        run(world, 7);
        for count in [5_u8, 2] {
            scale(world, count.into());
            run(world, 1);
            assert_eq!(versions(world), [usize::from(count); 2]);
            world.says(WEB, "Suspended Canary");
        }
    });
}

#[test]
fn a_start_from_zero_returns_to_the_last_agent_unless_it_is_full() {
    from_count(3, |world| {
        let agent = |world: &World| world.cluster.running(&key(WEB))[0].1.clone();
        let order = vec![world.task(WEB, 0), world.task(WEB, 1)];
        scale_object(world, WEB, 1, order);
        run(world, 2);
        let last = agent(world);
        for (cpus, returns) in [("2", true), ("4", false)] {
            scale(world, 0);
            let machine = last.replace("agt_", "m");
            let placement = json!({"constraints": [{"attribute": "machine", "is": machine}]});
            world.commit(&[(
                "Service/other",
                &json!({"resources": {"cpus": cpus}, "placement": placement}),
            )]);
            run(world, 2);
            assert_eq!(world.cluster.running(&key("Service/other"))[0].1, last);
            scale(world, 1);
            assert_eq!(agent(world) == last, returns);
            world.remove("Service/other");
        }
    });
}

#[test]
fn a_quota_limits_a_scale_up() {
    from_count(1, |world| {
        let quota = object(
            "Namespace",
            "default",
            "default",
            json!({"limit": {"cpus": "1"}}),
        );
        world
            .cluster
            .accept(vec![quota.unwrap()], Vec::new())
            .unwrap();
        scale(world, 10);
        run(world, 10);
        assert_eq!(versions(world), [4, 0]);
        world.says(WEB, "Progressing NoOffers");
        scale(world, 4);
        world.says(WEB, "Healthy: 4 of 4");
    });
}

#[test]
fn a_scale_up_preempts_tasks_of_lower_priority() {
    from_count(0, |world| {
        let filler = json!({"instances": 12, "priority": -10, "resources": {"cpus": "1"}});
        world.commit(&[("Service/filler", &filler)]);
        scale(world, 4);
        (0..6).for_each(|_| world.wait(10));
        assert_eq!(versions(world), [4, 0]);
    });
}

#[test]
fn a_preview_uses_the_live_count() {
    from_count(5, |world| {
        let spec = world.judge("Service", &web("v2", &json!({}))).unwrap();
        let objects = vec![object("Service", "default", "web", spec).unwrap()];
        let preview = world.cluster.preview(objects, Vec::new()).unwrap();
        assert_eq!(preview.steps.iter().flat_map(|it| &it.launches).count(), 5);
    });
}

#[test]
fn a_third_party_kind_follows_the_count_within_one_generation() {
    let mut world = world(Way::Warm);
    world
        .cluster
        .install("birds", &guest("kelson-test-birds").unwrap())
        .unwrap();
    let spec = json!({
        "birds": 1, "autoscale": {"min": 2, "max": 9, "cpu": "70%"},
        "run": {"command": "bird"}, "resources": {"cpus": "1", "memory": "128Mi"},
    });
    let flock = object("Flock", "default", "geese", spec).unwrap();
    world.cluster.accept(vec![flock], Vec::new()).unwrap();
    for count in [2_u8, 6, 3] {
        scale_object(&mut world, "Flock/geese", count.into(), Vec::new());
        world.go();
        assert_eq!(world.tasks("Flock/geese").len(), usize::from(count));
    }
}

#[test]
fn an_invalid_policy_is_rejected_at_its_field() {
    let world = world(Way::Warm);
    let volumes = json!([{"name": "data", "size": "1Gi", "path": "data"}]);
    let sidecars = json!([{"name": "log", "run": {"command": "log"}}]);
    for (spec, expected) in [
        (
            json!({"autoscale": {"min": 5, "max": 2, "cpu": "70%"}}),
            "/autoscale/min: min (5) is greater than max (2)",
        ),
        (
            json!({"autoscale": {"max": 2}}),
            "/autoscale: has no metric",
        ),
        (
            json!({"autoscale": {"max": 2, "cpu": "70"}}),
            "/autoscale/cpu: must be a percentage",
        ),
        (
            json!({"autoscale": {"min": 0, "max": 2, "cpu": "70%"}}),
            "/autoscale/min: CPU usage cannot",
        ),
        (
            json!({"autoscale": {"max": 2, "concurrency": 1}}),
            "add a TCP port",
        ),
        (
            json!({"autoscale": {"max": 2, "cpu": "70%"}, "volumes": volumes}),
            "per-slot volumes",
        ),
        (
            json!({"autoscale": {"max": 6000, "cpu": "70%"}, "sidecars": sidecars}),
            "/autoscale/max: must be at most 5000",
        ),
    ] {
        let error = world.judge("Service", &spec).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let job = json!({"autoscale": {"max": 2, "cpu": "70%"}});
    assert!(world.judge("Job", &job).is_err());
}
