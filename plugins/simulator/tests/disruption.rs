//! Voluntary replacements cause no outage, and the status reports what is wrong.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::id::AgentId;
use kelson_model::request::{DrainAgent, Request};
use kelson_simulator::object;
use kelson_state::report::object_status;
use serde_json::{Value, json};

use crate::built_in::{Way, World, each_way, key};

const WEB: &str = "Service/web";
const KINDS: [&str; 3] = [WEB, "Daemon/logs", "Stateful/db"];

/// A task that cannot run beside its predecessor.
pub(crate) fn task(cpus: u64) -> Value {
    json!({"run": {"command": "serve"}, "resources": {"cpus": cpus},
        "ports": [{"name": "http", "port": 8080}]})
}

pub(crate) fn manifest(name: &str, count: u64, mut task: Value) -> Value {
    if name == "Stateful/db" {
        (task["name"], task["group"]) = (json!("server"), json!("db"));
        return json!({"groups": [{"name": "db", "count": count}], "tasks": [task]});
    }
    if name.starts_with("CronJob/") {
        (task["schedule"], task["concurrency"]) = (json!("* * * * *"), json!("replace"));
    }
    if name == WEB {
        task["instances"] = count.into();
        task["update"] = json!({"maxSurge": 0, "maxUnavailable": 1});
    }
    task
}

pub(crate) fn deploy(world: &mut World, name: &str, spec: &Value) {
    world.commit(&[(name, spec)]);
    (0..6).for_each(|_| world.wait(6));
}

pub(crate) fn drain(world: &mut World, agent: AgentId) {
    let drain = DrainAgent {
        agent,
        reason: String::new(),
        deadline: None,
    };
    world.cluster.request(Request::DrainAgent(drain)).unwrap();
}

#[test]
fn a_task_keeps_running_until_its_successor_fits() {
    for name in KINDS {
        for way in [Way::Warm, Way::Restored, Way::Lost] {
            let world = &mut World::new(way, 1);
            world.commit(&[("Job/other", &json!({"resources": {"cpus": 2}}))]);
            deploy(world, name, &manifest(name, 1, task(1)));
            let before = world.tasks(name);
            deploy(world, name, &manifest(name, 1, task(4)));
            world.cluster.restart();
            world.go();
            assert_eq!(world.tasks(name), before, "{name}");
            world.says(name, "Degraded Unplaceable");
            world.exit("Job/other", 0, 0);
            (0..2).for_each(|_| world.wait(31));
            assert_ne!(world.tasks(name), before, "{name}");
            world.says(name, "Healthy");
        }
    }
}

#[test]
fn ports_constraints_quotas_and_sidecars_block_a_replacement_too() {
    let taken = json!([{"name": "http", "port": 9090}]);
    let nowhere = json!({"constraints": [{"attribute": "rack", "is": "none"}]});
    let sidecar = json!([{"name": "proxy", "run": {"command": "proxy"}, "resources": {"cpus": 3}}]);
    for (field, value) in [
        ("ports", taken.clone()),
        ("placement", nowhere),
        ("resources", json!({"cpus": 1, "memory": "2Gi"})),
        ("sidecars", sidecar),
    ] {
        let mut world = World::new(Way::Warm, 1);
        let quota = object(
            "Namespace",
            "default",
            "default",
            json!({"limit": {"memory": "1Gi"}}),
        );
        world
            .cluster
            .accept(vec![quota.unwrap()], Vec::new())
            .unwrap();
        world.commit(&[("Job/other", &json!({"ports": taken}))]);
        let mut spec = manifest(WEB, 1, task(1));
        deploy(&mut world, WEB, &spec);
        let before = world.tasks(WEB);
        spec[field] = value;
        deploy(&mut world, WEB, &spec);
        assert_eq!(world.tasks(WEB), before, "{field}");
        world.says(WEB, "Degraded Unplaceable");
    }
}

#[test]
fn a_successor_may_need_preemption_or_avoid_its_own_workload() {
    for name in [WEB, "Stateful/db"] {
        let mut world = World::new(Way::Warm, 1);
        world.commit(&[(
            "Job/other",
            &json!({"resources": {"cpus": 2}, "priority": -1}),
        )]);
        for cpus in [1, 4] {
            deploy(&mut world, name, &manifest(name, 1, task(cpus)));
            world.says(name, "Healthy");
        }
        let mut alone = task(3);
        alone["placement"] = json!({"constraints": [{"attribute": "machine", "without": name}]});
        deploy(&mut world, name, &manifest(name, 1, alone));
        world.says(name, "Healthy");
    }
}

