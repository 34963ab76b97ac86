//! What an overlay makes of its bases.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_reconciler::DesiredState;
use kelson_reconciler_core::manifest::{FieldEdits, amended_text, unified_diff};
use serde_json::{Value, json};

use crate::support::*;

/// One Service under one overlay, whose own lines begin at 6.
fn rendered(spec: &str, over: &str) -> DesiredState {
    let base = document("Service", "web", spec);
    let over = overlay("prod", &format!("bases: [base]\n{over}"));
    Repo::with(&[("base/web.yaml", &base), ("prod.yaml", &over)]).load(Some("prod"))
}

fn patched(spec: &str, patch: &str) -> DesiredState {
    rendered(
        spec,
        &format!("patches:\n- target: {{name: web}}\n  {patch}"),
    )
}

#[test]
fn variables_keep_their_type_and_leave_those_of_tasks_alone() {
    let desired = rendered(
        "instances: $(vars.n)\nrun:\n  command: /opt/web-$(vars.v)\n  \
         args: [\"$(vars.n)\", \"${HOST} $$(vars.n) $(date)\", $(vars.yaml)]",
        "vars: {n: 3, v: 1.10, yaml: 'a: [b'}\nnamespace: prod\nlabels: {v: v$(vars.v)}",
    );
    let manifest = manifest(&desired);
    let args = ["3", "${HOST} $$(vars.n) $(date)", "a: [b"];
    let run = json!({"command": "/opt/web-1.10", "args": args});
    assert_eq!(manifest["spec"], json!({"instances": 3, "run": run}));
    let metadata = json!({"name": "web", "namespace": "prod", "labels": {"v": "v1.10"}});
    assert_eq!(manifest["metadata"], metadata);
}

#[test]
fn a_variable_that_is_unknown_unused_or_in_a_key_is_an_error() {
    let (base, over) = ("base/web.yaml:5", "prod.yaml:3");
    for (spec, at) in [
        ("run: {command: $(vars.versoin)}", vec![base, over]),
        (
            "run: {command: a, env: {$(vars.version): b}}",
            vec![base, over],
        ),
        ("run: {command: a}", vec!["prod.yaml:6"]),
    ] {
        let desired = rendered(spec, "vars: {version: a}");
        assert_eq!(places(only_fault(&desired, Code::BadOverlay)), at);
        assert!(names(&desired).is_empty());
    }
}

#[test]
fn a_variable_in_the_syntax_of_flux_gets_a_hint() {
    let desired = rendered("run: {command: a, args: ['${n}']}", "vars: {n: 3}");
    let hint = &only_fault(&desired, Code::BadOverlay).hint;
    assert!(hint.contains("$(vars.NAME)"), "{hint}");
}

#[test]
fn a_merge_goes_by_name_or_path_and_removes_with_null() {
    let desired = patched(
        "instances: 2\nports: [{name: a}, {name: b}]\n\
         run: {command: web, args: [x], files: [{path: p, content: old}, {path: q, content: q}]}",
        "merge: {spec: {instances: null, \
         ports: [{name: b, port: 80}, {name: c}, {name: a, $remove: true}], \
         run: {args: [z], env: {A: a, B: null}, files: [{path: p, content: new}]}}}",
    );
    let files = json!([{"path": "p", "content": "new"}, {"path": "q", "content": "q"}]);
    let spec = json!({
        "ports": [{"name": "b", "port": 80}, {"name": "c"}],
        "run": {"command": "web", "args": ["z"], "env": {"A": "a"}, "files": files},
    });
    assert_eq!(manifest(&desired)["spec"], spec);
}

#[test]
fn a_json_patch_does_all_six_operations() {
    let desired = patched(
        "run: {command: web, args: [a, b, c]}",
        "json: [{op: test, path: /spec/run/command, value: web}, \
         {op: replace, path: /spec/run/args/0, value: z}, {op: remove, path: /spec/run/args/1}, \
         {op: copy, from: /spec/run/command, path: /spec/run/args/-}, \
         {op: move, from: /spec/run/args/1, path: /spec/run/workdir}, \
         {op: add, path: /spec/instances, value: 4}]",
    );
    let run = json!({"command": "web", "args": ["z", "web"], "workdir": "c"});
    assert_eq!(
        manifest(&desired)["spec"],
        json!({"instances": 4, "run": run})
    );
}

