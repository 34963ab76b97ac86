//! What is refused of a lifecycle.

use kelson_model::code::Code;
use kelson_model::object::Lifecycle;

use super::world::*;
use crate::support::codes;

#[test]
fn a_cycle_is_reported_at_each_of_its_positions_and_the_rest_is_applied() {
    let (a, b, c) = (on("a"), on("b"), on("c"));
    let loaded = load(&[("a", &b, 1), ("b", &c, 1), ("c", &a, 1), ("d", &a, 1)]);
    assert_eq!(codes(&loaded.faults), [Code::Cycle; 3]);
    let fault = &loaded.faults[1];
    assert_eq!(
        fault.message,
        "Service default/b depends on itself through Service default/c, Service default/a"
    );
    assert_eq!((&*fault.file, fault.line, fault.column), ("b.yaml", 5, 27));
    let others: Vec<&str> = fault.related.iter().map(|it| &*it.file).collect();
    assert_eq!(others, ["c.yaml", "a.yaml"]);
    let mut world = World::default();
    world.commit_loaded(loaded);
    assert!(world.why("d").ends_with("is in a file with an error"));
    assert_eq!(codes(&load(&[("a", &a, 1)]).faults), [Code::Cycle]);
}

#[test]
fn a_dependency_on_what_comes_later_is_a_circle() {
    let loaded = load(&[("a", &on("b"), 1), ("b", "wave: 1", 1)]);
    assert_eq!(codes(&loaded.faults), [Code::Cycle]);
    assert_eq!(loaded.faults[0].related[0].file, "b.yaml");
    let hook = format!("hook: before, {}", on("db"));
    let loaded = load(&[("migrate", &hook, 1), ("db", "", 1)]);
    assert_eq!(
        loaded.faults[0].hint,
        "give Service default/db a wave below 0"
    );
}

#[test]
fn only_a_job_is_a_hook_and_only_a_field_of_the_specification_is_ignored() {
    let service = manifest(("a", "hook: after", 1)).replace("Job", "Service");
    let loaded = load_texts(&[("a.yaml".to_owned(), service)]);
    assert_eq!(codes(&loaded.faults), [Code::BadValue]);
    let ignore = |path| format!("ignore: [{{path: {path}, owner: scaler}}]");
    for path in [
        "/metadata/labels",
        "/spec",
        "/specs",
        "instances",
        "/spec/instanzes",
    ] {
        let loaded = load(&[("a", &ignore(path), 1)]);
        assert_eq!(codes(&loaded.faults), [Code::BadValue], "{path}");
    }
    let good = ignore("/spec/instances");
    assert_eq!(load(&[("a", &good, 1)]).faults, []);
    let hook = format!("hook: after, {good}");
    assert_eq!(codes(&load(&[("a", &hook, 1)]).faults), [Code::BadValue]);
}

#[test]
fn a_lifecycle_is_accepted_or_has_an_error_and_an_empty_one_is_the_default() {
    for odd in [
        "wave: 1.0",
        "wave: 1e2",
        "wave: 1.5",
        "wave: 1001",
        "wave: null",
        "hook: null",
    ] {
        let loaded = load(&[("a", odd, 1)]);
        assert_ne!(loaded.objects.is_empty(), loaded.faults.is_empty(), "{odd}");
    }
    let loaded = load(&[("a", "wave: 0, dependsOn: [], ignore: []", 1)]);
    assert_eq!(
        loaded.objects.first().unwrap().desired.lifecycle,
        Lifecycle::default()
    );
}
