//! Voluntary replacements cause no outage, and the status reports what is wrong.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeSet;

use kelson_model::id::AgentId;
use kelson_model::quantity::Millis;
use kelson_model::request::{DrainAgent, Request, ResumeAgent};
use kelson_sim::object;
use kelson_state::report::object_status;
use serde_json::{Value, json};

use crate::boxed::{Way, World, each_way, key};

const WEB: &str = "Service/web";
const KINDS: [&str; 3] = [WEB, "Daemon/logs", "Stateful/db"];

/// A task that cannot run beside its predecessor.
fn task(cpus: u64) -> Value {
    json!({"run": {"command": "serve"}, "resources": {"cpus": cpus},
        "ports": [{"name": "http", "port": 8080}]})
}

fn manifest(name: &str, count: u64, mut task: Value) -> Value {
    if name == "Stateful/db" {
        (task["name"], task["group"]) = (json!("server"), json!("db"));
        return json!({"groups": [{"name": "db", "count": count}], "tasks": [task]});
    }
    if name == WEB {
        task["instances"] = count.into();
        task["update"] = json!({"maxSurge": 0, "maxUnavailable": 1});
    }
    task
}

fn deploy(world: &mut World, name: &str, spec: &Value) {
    world.commit(&[(name, spec)]);
    (0..6).for_each(|_| world.wait(6));
}

fn drain(world: &mut World, agent: AgentId) {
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
        // A restore moves the retry timer, so a restore in every round would never come to rest.
        for way in [Way::Warm, Way::Lost] {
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

/// Runs 40 s and returns the fewest slots that had a live task.
fn fewest_up(world: &mut World, name: &str) -> usize {
    let mut fewest = usize::MAX;
    for _ in 0..40 {
        world.turns();
        world.cluster.tend();
        let tasks = world
            .cluster
            .state
            .tasks
            .iter()
            .filter(|it| *it.object() == key(name));
        let up = tasks.filter(|it| it.is_ready() && it.stop().is_none());
        fewest = fewest.min(up.map(|it| it.slot()).collect::<BTreeSet<_>>().len());
        world.cluster.agents_obey();
        world.cluster.pass(Millis(1000));
    }
    fewest
}

#[test]
fn random_updates_and_drains_keep_the_budget_and_leave_no_slot_down() {
    for seed in 0..90_u64 {
        let mut state = seed;
        let mut below = |bound: u64| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) % bound
        };
        let name = KINDS[usize::try_from(seed % 3).unwrap()];
        let (is_daemon, has_port) = (name == "Daemon/logs", below(2) == 0);
        let budget = if name == "Stateful/db" {
            1
        } else {
            1 + below(2)
        };
        let (count, surge) = (1 + below(3), below(2));
        let version = |cpus| {
            let mut task = task(cpus);
            if !has_port {
                task["ports"] = json!([]);
            }
            let mut spec = manifest(name, count, task);
            if name != "Stateful/db" {
                spec["update"] = json!({"maxUnavailable": budget, "maxSurge": surge});
            }
            spec
        };
        let mut world = World::new(Way::Warm, 0);
        for agent in ["a", "b", "c"] {
            world.cluster.attach(agent, 1 + below(6)).unwrap();
        }
        deploy(&mut world, name, &version(1));
        world.says(name, "Healthy");
        let slots = world.slots(name);
        for step in 0..8 {
            let drained = (!is_daemon && below(3) == 0).then(|| AgentId(1 + below(3)));
            if let Some(agent) = drained {
                drain(&mut world, agent);
            } else {
                let key = key(name);
                let spec = world.judge(&key.kind, &version(1 + below(6))).unwrap();
                let update = object(&key.kind, "default", &key.name, spec).unwrap();
                world.cluster.accept(vec![update], Vec::new()).unwrap();
            }
            if below(4) == 0 {
                world.cluster.restart();
            }
            let down = slots.len() - fewest_up(&mut world, name);
            (0..3).for_each(|_| world.wait(6));
            let context = format!("seed {seed}, step {step}, {name}: {}", world.status(name));
            assert!(
                u64::try_from(down).unwrap() <= budget,
                "{down} down; {context}"
            );
            let mut up = world.slots(name);
            up.dedup();
            assert_eq!(up, slots, "{context}");
            if let Some(agent) = drained {
                world
                    .cluster
                    .request(Request::ResumeAgent(ResumeAgent { agent }))
                    .unwrap();
            }
        }
        world.cluster.check().unwrap();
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
        status.contains("0 of 4 new healthy, 4 old ones serve"),
        "{status}"
    );
}