#[test]
fn a_failing_patch_is_reported_in_both_files_and_renders_nothing() {
    for (patch, code) in [
        (
            "json: [{op: replace, path: /spec/instances, value: 4}]",
            Code::BadOverlay,
        ),
        (
            "merge: {spec: {ports: [{name: a, $remove: true}]}}",
            Code::BadOverlay,
        ),
        ("merge: {kind: Overlay}", Code::BadOverlay),
        ("merge: {spec: {instances: many}}", Code::WrongType),
        ("merge: {spec: {instanses: 2}}", Code::UnknownField),
        (
            "merge: {spec: {run: {files: [{path: a, source: gone}]}}}",
            Code::MissingFile,
        ),
    ] {
        let desired = patched("run: {command: web}", patch);
        let fault = only_fault(&desired, code);
        assert_eq!(places(fault), ["prod.yaml:8", "base/web.yaml:1"], "{patch}");
        assert!(fault.source_line.contains(patch) && fault.replacement.is_none());
        assert!(names(&desired).is_empty(), "{patch}");
    }
}

#[test]
fn a_patch_that_matches_nothing_is_an_error() {
    for target in [
        "name: wep",
        "kind: Job",
        "namespace: shop",
        "labels: {a: b}",
    ] {
        let patches = format!("patches: [{{target: {{{target}}}, merge: {{}}}}]");
        let desired = rendered("run: {command: web}", &patches);
        assert_eq!(
            places(only_fault(&desired, Code::BadOverlay)),
            ["prod.yaml:6"]
        );
        assert!(names(&desired).is_empty());
    }
}

#[test]
fn each_field_leads_to_the_file_that_has_set_it_and_names_files_from_there() {
    let base = document(
        "Service",
        "web",
        "run: {command: web, files: [{path: a, source: ./it}]}",
    );
    let over = "bases: [../../base]\npatches:\n- target: {}\n  \
                merge: {spec: {instances: 2, run: {files: [{path: b, source: ./it}]}}}";
    let mut repo = Repo::with(&[
        ("base/web.yaml", &base),
        ("base/it", "base"),
        ("kelson/prod/overlay.yaml", &overlay("prod", over)),
        ("kelson/prod/it", "prod"),
    ]);
    for desired in [repo.load(Some("prod")), repo.commit(Some("prod"))] {
        assert_eq!(good(&desired), ["default/web"]);
        let object = desired.loaded.objects.first().unwrap();
        let at = |pointer| {
            (
                object.origin_of(pointer).file,
                object.origin_of(pointer).line,
            )
        };
        assert_eq!(object.desired.origin.file, "base/web.yaml");
        assert_eq!(at("/spec/run/command"), ("base/web.yaml".to_owned(), 5));
        assert_eq!(
            at("/spec/instances"),
            ("kelson/prod/overlay.yaml".to_owned(), 8)
        );
        let files = &object.document()["spec"]["run"]["files"];
        assert_eq!(files[0]["digest"], Digest::of(b"base").to_string());
        assert_eq!(files[1]["digest"], Digest::of(b"prod").to_string());
    }
}

#[test]
fn an_overlay_over_another_sets_its_variables_and_keeps_their_type() {
    let base = document(
        "Service",
        "web",
        "instances: $(vars.n)\nrun: {command: web}",
    );
    let over = |spec: &str| overlay("eu", &format!("bases: [../prod.yaml]\n{spec}"));
    let mut repo = Repo::with(&[
        ("kelson/base/web.yaml", &base),
        (
            "prod.yaml",
            &overlay(
                "prod",
                "bases: [kelson/base]\nvars: {n: 2}\nnamespace: prod",
            ),
        ),
        ("kelson/eu.yaml", &over("vars: {n: 5}")),
    ]);
    let desired = repo.commit(Some("eu"));
    assert_eq!(good(&desired), ["prod/web"]);
    assert_eq!(manifest(&desired)["spec"]["instances"], 5);
    assert!(good(&repo.commit(None)).is_empty());
    repo.write("kelson/eu.yaml", &over("vars: {n: five}"));
    let desired = repo.load(Some("eu"));
    let fault = only_fault(&desired, Code::BadOverlay);
    assert_eq!(places(fault), ["kelson/eu.yaml:6", "prod.yaml:6"]);
    repo.write("prod.yaml", &overlay("prod", "bases: [kelson/eu.yaml]"));
    let desired = repo.load(Some("eu"));
    assert!(
        only_fault(&desired, Code::BadOverlay)
            .message
            .contains("of itself")
    );
}

