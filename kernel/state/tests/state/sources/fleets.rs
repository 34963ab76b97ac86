//! Fleets: who may declare an instance, its secrets, and what goes with it.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::{ENVIRONMENT, MAX_SOURCES};
use kelson_model::history::Happening;
use kelson_model::object::{DesiredObject, ObjectKey, PrunePolicy};
use kelson_model::overrides::Order;
use kelson_model::secret::SecretName;
use kelson_model::task::TaskState;
use kelson_model::time::WallTime;
use kelson_model::volume::VolumeState;
use kelson_state::command::{Command, RecordAcme};
use kelson_state::record::{AcmeRecord, IssuedCertificate};
use serde_json::{Value, json};

use crate::support::sources::{accept, declaring, order};
use crate::support::world::{
    SOURCE, World, desired, ns, service_in, spec, volume_agent, with_volume,
};

const FLEET: &str = "Environment/shops";
const INSTANCE: &str = "Environment/shops-a";

fn instance(from: Value, shared: &str) -> DesiredObject {
    let spec = json!({
        "overlay": "shop", "namespace": "shops/a", "onRemove": "delete",
        "may": {"namespaces": ["shops/a"]},
        "instance": {"name": "a", "from": from, "sharedSecrets": shared},
    });
    declaring(ENVIRONMENT, "shops-a", spec)
}

fn with_fleet() -> World {
    let mut world = World::new();
    let spec = json!({"overlay": "shop", "each": {"files": "*"}, "may": {"namespaces": ["shops"]}});
    world.commit(vec![declaring(ENVIRONMENT, "shops", spec)], Vec::new());
    world
}

#[test]
fn only_a_fleet_declares_an_instance_and_shares_only_its_own_secrets() {
    let mut world = with_fleet();
    let file = || json!({"file": "a.yaml"});
    for (source, shared) in [(SOURCE, "shops"), (FLEET, "bank"), (FLEET, "shops/b")] {
        let command = world.stage(source, vec![instance(file(), shared)], Vec::new());
        assert_eq!(world.refused(command).code, Code::BeyondRights);
    }
    accept(&mut world, FLEET, vec![instance(file(), "shops")]);
    let secret = |namespace: &str| SecretName {
        namespace: ns(namespace),
        name: "key".to_owned(),
    };
    let shared = |namespace: &str| world.state.shared_secret(&secret(namespace));
    assert_eq!(shared("shops/a"), Some(secret("shops")));
    assert_eq!((shared("shops/b"), shared("shops")), (None, None));
}

#[test]
fn the_volumes_of_a_branch_go_with_it_and_those_of_a_file_stay() {
    for (from, is_deleted) in [
        (json!({"branch": "a"}), true),
        (json!({"file": "a"}), false),
    ] {
        let mut world = with_fleet();
        let declaration = instance(from, "shops");
        accept(&mut world, FLEET, vec![declaration.clone()]);
        let [db, kept] = ["db", "kept"].map(|it| service_in("shops/a", it));
        let mut objects = vec![
            desired(&db, with_volume(spec("db", 1), 1)),
            desired(&kept, spec("kept", 1)),
        ];
        objects[1].lifecycle.prune = PrunePolicy::Never;
        accept(&mut world, INSTANCE, objects);
        let agent = world.attach(volume_agent(4, 4096));
        let task = world.launch(&db, 0, agent);
        world.report_state(task, TaskState::Running);
        let removal = world.stage(FLEET, Vec::new(), vec![declaration.key]);
        world.done(removal);
        let volume = world.state.volumes.values().next().unwrap();
        assert_eq!(volume.state == VolumeState::Going, is_deleted);
        assert!(world.object(&db).is_removed);
        assert_eq!(world.state.objects.contains_key(&kept), !is_deleted);
    }
}

