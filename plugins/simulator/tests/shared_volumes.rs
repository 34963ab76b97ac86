//! The kind Volume, with the built-in schedulers.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeSet;

use kelson_model::agent::{AgentDescription, AgentState};
use kelson_model::id::{AgentId, VolumeId};
use kelson_model::request::{DeleteVolume, Request, Stage};
use kelson_model::volume::{VOLUMES_ATTRIBUTE, VolumeLabel};
use kelson_scheduling::explain::explain_object;
use kelson_simulator::object;
use kelson_state::codec::check_cluster_version;
use kelson_state::command::{Command, RecordVolumes};
use kelson_state::record::Volume;
use serde_json::{Value, json};

use crate::built_in::{Way, World, key};
use crate::disruption::drain;

const DB: &str = "Service/db";

fn world(way: Way) -> World {
    let mut world = World::new(way, 4);
    (1..=4).for_each(|it| attach(&mut world, AgentId(it)));
    resize(&mut world, "data", "1Gi");
    world
}

/// Attaches an agent again, with support for volumes.
fn attach(world: &mut World, agent: AgentId) {
    let mut description = AgentDescription::clone(&world.cluster.state.agents[&agent].description);
    description
        .attributes
        .insert(VOLUMES_ATTRIBUTE.to_owned(), "bind".to_owned());
    world.cluster.attach_as(description).unwrap();
}

fn declare(world: &mut World, kind: &str, name: &str, spec: Value) {
    world
        .cluster
        .accept(
            vec![object(kind, "default", name, spec).unwrap()],
            Vec::new(),
        )
        .unwrap();
    world.wait(1);
}

fn resize(world: &mut World, name: &str, size: &str) {
    declare(world, "Volume", name, json!({"size": size}));
}

/// A template that mounts these Volumes.
fn user(names: &[&str], mut spec: Value) -> Value {
    let mounts = names
        .iter()
        .map(|it| json!({"sharedVolume": it, "path": format!("/{it}")}));
    spec["run"] = json!({"image": "app", "mounts": Value::from_iter(mounts)});
    spec
}

fn database() -> Value {
    user(&["data"], json!({}))
}

fn on(node: &str) -> Value {
    json!({"placement": {"constraints": [{"attribute": "machine", "is": node}]}})
}

fn data(world: &World) -> Volume {
    Volume::clone(
        world
            .cluster
            .state
            .shared_volume(&key(DB).namespace, "data")
            .unwrap(),
    )
}

fn used_agents(world: &World) -> BTreeSet<AgentId> {
    world
        .cluster
        .state
        .tasks
        .iter()
        .filter(|it| !it.state().is_terminal())
        .map(|it| it.agent())
        .collect()
}

#[track_caller]
fn waits(world: &World, name: &str, reason: &str) {
    let cluster = &world.cluster;
    let why = explain_object(&cluster.state, cluster.memory(), &key(name), cluster.now).unwrap();
    assert!(why.iter().any(|it| it.reason == reason), "{why:?}");
    assert_eq!(world.tasks(name), []);
}

fn report(world: &mut World, agent: AgentId, found: Vec<VolumeLabel>, missing: Vec<VolumeId>) {
    world.cluster.apply(Command::RecordVolumes(RecordVolumes {
        agent,
        incarnation: 1,
        found,
        missing,
    }));
}

#[test]
fn first_users_of_every_kind_meet_on_one_node_and_stay_there_in_a_drain() {
    for way in [Way::Warm, Way::Restored, Way::Lost] {
        let mut world = world(way);
        // It fits on a node only if it is counted once.
        resize(&mut world, "data", "3Gi");
        let with = |spec| user(&["data"], spec);
        let plain = json!({"image": "app"});
        let tasks = [
            json!({"name": "a", "group": "g", "run": plain}),
            with(json!({"name": "b", "group": "g"})),
        ];
        let all = [
            (DB, database(), 1),
            ("Service/web", with(json!({"instances": 3})), 3),
            (
                "Service/group",
                json!({"run": plain, "sidecars": [with(json!({"name": "s"}))]}),
                2,
            ),
            (
                "Job/init",
                json!({"run": plain, "init": [with(json!({"name": "s"}))]}),
                1,
            ),
            ("CronJob/cron", with(json!({"schedule": "* * * * *"})), 1),
            (
                "Stateful/set",
                json!({"groups": [{"name": "g"}], "tasks": tasks}),
                2,
            ),
        ];
        world.commit(&all.each_ref().map(|it| (it.0, &it.1)));
        world.wait(61);
        let home = data(&world).agent;
        drain(&mut world, home);
        world.wait(20);
        for (name, _, count) in &all {
            assert_eq!(
                world.tasks(name).len(),
                *count,
                "{name}: {}",
                world.status(name)
            );
        }
        assert_eq!(used_agents(&world), [home].into());
        assert_eq!(world.cluster.state.agents[&home].used.disk.0, 3 << 30);
        world.cluster.check().unwrap();
    }
}

#[test]
fn the_node_suits_every_workload_that_volumes_connect() {
    for node in 1..=4 {
        let mut world = world(Way::Warm);
        resize(&mut world, "other", "1Gi");
        let mut later = user(&["data", "other"], on(&format!("m{node}")));
        later["instances"] = 0.into();
        world.commit(&[
            (DB, &database()),
            ("Job/a", &user(&["other"], json!({}))),
            ("Service/both", &later),
        ]);
        assert_eq!(used_agents(&world), [AgentId(node)].into());
    }
}

#[test]
fn first_users_that_need_different_nodes_never_get_two_copies() {
    let mut world = world(Way::Warm);
    world.commit(&[
        (DB, &user(&["data"], on("m1"))),
        ("Job/a", &user(&["data"], on("m2"))),
    ]);
    assert_eq!(world.cluster.state.volumes.len(), 1);
    let loser = if data(&world).agent == AgentId(1) {
        "Job/a"
    } else {
        DB
    };
    waits(&world, loser, "AgentAwaited");
}

