#![expect(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::framework::KindDescription;

fn service() -> KindDescription {
    let template = json!({"$ref": "urn:kelson:template"});
    KindDescription {
        kind: "Service".to_owned(),
        schema: json!({
            "allOf": [template], "properties": {"sidecars": {"items": template}},
            "x-kelson-autoscale": true, "x-kelson-release": ["/flags"],
            "x-kelson-counts": ["/groups/*/count"],
        }),
        templates: vec![String::new(), "/sidecars/*".to_owned()],
        count: Some("/instances".to_owned()),
    }
}

fn secret(value: &str) -> Value {
    json!({"secretRef": "db", "digest": Digest::of(value.as_bytes())})
}

fn spec(command: &str, fields: &Value) -> Spec {
    let mut spec = json!({"run": {"command": command, "env": {"DB": secret("a")}}, "instances": 2});
    for (pointer, value) in fields.as_object().unwrap() {
        let names = pointer.split('/');
        *names.fold(&mut spec, |it, name| &mut it[name]) = value.clone();
    }
    spec.into()
}

#[test]
fn only_what_tasks_run_makes_a_release() {
    let kind = service();
    let reader = TemplateReader::newest(Some(&kind));
    for (fields, is_release) in [
        (json!({"instances": 9}), false),
        (json!({"run/env/DB": secret("b")}), false),
        (json!({"update/maxSurge": 3, "priority": 7}), false),
        (json!({"network/aliases": ["www"]}), false),
        (json!({"stop/grace": "10s"}), false),
        (json!({"run/env/DB/secretRef": "other"}), true),
        (json!({"run/args": ["-v"]}), true),
        (json!({"resources/memory": "1Gi"}), true),
        (json!({"network/resolvableHostname": true}), true),
        (json!({"sidecars": [{"run": {"command": "log"}}]}), true),
        (json!({"flags": "-O3"}), true),
    ] {
        let (before, after) = (spec("a", &json!({})), spec("a", &fields));
        assert_eq!(
            !reader.is_same_release(&before, &after),
            is_release,
            "{fields}"
        );
    }
}

#[test]
fn a_restore_undoes_what_came_with_the_release_and_keeps_the_rest() {
    let kind = service();
    let reader = TemplateReader::newest(Some(&kind));
    let volume = |size: &str| json!([{"name": "data", "path": "data", "size": size}]);
    let sidecar = |name: &str, it: &str| json!([{"name": name, "run": {"command": it}}]);
    // The fields of the target, the base, the current specification and the result.
    for [target, base, current, expected] in [
        [
            json!({}),
            json!({"instances": 5, "run/env/DB": secret("b"), "update/maxSurge": 9}),
            json!({"instances": 5, "run/env/DB": secret("b"), "update/maxSurge": 9}),
            json!({"instances": 5, "run/env/DB": secret("b")}),
        ],
        [
            json!({"network/aliases": ["old"], "run/args": ["-v"]}),
            json!({"network/resolvableHostname": true}),
            json!({"network/resolvableHostname": true, "network/headless": true, "run/args": []}),
            json!({"network": {"aliases": ["old"], "headless": true}, "run/args": ["-v"]}),
        ],
        [
            json!({}),
            json!({"network/aliases": ["new"]}),
            json!({"network/aliases": ["new"], "network/headless": true}),
            json!({"network/headless": true}),
        ],
        [
            json!({"volumes": volume("1Gi"), "groups": [{"name": "a", "count": 1}]}),
            json!({"volumes": volume("2Gi"), "groups": [{"name": "a", "count": 3, "new": 1}]}),
            json!({"volumes": volume("2Gi"), "groups": [{"name": "a", "count": 3, "new": 1}]}),
            json!({"volumes": volume("2Gi"), "groups": [{"name": "a", "count": 3}]}),
        ],
        [
            json!({"sidecars": []}),
            json!({"sidecars": sidecar("log", "bad")}),
            json!({"sidecars": sidecar("renamed", "bad")}),
            json!({"sidecars": []}),
        ],
        [
            json!({}),
            json!({"instances": 1, "autoscale/max": 9}),
            json!({"instances": 1, "autoscale/max": 9}),
            json!({"autoscale/max": 9}),
        ],
    ] {
        let target = spec("good", &target);
        let restored = reader.restore(&target, &spec("bad", &base), &spec("bad", &current));
        assert_eq!(restored, spec("good", &expected));
        assert!(reader.is_same_release(&restored, &target), "{restored}");
    }
}

#[test]
fn counts_are_recognized_by_their_pointers() {
    let kind = service();
    let reader = TemplateReader::newest(Some(&kind));
    for pointer in ["/instances", "/autoscale/max", "/groups/2/count"] {
        assert!(reader.is_count(pointer), "{pointer}");
    }
    assert!(!reader.is_count("/groups") && !reader.is_count("/run/image"));
}
