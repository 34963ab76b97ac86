//! Overlays with `deploy: true`, whose objects count as plain manifests.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_reconciler::source::{GitSource, ManifestSource};
use kelson_reconciler::{Components, check_tree, compile_kinds};
use kelson_reconciler_core::manifest::amended_text;
use serde_json::json;

use crate::support::*;

fn instance(name: &str, more: &str) -> String {
    let spec = format!("deploy: true\nbases: [cache/dev.yaml]\nvars: {{name: {name}{more}}}");
    overlay(name, &spec)
}

/// A plain manifest, and two instances of one vendored base.
fn repository() -> Repo {
    let base = document(
        "Service",
        "$(vars.name)",
        "run: {command: cache}\ninstances: $(vars.count)",
    );
    Repo::with(&[
        ("web.yaml", &service("web")),
        ("apps/a.yaml", &instance("a", "")),
        ("apps/b.yaml", &instance("b", ", count: 3")),
        ("apps/cache/.kelsonignore", "/*\n"),
        ("apps/cache/base/cache.yaml", &base),
        (
            "apps/cache/dev.yaml",
            &overlay("dev", "bases: [base]\nvars: {name: cache, count: 1}"),
        ),
    ])
}

const ALL: [&str; 3] = ["default/a", "default/b", "default/web"];

#[test]
fn its_objects_are_plain_ones_until_it_is_removed_or_turned_off() {
    let mut repo = repository();
    assert_eq!(good(&repo.load(None)), ALL);
    assert_eq!(good(&repo.commit(None)), ALL);
    let sandbox: Arc<dyn Components> = Arc::new(NoComponents);
    let (checked, _) = check_tree(&repo.tree(), frameworks(), &sandbox).unwrap();
    assert_eq!((checked.errors, checked.warnings), (vec![], vec![]));
    assert_eq!(checked.objects, 3);
    repo.write("apps/a.yaml", &instance("a", "").replace("true", "false"));
    assert_eq!(good(&repo.commit(None)), ["default/b", "default/web"]);
    std::fs::remove_file(repo.path().join("apps/b.yaml")).unwrap();
    assert_eq!(good(&repo.commit(None)), ["default/web"]);
}

#[test]
fn an_error_blocks_only_its_own_objects_and_is_always_reported() {
    for (right, wrong) in [
        ("{name: a}\nspec", "{name: a\nspec"),
        ("dev.yaml", "dve.yaml"),
        ("bases", "base"),
        ("true", "'true'"),
        ("true", "yes"),
        ("vars: {", "vars: {count: many, "),
        ("vars: {", "vars: {count: -1, "),
        ("vars: {", "vars: {unused: 1, "),
        (
            "vars: {",
            "patches: [{target: {name: b}, merge: {}}]\n  vars: {",
        ),
        ("[cache/dev.yaml]", "[cache/base]"),
        ("[cache/dev.yaml]", "[cache/dev.yaml, a.yaml]"),
    ] {
        let mut repo = repository();
        repo.commit(None);
        repo.write("apps/a.yaml", &instance("a", "").replace(right, wrong));
        let desired = repo.commit(None);
        assert_eq!(names(&desired), ["default/b", "default/web"], "{wrong}");
        let files = Vec::from_iter(&desired.loaded.invalid_files);
        assert_eq!(files, ["apps/a.yaml"], "{wrong}");
    }
}

#[test]
fn an_error_in_a_rendered_base_names_the_overlay_and_the_base() {
    let mut repo = repository();
    let without_count = instance("a", "").replace("dev.yaml", "base");
    repo.write("apps/a.yaml", &without_count);
    let desired = repo.load(None);
    assert_eq!(
        places(only_fault(&desired, Code::BadOverlay)),
        ["apps/a.yaml:3", "apps/cache/base/cache.yaml:6"]
    );
}

