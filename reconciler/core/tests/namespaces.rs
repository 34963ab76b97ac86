//! Declared namespaces: the guarantees in one must fit it.
#![expect(clippy::indexing_slicing, reason = "tests")]
#![expect(clippy::unwrap_used, reason = "tests")]

use crate::support::plans::{deletions, plan_in};
use crate::support::*;
use kelson_model::code::Code;
use kelson_model::framework::{Description, KindDescription};
use kelson_model::view::NamespaceView;
use kelson_reconciler_core::manifest::{
    Kinds, LoadedCommit, ParseCache, check_namespaces, check_priorities,
};
use kelson_reconciler_core::plan::lowered_limits;
use serde_json::json;

fn namespace(around: &str, name: &str, spec: &str) -> String {
    format!(
        "apiVersion: kelson/v1\nkind: Namespace\nmetadata: {{name: {name}, namespace: {around}}}\nspec: {spec}\n"
    )
}

/// A commit with a file for each of these.
fn checked(all: &[(&str, &str, &str)]) -> LoadedCommit {
    let texts: Vec<(String, String)> = all
        .iter()
        .map(|(around, name, spec)| (format!("{name}.yaml"), namespace(around, name, spec)))
        .collect();
    let commit: Vec<(&str, &[u8])> = texts
        .iter()
        .map(|(path, text)| (path.as_str(), text.as_bytes()))
        .collect();
    check_namespaces(load_commit(&commit))
}

#[test]
fn guarantees_that_fit_their_parent_are_valid() {
    let loaded = checked(&[
        (
            "default",
            "shop",
            "{guarantee: {cpus: 10}, limit: {cpus: 50}}",
        ),
        (
            "shop",
            "checkout",
            "{guarantee: {cpus: 4, memory: 20Gi}, weight: 3}",
        ),
        ("shop", "search", "{guarantee: {cpus: 6.0}}"),
        // Its parent is not declared.
        ("data", "lake", "{guarantee: {cpus: 100}}"),
    ]);
    assert_eq!(places(&loaded.faults), Vec::<String>::new());
    assert_eq!(loaded.objects.len(), 4);
    let spec = loaded.objects.iter().nth(1).unwrap().desired.spec.value();
    assert_eq!(spec["limit"]["cpus"], "50", "{spec}");
}

#[test]
fn an_excessive_guarantee_is_reported_with_the_numbers() {
    let loaded = checked(&[
        ("default", "shop", "{guarantee: {cpus: 10}}"),
        ("shop", "checkout", "{guarantee: {cpus: 7}}"),
        // One in between does not set cpus.
        ("shop", "search", "{limit: {memory: 1Gi}}"),
        ("shop/search", "index", "{guarantee: {cpus: 5}}"),
        (
            "default",
            "data",
            "{guarantee: {memory: 2Gi}, limit: {memory: 1Gi}}",
        ),
    ]);
    assert_eq!(
        places(&loaded.faults),
        [
            "K0130 checkout.yaml:4:26",
            "K0130 data.yaml:4:28",
            "K0130 index.yaml:4:26"
        ]
    );
    let fault = &loaded.faults[0];
    assert_eq!(
        fault.message,
        "namespace shop is guaranteed 10 cpus, but the guarantees within it total 12 cpus"
    );
    assert_eq!(fault.related[0].file, "shop.yaml");
    assert_eq!(
        loaded.faults[1].message,
        "namespace data is limited to 1Gi memory, but the guarantees within it total 2Gi memory"
    );
    // The others go ahead.
    assert_eq!(loaded.objects.len(), 2);
}

#[test]
fn a_namespace_with_a_reservation_is_deleted_only_after_confirmation() {
    let reserving = "{reservations: [{name: db, agents: 3, constraints: [{attribute: disk, is: ssd}], resources: {cpus: 4.0}}]}";
    let loaded = checked(&[
        ("default", "data", "{weight: 2}"),
        ("default", "lake", "{}"),
        ("default", "shop", reserving),
    ]);
    assert_eq!(places(&loaded.faults), Vec::<String>::new());
    let spec = loaded.objects.iter().nth(2).unwrap().desired.spec.value();
    assert_eq!(spec["reservations"][0]["resources"]["cpus"], "4", "{spec}");
    let left = checked(&[("default", "lake", "{}")]);
    let plan = plan_in(&left, &accepted_all(&loaded), &[], false);
    assert_eq!(
        deletions(&plan),
        [("data", None), ("shop", Some("PruneConfirm"))]
    );
}