#[test]
fn a_run_is_replaced_only_once_its_successor_fits() {
    for name in ["Job/load", "CronJob/load"] {
        each_way(1, |world| {
            world.commit(&[("Job/other", &json!({"resources": {"cpus": 2}}))]);
            let update = |world: &mut World, cpus| {
                world.commit(&[(name, &manifest(name, 1, task(cpus)))]);
                world.wait(60);
                world.task(name, 0)
            };
            assert_eq!(update(world, 1), update(world, 4), "{name}");
            assert!(
                world.status(name).contains("Unplaceable"),
                "{}",
                world.status(name)
            );
            let before = world.task(name, 0);
            world.exit("Job/other", 0, 0);
            world.wait(31);
            assert_ne!(world.task(name, 0), before, "{name}");
        });
    }
}

#[test]
fn crashes_after_the_minimum_healthy_time_are_a_crash_loop() {
    for name in KINDS {
        each_way(1, |world| {
            deploy(world, name, &manifest(name, 1, task(1)));
            for _ in 0..3 {
                world.exit(name, world.slots(name)[0], 1);
                (0..2).for_each(|_| world.wait(6));
            }
            world.says(name, "Degraded CrashLoop");
            assert!(world.status(name).contains("3 times in a row"));
            world.wait(60);
            world.says(name, "Healthy");
        });
    }
}

#[test]
fn a_service_that_is_down_is_not_complete() {
    let mut world = World::new(Way::Warm, 1);
    deploy(&mut world, WEB, &json!({}));
    drain(&mut world, AgentId(1));
    world.exit(WEB, 0, 1);
    let state = &world.cluster.state;
    let status = object_status(state, state.objects.get(&key(WEB)).unwrap());
    assert_eq!(json!(status.rollout), json!({"state": "progressing"}));
}

#[test]
fn tasks_outside_a_canary_step_count_as_old() {
    let mut world = World::new(Way::Warm, 1);
    let version = |command| json!({"instances": 4, "run": {"command": command}, "update": {"steps": [{"share": 1}]}});
    deploy(&mut world, WEB, &version("one"));
    world.commit(&[(WEB, &version("two"))]);
    let status = world.status(WEB);
    assert!(
        status.contains("0 of 4 new healthy, 4 old still serving"),
        "{status}"
    );
}

#[test]
fn a_parallel_run_is_replaced_only_if_stopping_all_its_tasks_makes_room() {
    each_way(1, |world| {
        let update = |world: &mut World, cpus: u64| {
            let spec = json!({"completions": 4, "parallelism": 4, "resources": {"cpus": cpus}});
            world.commit(&[("Job/load", &spec)]);
            world.wait(60);
            world.tasks("Job/load")
        };
        let before = update(world, 1);
        assert_eq!(before.len(), 4);
        assert_eq!(update(world, 64), before);
        assert_eq!(update(world, 4).len(), 1);
    });
}

#[test]
fn a_preview_names_an_update_that_cannot_be_placed() {
    let (name, world) = ("Daemon/logs", &mut World::new(Way::Warm, 1));
    deploy(world, name, &manifest(name, 1, task(1)));
    world.wait(30);
    let spec = world.judge("Daemon", &manifest(name, 1, task(64))).unwrap();
    let update = kelson_simulator::object("Daemon", "default", "logs", spec).unwrap();
    let preview = world.cluster.preview(vec![update], Vec::new()).unwrap();
    assert_eq!(
        Vec::from_iter(preview.waiting.iter().map(|it| &it.reason)),
        ["Unplaceable"]
    );
}

#[test]
fn a_preview_names_the_step_at_which_it_stops() {
    for (step, expected) in [
        (
            json!({"share": 1, "analysis": {}}),
            "compares its error rate",
        ),
        (json!({"share": 1}), "kelson rollout promote"),
        (json!({"share": 1, "soak": "2h"}), "must stay healthy"),
        (json!({"share": 1, "gates": ["smoke"]}), "its gate smoke"),
        (json!({"share": 1, "soak": "1m"}), ""),
    ] {
        let version = |command| {
            json!({"instances": 2, "run": {"command": command}, "ports": [{"name": "http"}],
                "actions": [{"name": "smoke", "run": {"command": "smoke"}, "timeout": "2h"}],
                "update": {"steps": [step]}})
        };
        let mut world = World::new(Way::Warm, 1);
        deploy(&mut world, WEB, &version("one"));
        // The second preview ends in the same status as the rollout that it supersedes.
        for next in ["two", "three"].map(version) {
            let spec = world.judge("Service", &next).unwrap();
            let update = object("Service", "default", "web", spec).unwrap();
            let preview = world.cluster.preview(vec![update], Vec::new()).unwrap();
            let lines: String = preview.unfinished_rollouts().collect();
            assert!(lines.contains(expected), "{step}: {lines}");
            assert_eq!(lines.is_empty(), expected.is_empty(), "{step}: {lines}");
            world.commit(&[(WEB, &next)]);
        }
    }
}
