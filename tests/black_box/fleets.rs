//! Fleets of files and of branches, with the real program.

use std::collections::BTreeMap;

use kelson_model::code::Code;
use kelson_testkit::{Cli, Dev, Look, TestRepo};
use serde_json::Value;

use crate::cluster::{Cluster, DEADLINE, text};

/// A Service that exits if its version is `bad`.
pub(crate) const BASE: &str = r#"apiVersion: kelson/v1
kind: Service
metadata: {name: web}
spec:
  run: {command: sh, args: [-c, 'test $(vars.version) != bad && exec sleep 9999']}
  resources: {cpus: 0.01, memory: 16Mi}
  update: {minHealthyTime: 300ms, progressDeadline: 10s}
"#;
pub(crate) const VOLUME: &str = "  volumes: [{name: data, size: 1Mi, path: data}]\n";

pub(crate) fn manifest(kind: &str, name: &str, spec: &str) -> String {
    format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

pub(crate) fn write_app(repo: &TestRepo, base: &str, version: &str) {
    repo.write("kelson/base/web.yaml", base).unwrap();
    let spec = format!("bases: [base], vars: {{version: {version}}}");
    repo.write("kelson/app.yaml", manifest("Overlay", "app", &spec))
        .unwrap();
}

/// The sources whose names begin with `Environment/PREFIX-`, by the rest of their names.
pub(crate) fn instances(dev: &Dev, prefix: &str) -> BTreeMap<String, Value> {
    let status = dev.cli().status().unwrap();
    let prefix = format!("Environment/{prefix}-");
    let sources = status["sources"].as_array().into_iter().flatten();
    let named = sources.filter_map(|it| Some((text(it, "/name").strip_prefix(&prefix)?, it)));
    named
        .map(|(name, it)| (name.to_owned(), it.clone()))
        .collect()
}

pub(crate) fn applied(dev: &Dev) -> Vec<String> {
    let all = instances(dev, "shops").into_values();
    all.map(|it| text(&it, "/applied").to_owned()).collect()
}

pub(crate) fn wait(dev: &Dev, environment: &str) {
    let arguments = ["wait", "--env", environment, "--timeout", "2m"];
    dev.cli().ok(&arguments).unwrap();
}

/// Waits until a command's output passes a check.
pub(crate) fn until(dev: &Dev, arguments: &[&str], is_done: impl Fn(&str) -> bool) {
    let look = |cli: &Cli| {
        let output = cli.ok(arguments)?;
        Ok(match is_done(&output) {
            true => Look::Found(()),
            false => Look::NotYet(output),
        })
    };
    dev.wait_for(&arguments.join(" "), DEADLINE, look).unwrap();
}

pub(crate) fn confirm(dev: &Dev, revision: &str, source: &str) {
    until(dev, &["status"], |it| it.contains("kelson confirm"));
    dev.cli()
        .ok(&["confirm", revision, "--source", source])
        .unwrap();
}

#[test]
fn a_wait_right_after_suspending_the_failed_instance_follows_the_rest_of_the_release() {
    let Cluster { repo, dev } = Cluster::empty();
    write_app(&repo, BASE, "one");
    let fleet = "overlay: app, each: {files: \"shops/*.yaml\"}, steps: [{atOnce: 1}]";
    let fleet = manifest("Environment", "shops", fleet);
    repo.write("kelson/shops.yaml", fleet).unwrap();
    for name in ["a", "b"] {
        repo.write(&format!("shops/{name}.yaml"), "").unwrap();
    }
    dev.settle(&repo.commit("two shops").unwrap()).unwrap();
    wait(&dev, "shops");

    write_app(&repo, BASE, "two");
    repo.write("shops/a.yaml", "vars: {version: bad}").unwrap();
    let release = repo.commit("a release").unwrap();
    until(&dev, &["why", "Environment/shops"], |it| {
        it.contains("shops-a has failed")
    });
    let suspend = ["suspend", "--env", "shops-a", "--reason", "test"];
    dev.cli().ok(&suspend).unwrap();
    wait(&dev, "shops");
    assert_eq!(applied(&dev), [&*release; 2]);
}

#[test]
fn a_release_stops_at_a_failed_canary_and_a_fix_reaches_every_instance() {
    let Cluster { repo, dev } = Cluster::empty();
    write_app(&repo, BASE, "one");
    let steps = "steps: [{labels: {ring: canary}, soak: 1s}, {atOnce: 1}]";
    let fleet = format!("overlay: app, each: {{files: \"shops/*.yaml\"}}, {steps}");
    repo.write(
        "kelson/shops.yaml",
        manifest("Environment", "shops", &fleet),
    )
    .unwrap();
    for (name, content) in [("a", "labels: {ring: canary}"), ("b", ""), ("c", "")] {
        repo.write(&format!("shops/{name}.yaml"), content).unwrap();
    }
    let first = repo.commit("three shops").unwrap();
    dev.settle(&first).unwrap();
    wait(&dev, "shops");

    write_app(&repo, BASE, "bad");
    let bad = repo.commit("a bad release").unwrap();
    let failed = dev.cli().run(&["wait", "--env", "shops"]).unwrap();
    assert!(
        failed.code == Some(1) && failed.stderr.contains("shops/a/web"),
        "{failed}"
    );
    until(&dev, &["why", "Environment/shops"], |it| {
        it.contains("shops-a has failed")
    });
    let arguments = ["wait", "--env", "shops-b", "--timeout", "30s"];
    crate::images::fails(&dev, &arguments, 1, "`maxFailed` is 0");
    assert_eq!(applied(&dev), [&*bad, &*first, &*first]);

    write_app(&repo, BASE, "two");
    let fix = repo.commit("the fix").unwrap();
    wait(&dev, "shops");
    assert_eq!(applied(&dev), [&*fix; 3]);

    let own = repo
        .commit_file("shops/c.yaml", "vars: {version: three}", "c")
        .unwrap();
    for name in ["shops-b", "shops-c"] {
        wait(&dev, name);
    }
    assert_eq!(applied(&dev), [&*fix, &*fix, &*own]);
    dev.cli()
        .ok(&[
            "rollback", "--source", "shops-c", "--reason", "test", "--yes",
        ])
        .unwrap();
    wait(&dev, "shops-c");
    assert_eq!(applied(&dev), [&*fix; 3]);
}

/// A healthy fleet `shops` with the instance `shops-a`.
fn one_shop() -> Cluster {
    let cluster = Cluster::empty();
    let Cluster { repo, dev } = &cluster;
    write_app(repo, BASE, "one");
    let fleet = "overlay: app, each: {files: \"shops/*.yaml\"}";
    let fleet = manifest("Environment", "shops", fleet);
    repo.write("kelson/shops.yaml", fleet).unwrap();
    repo.write("shops/a.yaml", "").unwrap();
    dev.settle(&repo.commit("a shop").unwrap()).unwrap();
    wait(dev, "shops");
    cluster
}

#[test]
fn logs_and_status_point_to_the_namespace_of_an_instance() {
    let cluster = one_shop();
    for (command, code) in [
        ("logs shops-a", 5),
        ("logs shops", 5),
        ("status -n shops", 0),
    ] {
        let arguments = Vec::from_iter(command.split(' '));
        crate::images::fails(&cluster.dev, &arguments, code, "`kelson status -n shops/a`");
    }
}

#[test]
fn a_fetch_without_a_name_selects_the_only_source_with_a_repository() {
    let cluster = one_shop();
    crate::images::fails(&cluster.dev, &["source", "fetch"], 0, "dev has no remote");
}

#[test]
fn an_instance_with_data_is_deleted_only_after_confirmation() {
    let Cluster { repo, dev } = Cluster::empty();
    write_app(&repo, &[BASE, VOLUME].concat(), "one");
    let fleet = manifest(
        "Environment",
        "shops",
        "overlay: app, each: {files: \"shops/*.yaml\"}",
    );
    repo.write("kelson/shops.yaml", fleet).unwrap();
    repo.write("shops/a.yaml", "").unwrap();
    dev.settle(&repo.commit("a shop").unwrap()).unwrap();
    wait(&dev, "shops");
    repo.remove("shops/a.yaml").unwrap();
    let plan = dev.cli().ok(&["plan"]).unwrap();
    assert!(plan.contains("shops-a"), "{plan}");
    let empty = repo.commit("no shop").unwrap();
    until(&dev, &["status"], |it| {
        it.contains("shops-a has lost its file")
    });
    assert_eq!(
        dev.cli()
            .ok(&["tasks", "-A"])
            .unwrap()
            .matches("running")
            .count(),
        1
    );
    confirm(&dev, &empty, "shops");
    until(&dev, &["status", "-A"], |it| !it.contains("shops/a"));
    assert!(
        dev.cli()
            .ok(&["volumes", "-A"])
            .unwrap()
            .contains("shops/a")
    );
}

#[test]
fn renaming_a_fleet_is_held_and_then_removes_its_instances() {
    let Cluster { repo, dev } = Cluster::empty();
    write_app(&repo, &[BASE, VOLUME].concat(), "one");
    let spec = "overlay: app, each: {files: \"shops/*.yaml\"}";
    let fleet = |name: &str| manifest("Environment", name, spec);
    repo.write("kelson/fleet.yaml", fleet("shops")).unwrap();
    repo.write("shops/a.yaml", "").unwrap();
    dev.settle(&repo.commit("a shop").unwrap()).unwrap();
    wait(&dev, "shops");

    let renamed = repo
        .commit_file("kelson/fleet.yaml", fleet("stores"), "another name")
        .unwrap();
    until(&dev, &["status"], |it| {
        it.contains("with its instance shops-a")
    });
    assert!(instances(&dev, "stores").is_empty());
    confirm(&dev, &renamed, "dev");
    until(&dev, &["status"], |_| !instances(&dev, "stores").is_empty());
    assert!(instances(&dev, "shops").is_empty());
    let volumes = dev.cli().ok(&["volumes", "-A"]).unwrap();
    assert!(volumes.contains("shops/a"), "{volumes}");
}

/// A branch of `repo` comes, breaks its bounds, is rewritten and goes.
fn preview_a_branch(repo: &TestRepo, dev: &Dev, fetch: impl Fn()) {
    repo.switch_to_new("preview/Login").unwrap();
    write_app(repo, &[BASE, VOLUME].concat(), "two");
    let commit = repo.commit("a change").unwrap();
    let wait_for = |commit: &str| {
        fetch();
        let arguments = ["wait", "--env", "pr-login", "--revision", commit];
        dev.cli().run(&arguments).unwrap()
    };
    assert_eq!(wait_for(&commit).code, Some(0));
    let clone = repo.path().display().to_string();
    let plan = ["plan", &clone, "--ref", "main"];
    let plan = dev.cli().ok(&plan).unwrap();
    assert!(!plan.contains("pr/login"), "{plan}");
    assert!(
        dev.cli()
            .ok(&["volumes", "-A"])
            .unwrap()
            .contains("pr/login")
    );

    let quota = manifest("Namespace", "login", "weight: 100");
    let beyond = repo
        .commit_file("kelson/base/quota.yaml", quota, "more")
        .unwrap();
    let refused = wait_for(&beyond);
    assert!(
        refused.stderr.contains(Code::BeyondRights.id()),
        "{refused}"
    );

    repo.git(&["reset", "-q", "--hard", &commit]).unwrap();
    repo.git(&["commit", "-q", "--amend", "-m", "rewritten"])
        .unwrap();
    assert_eq!(wait_for(&repo.head().unwrap()).code, Some(0));

    repo.git(&["switch", "-q", "main"]).unwrap();
    repo.git(&["branch", "-q", "-D", "preview/Login"]).unwrap();
    fetch();
    until(dev, &["volumes", "-A"], |it| !it.contains("pr/login"));
    assert!(instances(dev, "pr").is_empty());
}

fn commit_previews(repo: &TestRepo) -> String {
    write_app(repo, BASE, "one");
    let fleet = manifest(
        "Environment",
        "pr",
        "overlay: app, each: {branches: \"preview/*\", expireAfter: 7d}",
    );
    repo.commit_file("kelson/pr.yaml", fleet, "previews")
        .unwrap()
}

#[test]
fn a_local_branch_has_a_preview_until_it_is_deleted() {
    let Cluster { repo, dev } = Cluster::empty();
    dev.settle(&commit_previews(&repo)).unwrap();
    wait(&dev, "pr");
    preview_a_branch(&repo, &dev, || {});
}

#[test]
fn a_remote_branch_has_a_preview_until_it_is_deleted() {
    let repo = TestRepo::init().unwrap();
    commit_previews(&repo);
    let empty = TestRepo::init().unwrap();
    let dev = Dev::builder().repo(empty.path()).start().unwrap();
    let url = format!("file://{}", repo.path().display());
    let add = [
        "source",
        "add",
        "app",
        &url,
        "--branch",
        "main",
        "--all-kinds",
    ];
    dev.cli().ok(&add).unwrap();
    until(&dev, &["status"], |it| it.contains("0 instances"));
    let fetch = || drop(dev.cli().ok(&["source", "fetch", "app"]).unwrap());
    preview_a_branch(&repo, &dev, fetch);
}
