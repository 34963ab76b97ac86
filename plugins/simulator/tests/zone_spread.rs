//! Replicas spread over zones without a placement rule.
#![expect(clippy::indexing_slicing, reason = "tests")]

use kelson_state::placement::attribute;
use serde_json::{Value, json};

use crate::built_in::{World, key};
use crate::zone_loss::zones;

const WEB: &str = "Service/web";

/// Rolls a version out, and counts its tasks in the zones a, b and c.
fn deploy(world: &mut World, spec: &Value) -> [usize; 3] {
    world.commit(&[(WEB, spec)]);
    (0..12).for_each(|_| world.wait(6));
    world.says(WEB, "Healthy");
    let state = &world.cluster.state;
    ["a", "b", "c"].map(|zone| {
        let tasks = state.tasks.iter();
        let own = tasks.filter(|it| *it.object() == key(WEB) && !it.state().is_terminal());
        own.filter(|it| attribute(&state.agents[&it.agent()], "zone") == Some(zone))
            .count()
    })
}

/// Uses these CPUs on both nodes of zone c.
fn load_zone_c(world: &mut World, cpus: u32) {
    let in_c = json!({"constraints": [{"attribute": "zone", "is": "c"}]});
    let spec = json!({"instances": 2, "resources": {"cpus": cpus}, "placement": in_c});
    world.commit(&[("Service/load", &spec)]);
}

#[test]
fn zones_stay_even_through_rollouts_and_scale_ups_although_one_is_fuller() {
    let mut world = zones();
    load_zone_c(&mut world, 3);
    for (command, each) in [("v1", 1), ("v2", 1), ("v2", 3), ("v3", 3)] {
        let spec = json!({"instances": 3 * each, "run": {"command": command}});
        assert_eq!(deploy(&mut world, &spec), [each; 3], "{command}");
    }
}

#[test]
fn a_full_zone_blocks_no_other() {
    let mut world = zones();
    load_zone_c(&mut world, 4);
    assert_eq!(deploy(&mut world, &json!({"instances": 6})), [3, 3, 0]);
}

#[test]
fn preferences_and_packing_come_before_zones() {
    let prefers_b = json!({"preferences": [{"attribute": "zone", "is": "b"}]});
    let spec = json!({"instances": 2, "placement": prefers_b});
    assert_eq!(deploy(&mut zones(), &spec), [0, 2, 0]);
    let spec = json!({"instances": 2, "placement": {"strategy": "pack"}});
    assert!(deploy(&mut zones(), &spec).contains(&2));
}
