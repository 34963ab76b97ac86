//! The template fields of cluster version 3, with the built-in schedulers and older agents.

#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_model::agent::AgentDescription;
use kelson_model::id::AgentId;
use kelson_scheduling::explain::explain_object;
use serde_json::{Value, json};

use crate::built_in::{Way, World, key};

#[test]
fn a_rollout_keeps_its_task_and_names_the_cause_until_the_agent_is_upgraded() {
    let (old, new) = (
        json!({"command": "a"}),
        json!({"command": "a", "env": {"A": {"template": "${HOST}"}}}),
    );
    let plain: fn(&Value) -> Value =
        |run| json!({"run": run, "ports": [{"name": "p", "port": 80}]});
    let sidecar = |run: &Value| json!({"ports": [{"name": "p", "port": 80}], "sidecars": [{"name": "s", "run": run}]});
    let stateful = |run: &Value| json!({"groups": [{"name": "g"}], "tasks": [{"name": "t", "group": "g", "run": run}]});
    for (name, spec) in [
        ("Service/a", plain),
        ("Daemon/a", plain),
        ("Service/b", sidecar),
        ("Stateful/a", stateful),
    ] {
        let mut world = World::new(Way::Warm, 1);
        let agent = world.cluster.state.agents.get(&AgentId(1)).unwrap();
        let current = AgentDescription::clone(&agent.description);
        let mut older = current.clone();
        older.attributes.clear();
        world.cluster.attach_as(older).unwrap();
        world.commit(&[(name, &spec(&old))]);
        world.wait(10);
        let before = world.tasks(name);
        world.commit(&[(name, &spec(&new))]);
        world.wait(10);
        assert_eq!(world.tasks(name), before, "{name}");
        let cluster = &world.cluster;
        let why =
            explain_object(&cluster.state, cluster.memory(), &key(name), cluster.now).unwrap();
        assert!(
            why.iter().any(|it| it.reason == "AgentUnsupported"),
            "{name}: {why:?}"
        );
        assert!(
            why.iter().all(|it| it.reason != "AsItShouldBe"),
            "{name}: {why:?}"
        );

        world.cluster.attach_as(current).unwrap();
        (0..3).for_each(|_| world.wait(10));
        assert_ne!(world.tasks(name), before, "{name}");
        world.says(name, "Healthy");
    }
}

#[test]
fn validation_rejects_what_an_agent_could_not_expand_or_send() {
    let world = World::new(Way::Warm, 0);
    let ports = json!([{"name": "a-b"}]);
    let env = |text: &str| {
        let env = json!({"PATH": {"template": text}, "L": "x", "S": {"secretRef": "s"}, "T": {"template": ""}});
        json!({"ports": ports, "run": {"command": "a", "env": env}})
    };
    let headers =
        |it: Value| json!({"ports": ports, "health": {"http": {"port": "a-b", "headers": it}}});
    let valid = env("${PATH}${L}${S:url}$$${KELSON_HOST_ADDRESS}${KELSON_HOST_PORT_A_B}");
    world.judge("Service", &valid).unwrap();
    for (spec, expected) in [
        (
            env("${PORT_HTTP}"),
            "/run/env/PATH/template: references ${PORT_HTTP}",
        ),
        (env("$HOST"), "single $"),
        (env("${T}"), "another template"),
        (env("\0"), "NUL"),
        (
            json!({"run": {"command": "a", "env": {"A": {"template": "${A}"}}}}),
            "itself",
        ),
        (headers(json!({"a b": "x"})), "not a header name"),
        (headers(json!({"Host": "x", "host": "y"})), "twice"),
        (headers(json!({"A": "x\n"})), "line break"),
        (headers(json!({"Content-Length": "1"})), "body"),
        (
            json!({"readiness": {"grpc": {"port": "rpc"}}}),
            "no port is named 'rpc'",
        ),
    ] {
        let error = world.judge("Service", &spec).unwrap_err();
        assert!(error.contains(expected), "{spec}: {error}");
    }
}
