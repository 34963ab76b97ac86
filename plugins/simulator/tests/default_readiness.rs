//! Which tasks of the built-in kinds get a default readiness check, and on which port.
#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_model::agent::AgentDescription;
use kelson_model::capability::Capability;
use kelson_model::id::AgentId;
use kelson_state::command::{Command, SetClusterVersion};
use serde_json::{Value, json};

use crate::built_in::{Way, World};

/// The port of the check of a workload's task, beside a Route to its port `http`.
fn checked_port(name: &str, spec: &Value) -> Option<String> {
    let mut world = World::new(Way::Warm, 1);
    let cluster = &mut world.cluster;
    cluster.apply(Command::SetClusterVersion(SetClusterVersion { version: 5 }));
    let mut agent = AgentDescription::clone(&cluster.state.agents.get(&AgentId(1))?.description);
    let newest = Capability::TEMPLATE_V5.attribute.to_owned();
    agent.attributes.insert(newest, "supported".to_owned());
    cluster.attach_as(agent).unwrap();
    let rules = json!([{"path": "/", "service": "routed", "port": "http"}]);
    let route = json!({"hosts": ["site.test"], "rules": rules});
    let route = kelson_simulator::object("Route", "default", "site", route).unwrap();
    cluster.accept(vec![route], Vec::new()).unwrap();
    world.commit(&[(name, spec)]);
    let state = &world.cluster.state;
    state.default_readiness_port(state.tasks.iter().next().unwrap())
}

#[test]
fn a_server_is_checked_at_its_routed_port_or_else_its_only_tcp_port() {
    let two = json!({"ports": [{"name": "admin"}, {"name": "http"}]});
    assert_eq!(checked_port("Service/routed", &two).unwrap(), "http");
    assert_eq!(checked_port("Service/other", &two), None);
    let one = json!({"ports": [{"name": "sql"}]});
    assert_eq!(checked_port("Service/other", &one).unwrap(), "sql");
    assert_eq!(checked_port("Daemon/other", &one).unwrap(), "sql");
    assert_eq!(checked_port("Job/other", &one), None);
}

#[test]
fn a_check_of_its_own_or_none_replaces_the_default() {
    let command = json!({"command": {"command": "true"}});
    for (field, check) in [
        ("health", &command),
        ("readiness", &command),
        ("readiness", &json!({"none": true})),
    ] {
        let spec = json!({"ports": [{"name": "http"}], field: check});
        assert_eq!(checked_port("Service/routed", &spec), None, "{spec}");
    }
}
