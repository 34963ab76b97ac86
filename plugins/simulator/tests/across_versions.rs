//! `placement.acrossVersions`: `unique` and `maxPer` hold throughout a rollout.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeMap;

use kelson_model::quantity::Millis;
use kelson_state::placement::attribute;
use serde_json::{Value, json};

use crate::built_in::World;
use crate::zone_loss::zones;

const WEB: &str = "Service/web";

fn spec(instances: u32, max: u32, unavailable: u32) -> Value {
    json!({"instances": instances, "update": {"maxUnavailable": unavailable},
        "placement": {"acrossVersions": true, "constraints": [{"attribute": "zone", "maxPer": max}]}})
}

/// Deploys two versions on three zones. Also returns the most tasks that a zone ever had.
fn roll_out(mut spec: Value) -> (World, u32) {
    let (mut world, mut peak) = (zones(), 0);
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
            world.cluster.run_agents();
            world.cluster.pass(Millis(1000));
        }
    }
    world.cluster.check().unwrap();
    (world, peak)
}

#[test]
fn a_rollout_keeps_the_limit_with_a_spare_zone_or_a_disruption_budget() {
    for (instances, max, unavailable) in [(2, 1, 0), (5, 2, 0), (3, 1, 1), (6, 2, 1), (6, 2, 3)] {
        let (world, peak) = roll_out(spec(instances, max, unavailable));
        world.says(WEB, "Healthy");
        assert_eq!(peak, max, "{instances} instances");
    }
}

#[test]
fn a_rollout_with_neither_keeps_the_old_tasks() {
    let (world, peak) = roll_out(spec(3, 1, 0));
    assert_eq!((peak, world.slots(WEB)), (1, vec![0, 1, 2]));
    assert_eq!(world.cluster.state.last_task.0, 3);
}

#[test]
fn versions_are_counted_separately_by_default() {
    let mut spec = spec(3, 1, 0);
    spec["placement"]
        .as_object_mut()
        .unwrap()
        .remove("acrossVersions");
    let (world, peak) = roll_out(spec);
    world.says(WEB, "Healthy");
    assert_eq!(peak, 2);
}