#[test]
fn a_limit_lowered_below_usage_gives_a_warning() {
    let limited = |cpus: u32| {
        let spec = format!("{{limit: {{cpus: {cpus}}}}}");
        checked(&[("default", "shop", &spec)])
    };
    let reported = "namespace shop uses 3 cpus, and would be limited to 2 cpus";
    for (before, after, expected) in [(5, 2, Some(reported)), (5, 3, None), (1, 2, None)] {
        let now = json!([{"name": "shop", "weight": 1, "guarantee": {},
            "limit": {"cpus": format!("{before}")},
            "used": {"cpus": "3", "memory": "0", "disk": "0"}}]);
        let now: Vec<NamespaceView> = serde_json::from_value(now).unwrap();
        let loaded = limited(after);
        let plan = plan_in(&loaded, &accepted_all(&limited(before)), &[], false);
        let warned = lowered_limits(&plan, &loaded, &now);
        assert_eq!(warned.first().map(|it| it.message.as_str()), expected);
        assert!(warned.iter().all(|it| !it.is_blocking()));
    }
}

#[test]
fn a_newly_enforced_limit_gives_a_warning_about_evictions() {
    let before = checked(&[("default", "shop", "{limit: {cpus: 2}}")]);
    let spec = before.objects.iter().next().unwrap().desired.spec.value();
    assert_eq!(spec.get("enforceLimit"), None, "no digest has changed");
    let after = checked(&[("default", "shop", "{limit: {cpus: 2}, enforceLimit: true}")]);
    let now = json!([{"name": "shop", "weight": 1, "guarantee": {}, "limit": {"cpus": "2"},
        "used": {"cpus": "3", "memory": "0", "disk": "0"}}]);
    let now: Vec<NamespaceView> = serde_json::from_value(now).unwrap();
    let plan = plan_in(&after, &accepted_all(&before), &[], false);
    let warned = lowered_limits(&plan, &after, &now);
    assert!(warned.first().unwrap().hint.contains("will be evicted"));
}

#[test]
fn an_unsatisfiable_reservation_is_an_error() {
    let codes_of = |reservations: &str| {
        let spec = format!("{{reservations: [{reservations}]}}");
        codes(&checked(&[("default", "shop", &spec)]).faults)
    };
    let good = "{name: db, resources: {cpus: 4}}";
    assert!(codes_of(good).is_empty());
    assert_eq!(codes_of(&format!("{good}, {good}")), [Code::BadValue]);
    let nothing = "{name: db, resources: {cpus: 0}}";
    assert_eq!(codes_of(nothing), [Code::BadValue]);
    assert_eq!(codes_of("{name: db}"), [Code::MissingField]);
}

#[test]
fn a_reservation_cannot_exceed_the_limit_of_its_namespace_or_an_ancestor() {
    let kept = "reservations: [{name: db, agents: 2, resources: {cpus: 2}}, {name: web, resources: {cpus: 1}}]";
    for (own, around, at_fault) in [(5, 5, None), (4, 5, Some("shop/db")), (5, 4, Some("shop"))] {
        let own = format!("{{limit: {{cpus: {own}}}, {kept}}}");
        let around = format!("{{limit: {{cpus: {around}}}}}");
        let loaded = checked(&[("default", "shop", &around), ("shop", "db", &own)]);
        let reported: Vec<String> = loaded.faults.iter().map(|it| it.message.clone()).collect();
        let expected = at_fault.map(|it| {
            format!("namespace {it} is limited to 4 cpus, but reservations of shop/db total 5 cpus")
        });
        assert_eq!(reported, Vec::from_iter(expected));
    }
}

#[test]
fn reservations_of_several_namespaces_count_together_against_a_parent_limit() {
    let kept = "{reservations: [{name: db, resources: {cpus: 3}}]}";
    let loaded = checked(&[
        ("default", "shop", "{limit: {cpus: 5}}"),
        ("shop", "db", kept),
        ("shop", "web", kept),
    ]);
    let reported: Vec<&str> = loaded.faults.iter().map(|it| it.message.as_str()).collect();
    let each = "namespace shop is limited to 5 cpus, but its reservations total 6 cpus";
    assert_eq!(reported, [each; 2]);
}

#[test]
fn ports_are_neither_limited_nor_guaranteed_nor_reserved() {
    for spec in [
        "{limit: {ports: 5}}",
        "{guarantee: {port: 5}}",
        "{reservations: [{name: db, resources: {cpus: 1, ports: 5}}]}",
    ] {
        let faults = checked(&[("default", "shop", spec)]).faults;
        assert_eq!(codes(&faults), [Code::UnknownField], "{spec}");
        let message = format!("{faults:?}");
        assert!(
            message.contains("ports are not a countable resource"),
            "{message}"
        );
    }
}