#[test]
fn a_misspelt_base_is_not_deployed_by_itself() {
    for (base, written) in [("apps/db/db.yaml", "bd"), ("db/db.yaml", "../bd")] {
        let mut repo = repository();
        repo.write(base, &service("db"));
        let spec = format!("deploy: true\nbases: [{written}]\nnamespace: data");
        repo.write("apps/db.yaml", &overlay("db", &spec));
        let desired = repo.load(None);
        let hint = &only_fault(&desired, Code::BadOverlay).hint;
        assert!(hint.contains("are blocked"), "{hint}");
        let unaffected = if written == "bd" { &ALL[..] } else { &ALL[..2] };
        assert_eq!(names(&desired), unaffected);
    }
}

#[test]
fn a_duplicate_of_a_plain_object_is_reported_in_both_files() {
    let mut repo = repository();
    repo.commit(None);
    repo.write("apps/a.yaml", &instance("web", ""));
    let desired = repo.commit(None);
    let faults = desired.loaded.faults.iter();
    assert!(faults.clone().all(|it| it.code == Code::DuplicateObject));
    let files = Vec::from_iter(faults.map(|it| &*it.file));
    assert_eq!(files, ["apps/a.yaml", "web.yaml"]);
    assert_eq!(names(&desired), ["default/b"]);
}

#[test]
fn an_environment_takes_it_over_by_directory_or_by_file() {
    let mut repo = repository();
    // Its base is in the same directory, and is not ignored.
    repo.write("apps/db/db.yaml", &service("db"));
    let db = overlay("db", "deploy: true\nbases: [db]\nlabels: {a: b}");
    repo.write("apps/db.yaml", &db);
    let spec = "bases: [apps]\nnamespace: $(vars.name)\nvars: {name: prod}";
    repo.write("prod.yaml", &overlay("prod", spec));
    assert_eq!(good(&repo.commit(None)), ["default/web"]);
    assert_eq!(
        good(&repo.commit(Some("prod"))),
        ["prod/a", "prod/b", "prod/db"]
    );

    repo.write("apps/a.yaml", &instance("a", ", count: -1"));
    let desired = repo.commit(Some("prod"));
    assert_eq!(names(&desired), ["prod/b", "prod/db"]);
    repo.write("apps/a.yaml", &instance("a", ", unused: 1"));
    let desired = repo.commit(Some("prod"));
    assert_eq!(only_fault(&desired, Code::BadOverlay).file, "apps/a.yaml");
    assert_eq!(names(&desired), ["prod/b", "prod/db"]);

    repo.write("apps/a.yaml", &instance("a", ""));
    let spec = "bases: [apps/a.yaml]\nvars: {count: 5}";
    repo.write("prod.yaml", &overlay("prod", spec));
    assert_eq!(manifest(&repo.commit(Some("prod")))["spec"]["instances"], 5);
    let plain = good(&repo.commit(None));
    assert_eq!(plain, ["default/b", "default/db", "default/web"]);
}

#[test]
fn two_may_name_their_own_directory_and_a_cycle_is_an_error() {
    let of = |name: &str, base: &str| {
        overlay(
            name,
            &format!("deploy: true\nbases: [{base}]\nnamespace: {name}"),
        )
    };
    let mut repo = Repo::with(&[
        ("web.yaml", &service("web")),
        ("a.yaml", &of("a", ".")),
        ("b.yaml", &of("b", ".")),
    ]);
    assert_eq!(good(&repo.commit(None)), ["a/web", "b/web"]);
    repo.write("a.yaml", &of("a", "web.yaml, b.yaml"));
    repo.write("b.yaml", &of("b", "a.yaml"));
    let faults = repo.commit(None).loaded.faults;
    assert!(
        faults
            .iter()
            .any(|it| it.message.contains("base of itself")),
        "{faults:#?}"
    );
}

