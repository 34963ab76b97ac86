//! A release does not wait for something that it applies only later.

use kelson_model::object::Health;
use kelson_reconciler_core::manifest::check_frameworks;
use serde_json::{Value, json};

use super::world::{KINDS, NOTHING, World, load_texts};
use crate::support::plans::release;
use crate::support::resolved;

const HOOK: &str = "hook: before";

fn object(kind: &str, name: &str, lifecycle: &str, spec: &str) -> (String, String) {
    let metadata = format!("{{name: {name}, lifecycle: {{{lifecycle}}}}}");
    let text =
        format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {metadata}\nspec: {{{spec}}}\n");
    (format!("{name}.yaml"), text)
}

fn workload(kind: &str, name: &str, lifecycle: &str) -> (String, String) {
    object(kind, name, lifecycle, "run: {command: a}")
}

fn db(version: u32, rules: &str) -> (String, String) {
    let ports = "ports: [{name: http, containerPort: 80}]";
    let run = format!("run: {{image: 'db@sha256:{version:064}'}}");
    let spec = format!("{run}, {ports}, network: {{allowFrom: [{rules}]}}");
    object("Service", "db", "", &spec)
}

fn route(lifecycle: &str) -> (String, String) {
    let spec = "hosts: [db.example], rules: [{path: /, service: db, port: http}]";
    object("Route", "front", lifecycle, spec)
}

fn commit(world: &mut World, files: &[(String, String)]) {
    world.commit_loaded(load_texts(files));
    assert_eq!(world.loaded.faults, []);
}

fn released(files: &[(String, String)]) -> World {
    let mut world = World::default();
    commit(&mut world, files);
    world.finish();
    world
}

fn field(world: &mut World, name: &str, pointer: &str) -> Value {
    world.live(name).spec.pointer(pointer).unwrap_or_default()
}

fn clients(world: &mut World, name: &str, list: &str) -> Vec<Value> {
    let rules = field(world, name, &format!("/network/{list}"));
    let rules = rules.as_array().unwrap().iter();
    rules.map(|it| it["workload"].clone()).collect()
}

#[test]
fn an_earlier_step_gets_its_rule_while_the_old_version_keeps_running_with_its_own() {
    for (kind, lifecycle) in [("Job", HOOK), ("Service", "wave: -1")] {
        let web = workload("Service", "web", "");
        let mut world = released(&[db(1, "{workload: Service/web}"), web.clone()]);
        let image = field(&mut world, "db", "/run/image");
        let first = format!("{kind}/first");
        let rules = format!("{{workload: {first}}}, {{workload: Service/db}}, {{ingress: true}}");
        commit(
            &mut world,
            &[db(2, &rules), web, workload(kind, "first", lifecycle)],
        );
        assert!(world.why("db").ends_with("for earlier steps apply first"));
        assert_eq!(world.pass(), ["first", "db"]);
        let both = ["Service/web", first.as_str()];
        assert_eq!(clients(&mut world, "db", "allowFrom"), both);
        assert_eq!(field(&mut world, "db", "/run/image"), image);
        assert!(world.plan().is_empty(), "it is staged once");
        assert_eq!(world.finish(), ["db"]);
        let wanted = [json!(first), json!("Service/db"), Value::Null];
        assert_eq!(clients(&mut world, "db", "allowFrom"), wanted);
    }
}

#[test]
fn a_revert_removes_a_rule_that_was_applied_early() {
    let mut world = released(&[db(1, "")]);
    let hook = workload("Job", "migrate", HOOK);
    commit(&mut world, &[db(2, "{workload: Job/migrate}"), hook]);
    world.pass();
    world.live("migrate").health = Health::Degraded;
    assert_eq!(clients(&mut world, "db", "allowFrom"), ["Job/migrate"]);
    commit(&mut world, &[db(1, "")]);
    world.finish();
    assert_eq!(clients(&mut world, "db", "allowFrom"), NOTHING);
}