#[test]
fn a_successor_starts_only_after_its_predecessor_has_exited() {
    for (name, pruned) in [("db", vec![]), ("renamed", vec![key(DB)])] {
        let mut world = world(Way::Warm);
        let mut spec = database();
        world.commit(&[(DB, &spec)]);
        let old = world.task(DB, 0);
        spec["run"]["image"] = "app:2".into();
        let new = object(
            "Service",
            "default",
            name,
            world.judge("Service", &spec).unwrap(),
        );
        world.cluster.accept(vec![new.unwrap()], pruned).unwrap();
        world.turns();
        assert_eq!(world.cluster.state.last_task, old);
        world.wait(10);
        assert_ne!(world.task(&format!("Service/{name}"), 0), old);
    }
}

#[test]
fn users_wait_for_a_lost_node_until_the_data_is_deleted() {
    let mut world = world(Way::Warm);
    world.commit(&[(DB, &database())]);
    let (old, task) = (data(&world), world.task(DB, 0));
    world.set_agent(old.agent, AgentState::Unreachable);
    world.wait(3600);
    assert_eq!(world.task(DB, 0), task);
    world.commit(&[("Job/a", &user(&["data"], json!({})))]);
    waits(&world, "Job/a", "AgentAwaited");
    world
        .cluster
        .request(Request::DeleteVolume(DeleteVolume {
            volume: old.id,
            owned: true,
        }))
        .unwrap();
    world.wait(60);
    let new = data(&world);
    assert_ne!(new.agent, old.agent);
    assert_eq!(world.cluster.state.users_of(&new).count(), 2);
}

#[test]
fn a_removed_volume_keeps_its_data_for_the_next_declaration() {
    let mut world = world(Way::Warm);
    world.commit(&[(DB, &database())]);
    let before = data(&world);
    world.remove("Volume/data");
    assert!(data(&world).orphaned.is_some());
    world.says(DB, "Degraded VolumeUndeclared");
    let delete = Request::DeleteVolume(DeleteVolume {
        volume: before.id,
        owned: false,
    });
    assert!(world.cluster.request(delete).is_err());
    world.commit(&[("Job/a", &user(&["data"], json!({})))]);
    waits(&world, "Job/a", "VolumeUndeclared");
    resize(&mut world, "data", "1Gi");
    assert_eq!((data(&world), world.tasks("Job/a").len()), (before, 1));
}

#[test]
fn creation_and_growth_respect_the_node_and_the_quota() {
    let mut world = world(Way::Warm);
    resize(&mut world, "data", "5Gi");
    world.commit(&[(DB, &database())]);
    waits(&world, DB, "VolumeUnplaceable");
    declare(
        &mut world,
        "Namespace",
        "default",
        json!({"limit": {"disk": "2Gi"}}),
    );
    waits(&world, DB, "NamespaceLimit");
    resize(&mut world, "data", "1Gi");
    let task = world.task(DB, 0);
    resize(&mut world, "data", "2Gi");
    resize(&mut world, "data", "3Gi");
    world.says("Volume/data", "Healthy VolumeSmall");
    assert_eq!((data(&world).size.0, world.task(DB, 0)), (2 << 30, task));
}

#[test]
fn data_that_a_backup_lacks_or_a_node_has_lost_is_not_replaced() {
    let mut world = world(Way::Warm);
    let backup = world.cluster.state.restored_as("restored", 1000, &[]);
    world.commit(&[(DB, &database())]);
    let old = data(&world);
    world.cluster.state = backup;
    world.cluster.restart();
    for agent in (1..=4).map(AgentId) {
        attach(&mut world, agent);
        if agent != old.agent {
            report(&mut world, agent, Vec::new(), Vec::new());
        }
    }
    world.commit(&[(DB, &database())]);
    waits(&world, DB, "AgentAwaited");
    report(&mut world, old.agent, vec![old.label()], Vec::new());
    report(&mut world, old.agent, Vec::new(), Vec::new());
    world.wait(10);
    assert_eq!(
        (data(&world).id, used_agents(&world)),
        (old.id, [old.agent].into())
    );

    report(&mut world, old.agent, Vec::new(), vec![old.id]);
    world.commit(&[("Job/a", &user(&["data"], json!({})))]);
    waits(&world, "Job/a", "VolumeMissing");
    world.says("Volume/data", "Degraded VolumeMissing");
}

#[test]
fn the_new_forms_need_cluster_version_4() {
    let world = World::at_version(Way::Warm, 1, 3);
    let (run, file) = (
        json!({"image": "app"}),
        json!({"path": "/v/a", "content": ""}),
    );
    for (kind, spec) in [
        ("Volume", json!({"size": "1Gi"})),
        (
            "Job",
            json!({"run": run, "init": [user(&["data"], json!({"name": "s"}))]}),
        ),
        (
            "Job",
            json!({"run": run, "volumes": [{"name": "v", "size": "1Gi"}]}),
        ),
        (
            "Job",
            json!({"run": {"image": "app", "files": [file]}, "volumes": [{"name": "v", "size": "1Gi", "path": "/v"}]}),
        ),
    ] {
        let stage = Command::Stage(Stage {
            source: "sim".to_owned(),
            revision: "a".repeat(40).parse().unwrap(),
            part: 0,
            objects: vec![object(kind, "default", "a", spec).unwrap()],
            prune: Vec::new(),
        });
        let error = check_cluster_version(&stage, &world.cluster.state).unwrap_err();
        assert!(error.message.contains("cluster version 4"), "{error}");
    }
}
