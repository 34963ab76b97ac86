//! A scheduler component from the first release runs unchanged.
//!
//! The fixture is `tests/components/birds` of commit 5ac7a69, built with that commit's `guest`
//! profile, `opt-level = "z"` and LTO. Never rebuild it from later sources.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::agent::AgentState;
use kelson_model::framework::Limits;
use kelson_model::id::{AgentId, Digest};
use kelson_scheduling::round::plan_query;
use kelson_sim_components::Components;
use kelson_simulator::{Cluster, object};
use serde_json::json;

use crate::built_in::{each_way, seat};
use crate::disruption::drain;

const BIRDS: &[u8] = include_bytes!("fixtures/birds-5ac7a69.wasm");

fn deploy(cluster: &mut Cluster) {
    cluster.install("birds", BIRDS).unwrap();
    let spec = json!({"birds": 3, "run": {"command": "bird"}, "resources": {"cpus": "1", "memory": "128Mi"}});
    let flock = object("Flock", "default", "flock", spec).unwrap();
    cluster.accept(vec![flock], Vec::new()).unwrap();
}

#[test]
fn it_describes_validates_and_answers_queries() {
    let (host, digest) = (Components::showing(true).unwrap().host, Digest::of(BIRDS));
    let description = host.load(&digest, BIRDS, &Limits::default()).unwrap();
    assert_eq!(description.kinds[0].kind, "Flock");
    let validate = |command: &str| {
        let spec = json!({"run": {"command": command, "args": ["${ANY}"]}, "resources": {"cpus": "1", "memory": "128Mi"}});
        host.validate(&digest, "Flock", &spec.to_string()).unwrap()
    };
    assert_eq!(validate("bird"), []);
    assert_eq!(validate("ostrich")[0].message, "an ostrich cannot fly");
    let mut cluster = Cluster::new(host.clone());
    cluster.attach("a", 4).unwrap();
    deploy(&mut cluster);
    cluster.settle().unwrap();
    let request = plan_query(&cluster.state, &seat("birds"), cluster.now).unwrap();
    let answer = format!("{:?}", host.query(&request, "sing", "null"));
    assert!(answer.contains("there is no verb 'sing'"), "{answer}");
}

#[test]
fn it_schedules_through_every_state_of_an_agent() {
    each_way(1, |world| {
        deploy(&mut world.cluster);
        world.go();
        world.says("Flock/flock", "Healthy: 3 of 3");
        let before = world.tasks("Flock/flock");
        world.cluster.attach("spare", 4).unwrap();
        drain(world, AgentId(1));
        for state in [AgentState::Unreachable, AgentState::Gone] {
            world.wait(2);
            world.set_agent(AgentId(1), state);
        }
        world.wait(2);
        world.says("Flock/flock", "Healthy: 3 of 3");
        assert_ne!(world.tasks("Flock/flock"), before);
    });
}
