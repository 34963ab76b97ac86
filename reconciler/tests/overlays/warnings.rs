//! Input that has no effect, or a surprising one, is reported.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::view::FrameworkRow;
use kelson_reconciler::{Components, check_tree, extension_warnings};
use serde_json::json;

use crate::support::*;

/// Asserts that the files are valid, with one warning for each of these fragments.
#[track_caller]
fn assert_warns(files: &[(&str, &str)], fragments: &[&str]) {
    let (repo, components) = (
        Repo::with(files),
        Arc::new(NoComponents) as Arc<dyn Components>,
    );
    let mut rows = frameworks();
    let description = json!({"name": "batch", "version": "1", "kinds": [{"kind": "Job",
        "schema": {"type": "object", "properties": {"after": {"type": "array"}}}, "templates": []},
        {"kind": "CronJob", "schema": {"type": "object"}, "templates": []}]});
    rows.push(FrameworkRow {
        built_in: true,
        description: Some(serde_json::from_value(description).unwrap()),
        ..FrameworkRow::new(&key("Framework", "default", "batch"))
    });
    let (found, _) = check_tree(&repo.tree(), rows, &components).unwrap();
    assert_eq!(found.errors, []);
    assert_eq!(found.warnings.len(), fragments.len(), "{found:#?}");
    for (it, fragment) in found.warnings.iter().zip(fragments) {
        let text = format!("{} {} {}", it.file, it.message, it.hint);
        assert!(text.contains(fragment), "{text}");
    }
}

fn patching(merge: &str) -> String {
    overlay(
        "o",
        &format!("bases: [web.yaml]\npatches:\n- target: {{}}\n  merge:\n    {merge}"),
    )
}

#[test]
fn remove_outside_a_list_is_rejected() {
    for merge in ["$remove: true", "spec: {run: {$remove: true}}"] {
        let mut repo = Repo::with(&[("web.yaml", &service("web")), ("o.yaml", &patching(merge))]);
        assert!(
            only_fault(&repo.load(Some("o")), Code::BadOverlay)
                .hint
                .contains("null")
        );
    }
}

#[test]
fn a_patch_key_without_a_value_is_reported_and_an_explicit_null_is_not() {
    for (value, warnings) in [("", &["`instances` has no value"][..]), ("null", &[])] {
        let overlay = patching(&format!("spec:\n      instances: {value}"));
        let web = document("Service", "web", "instances: 2\nrun: {command: web}");
        assert_warns(&[("web.yaml", &web), ("o.yaml", &overlay)], warnings);
    }
}

#[test]
fn an_overlay_inside_a_base_directory_is_reported() {
    let (web, prod) = (service("web"), overlay("prod", "bases: [.]"));
    for (base, warnings) in [
        ("prod", &["prod/o.yaml is skipped"][..]),
        ("prod/o.yaml", &[]),
    ] {
        let eu = overlay("eu", &format!("bases: [{base}]"));
        assert_warns(
            &[
                ("prod/web.yaml", &web),
                ("prod/o.yaml", &prod),
                ("eu.yaml", &eu),
            ],
            warnings,
        );
    }
}

#[test]
fn variables_that_nothing_expands_are_reported() {
    for (run, warnings) in [
        ("env: {A: '${HOST}:1'}", &["env.A is taken literally"][..]),
        ("env: {A: a, B: $(A), C: $PATH}", &["$(A)", "$PATH"]),
        ("env: {A: $(vars.a)}", &["only overlays"]),
        (
            "env: {A: $(PORT), B: $(DB_HOST), C: $(date)}",
            &["$(PORT)", "$(DB_HOST)"],
        ),
        ("files: [{path: a, content: $(PORT)}]", &["${NAME}"]),
        ("workdir: '${HOME}'", &["workdir"]),
        (
            "files: [{path: a, content: '${PORT}'}]",
            &["template: true"],
        ),
        (
            "files: [{path: a, content: '${PORT}', template: true}]",
            &[],
        ),
        ("files: [{path: a.sh, content: '${PORT}'}]", &[]),
        ("args: ['${HOST}', $$(vars.a)], env: {A: $2b$abc$}", &[]),
    ] {
        let web = document("Service", "web", &format!("run: {{command: a, {run}}}"));
        assert_warns(&[("web.yaml", &web)], warnings);
    }
    let overlay = patching("metadata: {labels: {a: $(var.a)}}");
    assert_warns(
        &[("web.yaml", &service("web")), ("o.yaml", &overlay)],
        &["is written $(vars."],
    );
}

