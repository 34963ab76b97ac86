//! A component of the first scheduler API does not load, and its workloads wait for a rebuild.
//!
//! The fixture is `tests/components/birds` of commit 5ac7a69, built with that commit's `guest`
//! profile, `opt-level = "z"` and LTO. Never rebuild it from later sources.

#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_model::framework::Limits;
use kelson_model::id::Digest;
use kelson_sim_components::{Components, guest};
use kelson_simulator::object;
use serde_json::{Value, json};

use crate::built_in::{Way, World};

const UNSUPPORTED: &[u8] = include_bytes!("fixtures/birds-5ac7a69.wasm");

#[test]
fn it_needs_a_rebuild_and_the_rebuilt_component_adopts_its_tasks() {
    let mut world = World::new(Way::Warm, 1);
    let (rebuilt, limits) = (guest("kelson-test-birds").unwrap(), Limits::default());
    world.cluster.install("birds", &rebuilt).unwrap();
    let spec = json!({"birds": 3, "run": {"command": "bird"}, "resources": {"cpus": "1", "memory": "128Mi"}});
    let flock = object("Flock", "default", "flock", spec).unwrap();
    world.cluster.accept(vec![flock], Vec::new()).unwrap();
    world.go();
    world.says("Flock/flock", "Healthy: 3 of 3");
    let tasks = world.tasks("Flock/flock");

    let error = world.cluster.install("birds", UNSUPPORTED).unwrap_err();
    assert!(error.to_string().contains("rebuild it"), "{error}");

    // After an upgrade of Kelson, the state still names it as the active component.
    let description = (Components::new().unwrap().host)
        .load(&Digest::of(&rebuilt), &rebuilt, &limits)
        .unwrap();
    let digest = Digest::of(UNSUPPORTED);
    (world.cluster).activate("birds", digest, description, limits, &Value::Null);
    world.cluster.settle().unwrap();
    assert_eq!(world.tasks("Flock/flock"), tasks);

    world.cluster.install("birds", &rebuilt).unwrap();
    world.cluster.settle().unwrap();
    world.says("Flock/flock", "Healthy: 3 of 3");
    assert_eq!(world.tasks("Flock/flock"), tasks);
}