#[test]
fn a_branch_can_neither_use_nor_delete_a_volume_from_before_it() {
    let mut world = with_fleet();
    let db = service_in("shops/a", "db");
    let objects = || vec![desired(&db, with_volume(spec("db", 1), 1))];
    let remove = |world: &mut World, declaration: DesiredObject| {
        let removal = world.stage(FLEET, Vec::new(), vec![declaration.key]);
        world.done(removal);
    };
    let file = instance(json!({"file": "a"}), "shops");
    accept(&mut world, FLEET, vec![file.clone()]);
    accept(&mut world, INSTANCE, objects());
    let agent = world.attach(volume_agent(4, 4096));
    let task = world.launch(&db, 0, agent);
    world.report_state(task, TaskState::Running);
    remove(&mut world, file);

    let mut branch = instance(json!({"branch": "a"}), "shops");
    branch.key.name = "shops-b".to_owned();
    accept(&mut world, FLEET, vec![branch.clone()]);
    let web = desired(&service_in("shops/a", "web"), spec("web", 1));
    let first = world.stage("Environment/shops-b", vec![web], Vec::new());
    assert!(world.refused(first).message.contains("from before"));
    remove(&mut world, branch);
    let volume = world.state.volumes.values().next().unwrap();
    assert_ne!(volume.state, VolumeState::Going);
}

#[test]
fn the_certificates_of_a_branch_go_with_it_and_those_of_a_file_stay() {
    for (from, left) in [(json!({"branch": "#1"}), 1), (json!({"file": "a"}), 2)] {
        let mut world = with_fleet();
        let declaration = instance(from, "shops");
        accept(&mut world, FLEET, vec![declaration.clone()]);
        for namespace in ["shops/a", "shops/b"] {
            let record = AcmeRecord {
                certificate: Some(IssuedCertificate {
                    hosts: vec!["a.test".to_owned()],
                    not_before: WallTime(1),
                    not_after: WallTime(2),
                }),
                ..AcmeRecord::default()
            };
            world.done(Command::RecordAcme(RecordAcme {
                owner: ObjectKey::new("Route", ns(namespace), "web"),
                record: Some(Arc::new(record)),
            }));
        }
        let removal = world.stage(FLEET, Vec::new(), vec![declaration.key]);
        world.done(removal);
        assert_eq!(world.state.acme.len(), left);
    }
}

#[test]
fn a_branch_claims_only_the_hosts_that_its_fleet_gives_it() {
    let mut world = World::new();
    let fleet = json!({"overlay": "shop", "each": {"branches": "*"}});
    world.commit(vec![declaring(ENVIRONMENT, "shops", fleet)], Vec::new());
    let own = json!({
        "overlay": "shop", "namespace": "shops/a",
        "may": {"namespaces": ["shops/a"], "kinds": ["*", "Route"]},
        "instance": {"name": "a", "from": {"branch": "a"}, "hosts": ["a.shop.test"]},
    });
    accept(
        &mut world,
        FLEET,
        vec![declaring(ENVIRONMENT, "shops-a", own)],
    );
    let route = |host: &str| {
        let rule = json!({"path": "/", "service": "web", "port": "http"});
        let key = ObjectKey::new("Route", ns("shops/a"), "web");
        vec![desired(&key, json!({"hosts": [host], "rules": [rule]}))]
    };
    for host in ["b.shop.test", "*.shop.test", "*"] {
        let command = world.stage(INSTANCE, route(host), Vec::new());
        assert!(world.refused(command).message.contains("for the host"));
    }
    accept(&mut world, INSTANCE, route("a.shop.test"));
}

#[test]
fn a_branch_cannot_be_moved_to_another_namespace() {
    let mut world = with_fleet();
    let mut declaration = instance(json!({"branch": "a"}), "shops");
    accept(&mut world, FLEET, vec![declaration.clone()]);
    let mut moved = declaration.spec.value();
    moved["namespace"] = json!("shops/b");
    declaration.spec = moved.into();
    let command = world.stage(FLEET, vec![declaration], Vec::new());
    assert!(world.refused(command).message.contains("its namespace"));
}