#[test]
fn a_typo_in_the_name_of_a_resource_gets_a_suggestion() {
    for (name, meant) in [("gpu", "gpus"), ("mem", "memory")] {
        let spec = format!("{{limit: {{{name}: 1}}}}");
        let faults = checked(&[("default", "shop", &spec)]).faults;
        assert_eq!(faults[0].hint, format!("did you mean `{meant}`?"));
    }
}

#[test]
fn a_negative_or_oversized_amount_is_rejected() {
    for amount in [
        "cpus: -1",
        "cpus: 1000001",
        "cpus: \"18446744073709552\"",
        "memory: -1Gi",
        "memory: 8388608Ti",
        "disk: 16777216Ti",
        "gpus: -0.5",
        "gpus: 1000001",
    ] {
        for (kind, fields) in [
            ("Service", "run: {command: web}\n  resources"),
            ("Namespace", "weight: 1\n  limit"),
        ] {
            let text = format!(
                "apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: shop}}\nspec:\n  {fields}: {{{amount}}}\n"
            );
            let faults = load_commit(&[("a.yaml", text.as_bytes())]).faults;
            let is_there = faults.iter().all(|fault| fault.line == 6);
            assert!(
                is_there && !faults.is_empty(),
                "{kind} {amount}: {faults:?}"
            );
        }
    }
}

#[test]
fn a_path_as_a_name_gets_a_hint() {
    let text = namespace("default", "shop/checkout", "{}");
    let faults = load_commit(&[("a.yaml", text.as_bytes())]).faults;
    assert_eq!(faults[0].hint, "write `name: checkout, namespace: shop`");
}

#[test]
fn a_namespace_that_is_too_deep_is_rejected() {
    let loaded = checked(&[("a/b/c/d/e/f/g/h", "i", "{weight: 2}")]);
    assert_eq!(codes(&loaded.faults), [Code::BadName]);
}

#[test]
fn a_priority_is_checked_against_the_maximum_of_its_namespace() {
    let description = Description {
        name: "jobs".to_owned(),
        version: "1".to_owned(),
        kinds: vec![KindDescription {
            kind: "Job".to_owned(),
            schema: json!({"type": "object", "properties": {
                "run": {"type": "object", "properties": {"priority": {"type": "integer"}}},
            }}),
            templates: vec!["/run".to_owned()],
            count: None,
        }],
        config_schema: None,
    };
    let (kinds, errors) = Kinds::new([("jobs", &description)]);
    assert!(errors.is_empty(), "{errors:?}");
    let job = |namespace: &str, priority: i32| {
        format!(
            "apiVersion: kelson/v1\nkind: Job\nmetadata: {{name: a, namespace: {namespace}}}\nspec: {{run: {{priority: {priority}}}}}\n"
        )
    };
    let texts = [
        (
            "shop.yaml",
            namespace("default", "shop", "{maxPriority: 100}"),
        ),
        ("in.yaml", namespace("shop", "in", "{maxPriority: 500}")),
        ("good.yaml", job("shop", 100)),
        ("high.yaml", job("shop/in", 101)),
        ("low.yaml", job("data", -1000)),
        ("none.yaml", job("lake", 1)),
    ];
    let commit: Vec<(&str, &[u8])> = texts
        .iter()
        .map(|(path, text)| (*path, text.as_bytes()))
        .collect();
    let load = |commit: &[(&str, &[u8])]| {
        let loaded = load_with(commit, &kinds, &mut ParseCache::default());
        check_priorities(check_namespaces(loaded), &kinds)
    };
    let loaded = load(&commit);
    assert_eq!(
        places(&loaded.faults),
        ["K0118 high.yaml:4:24", "K0118 none.yaml:4:24"]
    );
    assert_eq!(
        loaded.faults[0].message,
        "priority 101 exceeds the maximum for namespace shop/in, which is 100"
    );
    assert!(loaded.faults[0].hint.contains("raise spec.maxPriority"));
    let add = "add a manifest of `kind: Namespace` with `metadata: {name: lake}`";
    assert!(loaded.faults[1].hint.contains(add));
    // Where a file cannot be read, it may be what allows it.
    let mut broken = commit.clone();
    broken[0].1 = b"a: [";
    let faults = load(&broken).faults;
    assert!(faults.iter().all(|fault| fault.code != Code::BadValue));
}
