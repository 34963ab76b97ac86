//! Images, sandboxes and namespace security, with the built-in schedulers and a released one.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::agent::AgentDescription;
use kelson_model::capability::Capability;
use kelson_model::framework::Limits;
use kelson_model::id::{AgentId, Digest};
use kelson_reconciler_core::manifest::Kinds;
use kelson_scheduling::explain::explain_object;
use kelson_sim_components::Components;
use kelson_simulator::object;
use serde_json::{Value, json};

use crate::built_in::{Way, World, key};

/// A container with no command and with every other field.
fn container() -> Value {
    json!({
        "run": {
            "image": "registry.example:5000/shop/web__a--b:1.4", "imageDigest": Digest::of(b""),
            "pullSecret": {"secretRef": "registry"}, "user": "app:100", "network": "private",
            "workdir": "/srv", "rlimits": {"nofile": 1024}, "sandbox": "isolated",
            "files": [{"path": "/a", "content": ""}, {"path": "a", "content": ""}],
            "artifacts": [{"url": "https://files.example/a.tgz", "sha256": Digest::of(b"").hex(), "path": "/opt", "extract": true}],
            "mounts": [{"hostPath": "/var/log", "path": "/logs", "readOnly": true}],
        },
        "ports": [{"name": "dns", "containerPort": 53, "protocol": "udp"}],
        "init": [{"name": "first", "run": {"image": "tools", "args": ["${PORT_DNS}"]}}],
    })
}

fn why(world: &World, name: &str) -> String {
    let cluster = &world.cluster;
    format!(
        "{:?}",
        explain_object(&cluster.state, cluster.memory(), &key(name), cluster.now).unwrap()
    )
}

#[test]
fn every_kind_waits_for_an_agent_with_its_driver_and_says_what_to_install() {
    let isolated = json!({"run": {"command": "a", "sandbox": "isolated"}});
    let dependency = json!({"client": "maven", "lockfile": "lock", "path": "lib"});
    let files = json!([{"path": "lock", "content": ""}]);
    let maven = json!({"run": {"command": "a", "files": files, "dependencies": [dependency]}});
    for (template, fix) in [
        (container(), "install runc or crun"),
        (maven, "install Java and Maven"),
        (isolated, "user namespaces"),
    ] {
        let mut world = World::new(Way::Warm, 1);
        let capable = AgentDescription::clone(
            &world
                .cluster
                .state
                .agents
                .get(&AgentId(1))
                .unwrap()
                .description,
        );
        let mut plain = capable.clone();
        plain.attributes = [Capability::TEMPLATE_V3.advertised()].into();
        world.cluster.attach_as(plain).unwrap();
        let (mut member, mut cron) = (template.clone(), template.clone());
        (member["name"], member["group"], cron["schedule"]) =
            (json!("t"), json!("g"), json!("* * * * *"));
        let stateful = json!({"groups": [{"name": "g"}], "tasks": [member]});
        let all = [
            ("Service/a", &template),
            ("Daemon/a", &template),
            ("Job/a", &template),
            ("CronJob/a", &cron),
            ("Stateful/a", &stateful),
        ];
        world.commit(&all);
        world.wait(61);
        for (name, _) in all {
            assert_eq!(world.tasks(name), [], "{name}");
            assert!(
                why(&world, name).contains(fix),
                "{name}: {}",
                why(&world, name)
            );
        }
        world.cluster.attach_as(capable).unwrap();
        world.wait(10);
        for (name, _) in all {
            assert_ne!(world.tasks(name), [], "{name}: {}", why(&world, name));
        }
    }
}

#[test]
fn a_component_built_with_the_released_sdk_validates_and_launches_a_container() {
    let component = include_bytes!("fixtures/witness-24fd0100.wasm");
    let (host, digest) = (Components::new().unwrap().host, Digest::of(component));
    let description = host.load(&digest, component, &Limits::default()).unwrap();
    let (kinds, _) = Kinds::new([("witness", &description)]);
    let spec = kinds.normalise("Witness", &container()).unwrap();
    assert_eq!(
        host.validate(&digest, "Witness", &spec.to_string())
            .unwrap(),
        []
    );

    let mut world = World::new(Way::Warm, 1);
    world.cluster.install("witness", component).unwrap();
    world
        .cluster
        .accept(
            vec![object("Witness", "default", "a", spec).unwrap()],
            Vec::new(),
        )
        .unwrap();
    world.go();
    assert_eq!(world.tasks("Witness/a").len(), 1);
    let template = &world
        .cluster
        .state
        .objects
        .get(&key("Witness/a"))
        .unwrap()
        .history[0]
        .templates[0];
    assert_eq!(template.runs().filter(|it| it.image.is_some()).count(), 2);
}

#[test]
fn each_launch_of_a_container_group_has_its_own_group_variable() {
    let mut world = World::new(Way::Warm, 1);
    let group =
        |run: Value| json!({"instances": 2, "run": run, "sidecars": [{"name": "s", "run": run}]});
    world.commit(&[
        ("Service/a", &group(json!({"image": "a"}))),
        ("Service/b", &group(json!({"command": "a"}))),
    ]);
    let of = |world: &World, slot| world.variable("Service/a", slot, "KELSON_GROUP");
    let first = of(&world, 0);
    assert_eq!(first, of(&world, 100_000));
    assert_ne!(first, of(&world, 1));
    world.exit("Service/a", 0, 1);
    world.wait(10);
    assert_ne!(first, of(&world, 0));
    let process = world
        .cluster
        .state
        .tasks
        .get(world.task("Service/b", 0))
        .unwrap();
    assert!(!process.environment().contains_key("KELSON_GROUP"));
}

#[test]
fn a_workload_that_predates_a_rule_keeps_its_task_but_starts_no_other() {
    for name in ["Service/a", "Daemon/a"] {
        let mut world = World::new(Way::Warm, 1);
        let declare = |world: &mut World, spec: Value| {
            world
                .cluster
                .accept(
                    vec![object("Namespace", "default", "default", spec).unwrap()],
                    Vec::new(),
                )
                .unwrap();
            world.wait(10);
        };
        // With a static port, a rollout stops the old task first.
        let spec = |command: &str| json!({"run": {"command": command}, "ports": [{"name": "p", "port": 80}]});
        world.commit(&[(name, &spec("a"))]);
        let before = world.tasks(name);
        declare(&mut world, json!({"security": {"sandbox": "isolated"}}));
        world.says(name, "Degraded SecurityViolation");
        world.commit(&[(name, &spec("b"))]);
        world.wait(10);
        assert_eq!(world.tasks(name), before, "{name}");
        world.exit(name, before[0].0, 1);
        world.wait(30);
        assert_eq!(world.tasks(name), [], "{name}");
        assert!(why(&world, name).contains("set `run.sandbox: isolated`"));
        declare(&mut world, json!({}));
        assert_eq!(world.tasks(name).len(), 1, "{}", why(&world, name));
    }
}

#[test]
fn validation_names_the_field_and_the_fix() {
    let world = World::new(Way::Warm, 0);
    let sum = Digest::of(b"");
    for line in include_str!("fixtures/invalid-templates.txt").lines() {
        let (spec, expected) = line.split_once(" => ").unwrap();
        let spec = serde_json::from_str(&spec.replace("SUM", sum.hex())).unwrap();
        let error = world.judge("Service", &spec).err().unwrap_or_default();
        assert!(error.contains(expected), "{line}: {error}");
    }
}