#[test]
fn a_base_that_has_not_changed_is_not_checked_again() {
    let mut repo = Repo::with(&[
        ("base/a.yaml", &service("a")),
        ("base/b.yaml", &service("b")),
        ("prod.yaml", &overlay("prod", "bases: [base]")),
    ]);
    let before = repo.commit(Some("prod")).loaded.objects;
    repo.write("base/b.yaml", &service("c"));
    let after = repo.commit(Some("prod"));
    assert_eq!(good(&after), ["default/a", "default/c"]);
    assert!(Arc::ptr_eq(
        before.first().unwrap(),
        after.loaded.objects.first().unwrap()
    ));
    repo.write("prod.yaml", &overlay("prod", "bases: [base]\nnamespace: x"));
    assert_eq!(good(&repo.commit(Some("prod"))), ["x/a", "x/c"]);
}

#[test]
fn an_image_gets_another_version_and_an_unused_one_is_an_error() {
    let with = |image: &str, images: &str| {
        let spec = format!("run: {{command: a, env: {{image: '{image}', DB: '{image}'}}}}");
        rendered(&spec, &format!("vars: {{v: 1.10}}\nimages: [{images}]"))
    };
    let tag = "{name: 'r:50/web', tag: $(vars.v)}";
    let digest = "{name: web, digest: 'sha256:$(vars.v)'}";
    for (image, images, wanted) in [
        ("r:50/web", tag, "r:50/web:1.10"),
        ("r:50/web:1@sha256:a", tag, "r:50/web:1.10"),
        ("web:1", digest, "web@sha256:1.10"),
    ] {
        let env = json!({"image": wanted, "DB": image});
        assert_eq!(manifest(&with(image, images))["spec"]["run"]["env"], env);
    }
    for image in ["webs:1", "web:50/web", "r/web"] {
        let desired = with(image, digest);
        let fault = only_fault(&desired, Code::BadOverlay);
        assert_eq!(places(fault), ["prod.yaml:7"], "{image}");
    }
}

#[test]
fn a_tag_and_a_digest_are_both_set_and_an_unusable_track_is_an_error_at_its_line() {
    let with = |entry: &str| {
        let base = document("Service", "a", "run: {command: a, env: {image: web}}");
        let over = overlay("prod", &format!("bases: [base]\nimages:\n- {entry}"));
        Repo::with(&[("base/a.yaml", &base), ("prod.yaml", &over)]).load(Some("prod"))
    };
    let digest = Digest::of(b"");
    let both = with(&format!(
        "{{name: web, tag: v1, digest: '{digest}', track: {{semver: ^1}}}}"
    ));
    let image = &manifest(&both)["spec"]["run"]["env"]["image"];
    assert_eq!(*image, format!("web:v1@{digest}"));
    for (fields, expected) in [
        ("", "neither"),
        ("track: {semver: ^1}", "needs `tag`"),
        ("tag: v1, track: {semver: '1.2'}", "ambiguous"),
        ("tag: v1, track: {pattern: 'main-*'}", "not a wildcard"),
        ("tag: $(vars.v), track: {semver: ^1}", "variables"),
        ("tag: v1, digest: abc, track: {semver: ^1}", "not a digest"),
    ] {
        let desired = with(&format!("{{name: web, {fields}}}"));
        let fault = only_fault(&desired, Code::BadOverlay);
        assert!(fault.message.contains(expected), "{fault:?}");
        assert_eq!(places(fault), ["prod.yaml:7"]);
    }
}

