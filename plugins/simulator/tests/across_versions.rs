//! `unique` and `maxPer` hold throughout a rollout.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeMap;

use kelson_model::quantity::Millis;
use kelson_state::command::{Command, SetClusterVersion};
use kelson_state::placement::attribute;
use serde_json::{Value, json};

use crate::built_in::World;
use crate::zone_loss::zones;

const WEB: &str = "Service/web";

fn spec(instances: u32, max: u32, unavailable: u32) -> Value {
    json!({"instances": instances, "update": {"maxUnavailable": unavailable},
        "placement": {"constraints": [{"attribute": "zone", "maxPer": max}]}})
}

/// Deploys two versions on three zones. Also returns the most tasks that a zone ever had, and the
/// fewest that served during the second rollout.
fn roll_out(mut spec: Value) -> (World, u32, usize) {
    let (mut world, mut peak, mut fewest) = (zones(), 0, usize::MAX);
    world
        .cluster
        .apply(Command::SetClusterVersion(SetClusterVersion { version: 5 }));
    for command in ["v1", "v2"] {
        spec["run"] = json!({"command": command});
        let spec = world.judge("Service", &spec).unwrap();
        let object = kelson_simulator::object("Service", "default", "web", spec).unwrap();
        world.cluster.accept(vec![object], Vec::new()).unwrap();
        for _ in 0..120 {
            world.turns();
            let (state, mut counts) = (&world.cluster.state, BTreeMap::new());
            for task in state.tasks.iter().filter(|it| !it.state().is_terminal()) {
                *counts
                    .entry(attribute(&state.agents[&task.agent()], "zone"))
                    .or_default() += 1;
            }
            peak = counts.into_values().fold(peak, u32::max);
            if command == "v2" {
                let tasks = state.tasks.iter();
                fewest = fewest.min(
                    tasks
                        .filter(|it| it.is_ready() && it.stop().is_none())
                        .count(),
                );
            }
            world.cluster.run_agents();
            world.cluster.pass(Millis(1000));
        }
    }
    world.cluster.check().unwrap();
    (world, peak, fewest)
}

#[test]
fn a_rollout_with_a_spare_zone_keeps_the_limit_and_every_instance() {
    for (instances, max) in [(2, 1), (5, 2)] {
        let (world, peak, fewest) = roll_out(spec(instances, max, 0));
        world.says(WEB, "Healthy");
        assert_eq!((peak, fewest), (max, instances.try_into().unwrap()));
    }
}

#[test]
fn a_rollout_without_one_stops_old_tasks_first_within_the_budget() {
    for (instances, max, unavailable) in [(3, 1, 0), (6, 2, 0), (3, 1, 1), (6, 2, 3)] {
        let (world, peak, fewest) = roll_out(spec(instances, max, unavailable));
        world.says(WEB, "Healthy");
        let serving = (instances - unavailable.max(1)).try_into().unwrap();
        assert_eq!((peak, fewest), (max, serving), "{instances} instances");
    }
}

#[test]
fn a_blue_green_step_without_one_keeps_the_old_tasks() {
    let mut spec = spec(3, 1, 0);
    spec["update"]["steps"] = json!([{"share": "100%", "keepOld": true}]);
    let (world, peak, fewest) = roll_out(spec);
    assert_eq!((peak, fewest, world.cluster.state.last_task.0), (1, 3, 3));
}

#[test]
fn versions_can_be_counted_separately() {
    let mut spec = spec(3, 1, 0);
    spec["placement"]["acrossVersions"] = json!(false);
    let (world, peak, _) = roll_out(spec);
    world.says(WEB, "Healthy");
    assert_eq!(peak, 2);
}