#[test]
fn the_instances_of_a_fleet_together_count_as_one_source_in_the_history() {
    const INSTANCES: usize = 50;
    let mut world = with_fleet();
    let names = Vec::from_iter((0..INSTANCES).map(|it| format!("shops-{it}")));
    let declare = |name: &String| {
        let mut declaration = instance(json!({"file": name}), "shops");
        declaration.key.name.clone_from(name);
        declaration
    };
    accept(&mut world, FLEET, names.iter().map(declare).collect());
    // This source has more rows than any instance.
    let oldest = world.applied(SOURCE).unwrap();
    let releases = Happening::MAX_ROWS / INSTANCES;
    for _ in 0..2 * releases {
        world.commit(Vec::new(), Vec::new());
    }
    for name in names.iter().cycle().take(Happening::MAX_ROWS) {
        accept(&mut world, &format!("Environment/{name}"), Vec::new());
    }
    assert_eq!(world.state.history.len(), Happening::MAX_ROWS);
    assert!(world.state.has_applied(SOURCE, &oldest));
    for name in names {
        let source = format!("Environment/{name}");
        let rows = world.state.history.iter().filter(|it| it.source == source);
        assert!(rows.count() >= releases - 6, "{source}");
    }
}

#[test]
fn a_branch_waits_only_for_the_backups_that_its_fleet_names_and_may_read() {
    let mut world = with_fleet();
    let from = |namespace: &str| {
        let mut declaration = instance(json!({"branch": "a"}), "shops");
        let mut spec = declaration.spec.value();
        let from = json!({"namespace": namespace, "objects": ["Service/db"]});
        spec["instance"]["restoreFrom"] = from;
        declaration.spec = spec.into();
        vec![declaration]
    };
    let command = world.stage(FLEET, from("bank"), Vec::new());
    assert!(world.refused(command).message.contains("backups"));
    accept(&mut world, FLEET, from("shops/staging"));
    let keys = ["db", "payments"].map(|it| service_in("shops/a", it));
    let objects = keys
        .iter()
        .map(|it| desired(it, with_volume(spec("db", 1), 1)));
    accept(&mut world, INSTANCE, objects.collect());
    let agent = world.attach(volume_agent(4, 4096));
    for key in &keys {
        world.launch(key, 0, agent);
    }
    let held = Vec::from_iter(world.state.held_volumes().map(|it| &it.object));
    assert_eq!(held, [&keys[0]]);
    let seeds = keys.each_ref().map(|it| world.state.seed_of(it));
    assert_eq!(seeds, [Some(service_in("shops/staging", "db")), None]);
}

#[test]
fn a_suspended_fleet_suspends_its_instances() {
    let mut world = with_fleet();
    accept(
        &mut world,
        FLEET,
        vec![instance(json!({"file": "a"}), "shops")],
    );
    let web = desired(&service_in("shops/a", "web"), spec("web", 1));
    let planned = world.stage(INSTANCE, vec![web], Vec::new());
    world.done(Command::SetOverride(order(FLEET, Order::Suspend(None))));
    assert_eq!(world.refused(planned).code, Code::StalePlan);
}

#[test]
fn environments_count_as_sources_only_before_cluster_version_5() {
    let many = || {
        let names = (0..=MAX_SOURCES).map(|it| format!("e{it}"));
        Vec::from_iter(names.map(|it| declaring(ENVIRONMENT, &it, json!({"overlay": "a"}))))
    };
    accept(&mut World::new(), SOURCE, many());
    let mut old = World::at(4);
    let command = old.stage(SOURCE, many(), Vec::new());
    assert_eq!(old.refused(command).code, Code::RequestLimitExceeded);
}

#[test]
fn the_instances_of_a_fleet_go_with_it() {
    for (from, is_deleted) in [
        (json!({"branch": "a"}), true),
        (json!({"file": "a"}), false),
    ] {
        let mut world = with_fleet();
        let mut declaration = instance(from, "shops");
        declaration.lifecycle.prune = PrunePolicy::Confirm;
        accept(&mut world, FLEET, vec![declaration.clone()]);
        let db = service_in("shops/a", "db");
        let objects = vec![desired(&db, with_volume(spec("db", 1), 1))];
        accept(&mut world, INSTANCE, objects);
        let agent = world.attach(volume_agent(4, 4096));
        let task = world.launch(&db, 0, agent);
        world.report_state(task, TaskState::Running);
        let fleet = declaring(ENVIRONMENT, "shops", json!({})).key;
        world.commit(Vec::new(), vec![fleet]);
        assert!(!world.state.objects.contains_key(&declaration.key));
        assert!(world.object(&db).is_removed);
        let volume = world.state.volumes.values().next().unwrap();
        assert_eq!(volume.state == VolumeState::Going, is_deleted);
    }
}