#[test]
fn a_namespace_relaxes_before_a_hook_and_tightens_after_it() {
    let files = |spec: &str| {
        let namespace = object("Namespace", "default", "", spec);
        let servers = ["old", "new"].map(|it| workload("Service", it, ""));
        Vec::from_iter(servers.into_iter().chain([namespace]))
    };
    let mut world = released(&files(
        "limit: {cpus: 1, memory: 2Gi, disk: 1Gi}, security: {allowRoot: false}, \
         network: {allowTo: [{workload: Service/old}]}",
    ));
    let before = field(&mut world, "default", "/limit");
    let mut next = files(
        "limit: {cpus: 2, memory: 1Gi}, security: {grants: {capabilities: [NET_ADMIN]}}, \
         network: {allowTo: [{workload: Service/new}], allowFrom: []}",
    );
    next.push(workload("Job", "migrate", HOOK));
    commit(&mut world, &next);
    assert_eq!(world.pass(), NOTHING, "removing a protection is held");
    world.released = Vec::from_iter(world.plan().holds.iter().map(release));
    assert_eq!(world.pass(), ["migrate", "default"]);
    assert!(world.plan().is_empty());
    let both = ["Service/old", "Service/new"];
    assert_eq!(clients(&mut world, "default", "allowTo"), both);
    let early = world.live("default").spec.value();
    assert_eq!(early.pointer("/network/allowFrom"), None);
    assert_eq!(early.pointer("/security/allowRoot"), None);
    assert_eq!(early["security"]["grants"]["capabilities"][0], "NET_ADMIN");
    assert_eq!(world.finish(), ["default"]);
    let after = field(&mut world, "default", "/limit");
    let highest = json!({"cpus": after["cpus"], "memory": before["memory"]});
    assert_eq!(early["limit"], highest);
}

#[test]
fn a_new_namespace_precedes_a_hook_and_restricts_running_workloads_only_after_it() {
    let spec = "limit: {cpus: 1}, security: {grants: {capabilities: [NET_ADMIN]}}";
    let namespace = object("Namespace", "default", "", spec);
    let files = [
        workload("Service", "web", ""),
        namespace,
        workload("Job", "migrate", HOOK),
    ];
    for (running, is_limited) in [(0, true), (1, false)] {
        let mut world = released(&files[..running]);
        commit(&mut world, &files);
        assert_eq!(world.pass(), ["migrate", "default"]);
        let spec = world.live("default").spec.clone();
        assert_eq!(spec.pointer("/limit/cpus").is_some(), is_limited);
        assert!(spec.pointer("/security/grants").is_some());
    }
}

#[test]
fn a_new_route_precedes_a_hook_that_names_its_host() {
    for (argument, expected) in [("https://db.example/", 3), ("https://other.example/", 1)] {
        let mut world = released(&[db(1, "")]);
        let spec = format!("run: {{command: curl, args: ['{argument}']}}");
        let hook = object("Job", "check", HOOK, &spec);
        commit(&mut world, &[db(1, "{ingress: true}"), route(""), hook]);
        assert_eq!(world.pass(), ["check", "front", "db"][..expected]);
    }
}

#[test]
fn a_route_does_not_block_the_wave_of_its_backend() {
    let mut world = World::default();
    let backend = object(
        "Service",
        "db",
        "wave: 1",
        "run: {command: a}, ports: [{name: http}]",
    );
    commit(&mut world, &[backend, route("")]);
    assert_eq!(world.pass(), ["front"]);
    world.live("front").health = Health::Degraded;
    assert_eq!(world.pass(), ["db"]);
}

#[test]
fn a_new_framework_precedes_a_hook_if_an_earlier_wave_has_its_kind() {
    let files = [
        object(
            "Framework",
            "queues",
            "",
            "component: {path: site/index.html}",
        ),
        object("Queue", "orders", "wave: -1", ""),
        workload("Job", "migrate", HOOK),
    ];
    let mut world = World::default();
    world.commit_loaded(check_frameworks(resolved(load_texts(&files)), &KINDS));
    assert_eq!(world.loaded.faults, []);
    assert_eq!(world.pass(), ["queues"]);
    assert_eq!(world.finish(), NOTHING);
    assert!(
        world
            .why("migrate")
            .contains("Queue default/orders (wave -1)")
    );
}

#[test]
fn a_rolled_back_server_gets_the_rule_as_a_change_of_its_manifest() {
    let mut world = released(&[db(1, "")]);
    world.live("db").quarantined = true;
    let hook = workload("Job", "migrate", HOOK);
    commit(&mut world, &[db(2, "{workload: Job/migrate}"), hook]);
    assert!(world.live("db").written.is_some());
    assert_eq!(world.pass(), ["migrate", "db"]);
    assert_eq!(world.live("db").written, None);
}