#[test]
fn a_dependency_is_reported_only_if_it_resembles_a_declared_object() {
    for (name, warnings) in [
        ("databse", &["database?"][..]),
        ("database", &[]),
        ("queue", &[]),
    ] {
        let web = service(&format!(
            "web, lifecycle: {{dependsOn: [{{kind: Service, name: {name}}}]}}"
        ));
        assert_warns(
            &[("web.yaml", &web), ("db.yaml", &service("database"))],
            warnings,
        );
    }
}

#[test]
fn manifests_with_other_extensions_are_reported_unless_ignored() {
    let web = service("web");
    let files = [
        ("A.YAML", web.as_str()),
        ("b.json", r#"{"apiVersion": "kelson/v1", "spec": {}}"#),
        ("c.yaml.txt", &web),
        ("d.yaml.disabled", &web),
        ("old/e.YML", &web),
        (".kelsonignore", "old/\n"),
        ("package.json", "{}"),
    ];
    assert_warns(&files, &["A.YAML", "b.json", "c.yaml.txt"]);
    assert_eq!(
        extension_warnings(&Repo::with(&files).tree())
            .unwrap()
            .len(),
        3
    );
}

#[test]
fn a_configuration_file_gets_one_error_whose_hint_works() {
    let web = document(
        "Service",
        "web",
        "run: {command: a, files: [{path: a, source: a.yaml}]}",
    );
    let mut repo = Repo::with(&[("web.yaml", &web), ("a.yaml", "port: 80\nlog: info\n")]);
    assert!(
        only_fault(&repo.load(None), Code::MissingField)
            .hint
            .contains(".kelsonignore")
    );
    repo.write(".kelsonignore", "a.yaml\n");
    assert_eq!(good(&repo.load(None)), ["default/web"]);
}

#[test]
fn a_removal_is_reported_only_if_it_affects_no_target() {
    let debug = document("Service", "debug", "run: {command: a, env: {DEBUG: x}}");
    let both = format!("{}\n---\n{debug}", service("web"));
    for (merge, warnings) in [
        ("spec: {run: {env: {DEBUG: null}}}", &[][..]),
        (
            "spec: {run: {env: {DEBGU: null}}}",
            &["no target has `DEBGU`"],
        ),
        (
            "spec: {ports: [{name: a, prot: null}]}",
            &["no target has `prot`"],
        ),
        ("$remove: false", &["no effect"]),
        ("metadata: {labels: {$remove: true}}", &["no effect"]),
    ] {
        assert_warns(
            &[("web.yaml", &both), ("o.yaml", &patching(merge))],
            warnings,
        );
    }
}

#[test]
fn a_typo_in_the_dependencies_of_a_job_is_reported() {
    let extract = document("Job", "extract", "after: []");
    for (parent, warnings) in [
        ("Job/extarct", &["extract?"][..]),
        ("CronJob/extract", &["extract?"]),
        ("Job/extract", &[]),
    ] {
        let load = document("Job", "load", &format!("after: [{{workload: {parent}}}]"));
        assert_warns(&[("a.yaml", &extract), ("b.yaml", &load)], warnings);
    }
}

#[test]
fn an_empty_manifest_is_reported_once() {
    let (web, overlay) = (service("web"), overlay("o", "bases: [base]"));
    let files = [
        ("a.yaml", ""),
        ("base/b.yaml", "---\n# kind: Service\n"),
        ("base/web.yaml", &web),
        ("o.yaml", &overlay),
        ("ignored.yaml", ""),
        (".kelsonignore", "ignored.yaml"),
    ];
    assert_warns(&files, &["a.yaml this manifest is empty", "base/b.yaml"]);
}