#[test]
fn a_base_that_has_not_changed_still_has_its_image() {
    let base = document("Service", "a", "run: {command: a, env: {image: web}}");
    let over = overlay("prod", "bases: [base]\nimages: [{name: web, tag: new}]");
    let mut repo = Repo::with(&[("base/a.yaml", &base), ("prod.yaml", &over)]);
    for name in ["b", "c", "d"] {
        repo.write("base/b.yaml", &service(name));
        assert_eq!(good(&repo.commit(Some("prod"))).len(), 2);
    }
}

#[test]
fn a_manual_change_becomes_the_last_patch_however_the_overlay_is_written() {
    let spec = "ports: [{name: a}, {name: b}]\nrun: {command: web, args: [x, z], env: {A: a}}";
    let base = document("Service", "web", spec);
    let other = service("web, namespace: other");
    let patch = "{target: {}, merge: {spec: {instances: 2}}}";
    let block = "- target: {}\n  merge:\n    spec: {instances: 2}";
    let head = "apiVersion: kelson/v1\nkind: Overlay\nmetadata: {name: prod}\nspec:";
    for over in [
        format!("{head} {{bases: [base]}}\n"),
        format!("{head}\n  bases: [base/web.yaml]\n  namespace: prod"),
        overlay("prod", "bases: [base]\npatches: []"),
        overlay("prod", &format!("bases: [base]\npatches: [{patch}]")),
        overlay(
            "prod",
            &format!("patches:\n{block}\n\n# all\nbases: [base]"),
        ),
        overlay(
            "prod",
            &format!("bases: [base]\npatches:\n  - {patch} # two"),
        ),
    ] {
        let mut repo = Repo::with(&[
            ("base/web.yaml", &base),
            ("base/other.yaml", &other),
            ("prod.yaml", &over),
        ]);
        let specs = |desired: &DesiredState| -> Vec<Value> {
            good(desired);
            let objects = desired.loaded.objects.iter();
            objects.map(|it| it.desired.spec.value()).collect()
        };
        let before = repo.load(Some("prod"));
        let mut wanted = specs(&before);
        let live = &mut wanted[0];
        live["instances"] = json!(5);
        live["ports"].as_array_mut().unwrap().remove(0);
        live["run"]["args"][1] = json!("a: b");
        live["run"]["env"] = json!({"B": "1"});
        let fields =
            "/spec/instances /spec/ports/0 /spec/run/args/1 /spec/run/env/A /spec/run/env/B";
        let fields: Vec<&str> = fields.split(' ').collect();
        let object = before.loaded.objects.first().unwrap();
        let text = amended_text(object, &over, live.clone(), &fields).unwrap();
        let diff = unified_diff(object.overlay().unwrap(), &over, &text);
        assert!(diff.contains("/spec/run/args/1"), "{diff}");
        assert_eq!(amended_text(object, &over, live.clone(), &["/spec"]), None);
        let mut naming = live.clone();
        naming["run"]["env"]["B"] = json!("$(vars.b)");
        assert_eq!(amended_text(object, &over, naming, &fields), None);
        repo.write("diff", &diff);
        repo.git(&["apply", "diff"]);
        assert_eq!(specs(&repo.load(Some("prod"))), wanted, "{diff}");

        repo.git(&["apply", "--reverse", "diff"]);
        let mut edits = FieldEdits::new(over.clone());
        let memory = [("/spec/resources/memory".to_owned(), "48Mi".to_owned())];
        let mut wanted = specs(&before);
        for (object, spec) in before.loaded.objects.iter().zip(&mut wanted) {
            assert!(edits.set(object, &memory), "{over}");
            spec["resources"]["memory"] = json!("48Mi");
        }
        let diff = unified_diff(object.overlay().unwrap(), &over, edits.text());
        repo.write("diff", &diff);
        repo.git(&["apply", "diff"]);
        assert_eq!(specs(&repo.load(Some("prod"))), wanted, "{diff}");
    }
}