#[test]
fn a_vendored_base_finds_its_files_its_component_and_the_secrets_above_it() {
    let mut repo = repository();
    let run = "run:\n  command: cache\n  env: {SECRET: {secretRef: $(vars.name)-key}}\n  \
        files: [{path: lock, source: ./locks/$(vars.count).lock}, {path: etc, source: etc}]";
    repo.write(
        "apps/cache/base/cache.yaml",
        &document("Service", "$(vars.name)", run),
    );
    repo.write(
        "apps/cache/base/framework.yaml",
        &document("Framework", "$(vars.name)", "component: {path: cache.wasm}"),
    );
    for file in ["locks/1.lock", "locks/3.lock", "etc/a.conf", "cache.wasm"] {
        repo.write(&format!("apps/cache/base/{file}"), file);
    }
    let secret = "kelson-secret/v1: the members hold the value\n";
    repo.write("secrets/default/a-key.members", secret);
    repo.write("secrets/default/b-key.members", secret);
    let kinds = compile_kinds(&frameworks()).0;
    repo.commit(None);
    let git = Arc::new(GitSource::open(repo.path(), None, None).unwrap());
    let sources: [&dyn ManifestSource; 2] = [&repo.tree(), &git.at(git.resolve("main").unwrap())];
    for source in sources {
        let desired = repo.loader.load(source, &kinds).unwrap();
        assert_eq!(good(&desired).len(), 5);
        let spec = |kind| {
            let object = desired.loaded.object(&key(kind, "default", "b"));
            object.unwrap().desired.spec.value()
        };
        let digest = |text: &str| json!(kelson_model::id::Digest::of(text.as_bytes()));
        let run = &spec("Service")["run"];
        assert_eq!(run["files"][0]["digest"], digest("locks/3.lock"));
        assert_eq!(run["files"][1]["digest"], digest("etc/a.conf"));
        assert_eq!(run["env"]["SECRET"]["digest"], digest(secret));
        assert_eq!(spec("Framework")["digest"], digest("cache.wasm"));
    }
}

#[test]
fn a_manual_change_is_adopted_into_the_overlay_and_not_into_its_base() {
    let desired = repository().load(None);
    let object = desired.loaded.objects.first().unwrap();
    let mut live = object.desired.spec.value();
    live["instances"] = 7.into();
    let text = amended_text(object, &instance("a", ""), live, &["/spec/instances"]).unwrap();
    assert!(object.overlay().unwrap().ends_with("apps/a.yaml"));
    assert!(text.contains("instances: 7"), "{text}");
}

#[test]
fn overlays_nest_eight_deep() {
    let mut repo = Repo::with(&[("0.yaml", &service("web"))]);
    for depth in 1..=9 {
        let spec = format!("deploy: true\nbases: [{}.yaml]", depth - 1);
        repo.write(
            &format!("{depth}.yaml"),
            &overlay(&format!("o{depth}"), &spec),
        );
        let desired = repo.load(None);
        match depth {
            9 => assert!(
                only_fault(&desired, Code::BadOverlay)
                    .message
                    .contains("8 deep")
            ),
            _ => assert_eq!(good(&desired), ["default/web"]),
        }
    }
}

#[test]
fn a_percentage_follows_the_outermost_value_of_its_variable() {
    let base = document("Service", "cache", "run: {command: $(vars.half)}");
    let inner = "bases: [base]\nvars: {half: 50% of $(vars.size), size: 1Gi}";
    let load = |vars: &str| {
        let outer = format!("deploy: true\nbases: [cache/dev.yaml]\nvars: {{{vars}}}");
        let mut repo = Repo::with(&[
            ("a.yaml", &overlay("a", &outer)),
            ("cache/.kelsonignore", "/*\n"),
            ("cache/base/cache.yaml", &base),
            ("cache/dev.yaml", &overlay("dev", inner)),
        ]);
        repo.load(None)
    };
    for (vars, wanted) in [("", "512Mi"), ("size: 6GiB", "3Gi"), ("half: 1Mi", "1Mi")] {
        assert_eq!(manifest(&load(vars))["spec"]["run"]["command"], wanted);
    }
    for (vars, wanted) in [
        ("size: large", "vars.size is not a size"),
        ("half: 5% of $(vars.other)", "there is no variable other"),
        ("half: $(vars.size)", "vars.half refers to another variable"),
    ] {
        assert_eq!(only_fault(&load(vars), Code::BadOverlay).message, wanted);
    }
}
