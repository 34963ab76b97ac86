//! Drift between agents and their AgentPool.

use kelson_model::agent::AgentState;
use kelson_model::object::ObjectKey;
use kelson_model::pool::AGENT_POOL;
use kelson_state::report::drift_report;
use serde_json::{Value, json};

use crate::support::world::{World, desired, node_description, ns};

fn expecting(spec: Value) -> World {
    let mut world = World::new();
    let key = ObjectKey::new(AGENT_POOL, ns("default"), "gpu");
    world.commit(vec![desired(&key, spec)], Vec::new());
    world
}

fn attach(world: &mut World, name: &str, driver: Option<&str>) -> kelson_model::id::AgentId {
    let mut description = node_description(4, 1024);
    name.clone_into(&mut description.name);
    let attributes = driver.map(|it| ("driver".to_owned(), it.to_owned()));
    description.attributes.extend(attributes);
    world.attach(description)
}

fn differing(world: &World) -> Vec<String> {
    let items = drift_report(&world.state, None).items.into_iter();
    let fields = items.flat_map(|item| item.fields);
    fields
        .map(|it| format!("{} {}", it.path, it.live))
        .collect()
}

#[test]
fn a_missing_or_mismatched_agent_of_a_pool_is_drift_and_no_other_is() {
    let mut world = expecting(json!({
        "select": {"machine": "gpu-*"}, "attributes": {"driver": "550.*"}, "atLeast": 2,
    }));
    attach(&mut world, "web-1", None);
    attach(&mut world, "gpu-1", Some("550.4"));
    assert_eq!(differing(&world), ["ready 1"]);
    attach(&mut world, "gpu-2", Some("550.9"));
    assert!(differing(&world).is_empty());
    let old = attach(&mut world, "gpu-3", Some("470.1"));
    attach(&mut world, "gpu-4", None);
    let both = ["agents/gpu-3/driver \"470.1\"", "agents/gpu-4/driver null"];
    assert_eq!(differing(&world), both);
    assert!(
        drift_report(&world.state, Some(&ns("shop")))
            .items
            .is_empty()
    );
    world.set_agent(old, AgentState::Gone);
    assert_eq!(differing(&world), both[1..]);
}

#[test]
fn a_hundred_mismatched_agents_are_listed_and_the_rest_are_counted() {
    let mut world = expecting(json!({"attributes": {"driver": "*"}}));
    for number in 0..200 {
        attach(&mut world, &format!("gpu-{number}"), None);
    }
    let differing = differing(&world);
    assert_eq!((differing.len(), &*differing[100]), (101, "more 100"));
}
