//! How commands find an Environment, and what `validate` knows of its permissions.

use kelson_testkit::{Dev, TestRepo};

use super::support::{SLEEPER, check, offline};
use crate::cluster::DEADLINE;
use crate::images::manifest;

/// Writes the Environment `prod` of a namespace, and its overlay, which deploys to `target`.
fn write_prod(repo: &TestRepo, namespace: &str, target: &str) {
    let spec = format!("bases: [base], namespace: {target}");
    let overlay = manifest("Overlay", namespace, &spec);
    repo.write(&format!("kelson/{namespace}.yaml"), overlay)
        .unwrap();
    let name = format!("prod, namespace: {namespace}");
    let environment = manifest("Environment", &name, &format!("overlay: {namespace}"));
    repo.write(&format!("kelson/{namespace}-prod.yaml"), environment)
        .unwrap();
}

fn two_teams() -> TestRepo {
    let repo = TestRepo::init().unwrap();
    repo.write("kelson/base/web.yaml", manifest("Service", "web", SLEEPER))
        .unwrap();
    write_prod(&repo, "default", "shop");
    write_prod(&repo, "data", "data/live");
    repo
}

#[test]
fn offline_commands_take_the_environment_of_the_selected_namespace() {
    let repo = two_teams();
    for (line, code, expected) in [
        ("render --env prod", 0, "namespace: shop"),
        ("render --env prod -n data", 0, "namespace: data/live"),
        (
            "render --env Environment/prod -n data",
            0,
            "namespace: shop",
        ),
        ("render --env prod -n other", 2, "several namespaces"),
        ("scale web 2 --env prod -n data", 0, "kelson/data.yaml"),
        ("scale web 2 --env prod", 0, "kelson/default.yaml"),
    ] {
        check(&offline(&repo), line, code, expected);
    }
}

#[test]
fn cluster_commands_take_the_environment_of_the_selected_namespace() {
    let repo = two_teams();
    let commit = repo.commit("two teams").unwrap();
    let dev = Dev::builder().repo(repo.path()).start().unwrap();
    dev.settle(&commit).unwrap();
    let cli = dev.cli();
    for (flags, name, target) in [
        ("", "Environment/prod", "shop"),
        (" -n default", "Environment/prod", "shop"),
        (" -n shop", "Environment/prod", "shop"),
        (" -n data", "Environment/data/prod", "data/live"),
    ] {
        let run = |line: &str, expected: &str| {
            check(cli, &format!("{line} --env prod{flags}"), 0, expected);
        };
        run("wait --revision HEAD", "healthy");
        check(cli, &format!("tasks -n {target}"), 0, "running");
        run("history", &commit[..7]);
        run("suspend --reason test", name);
        run("resume", name);
    }
    check(cli, "plan --env prod -o json", 0, "\"Environment/prod\"");
    check(
        cli,
        "plan --env prod -n data -o json",
        0,
        "\"Environment/data/prod\"",
    );
    write_prod(&repo, "bank", "bank");
    check(
        cli,
        "plan --env prod -n bank -o json",
        0,
        "\"Environment/bank/prod\"",
    );
}

/// A Service and its Route, in a directory.
fn write_site(repo: &TestRepo, directory: &str) {
    let service = manifest(
        "Service",
        "web",
        &format!("{SLEEPER}, ports: [{{name: http}}]"),
    );
    let rules = "hosts: [site.test], rules: [{path: /, service: web, port: http}]";
    let text = service + &manifest("Route", "site", rules);
    repo.write(&format!("{directory}/site.yaml"), text).unwrap();
}

#[test]
fn validate_and_the_cluster_agree_on_what_an_environment_may_manage() {
    let repo = TestRepo::init().unwrap();
    write_site(&repo, "kelson/base");
    let dev = Dev::builder().repo(repo.path()).start().unwrap();
    let commit = |may: &str| {
        let overlay = manifest("Overlay", "qa", "bases: [base], namespace: qa");
        repo.write("kelson/overlay.yaml", overlay).unwrap();
        let text = manifest("Environment", "qa", &format!("overlay: qa{may}"));
        repo.write("kelson/qa.yaml", text).unwrap();
        repo.commit("qa").unwrap();
    };
    for (may, denial) in [
        (
            ", may: {namespaces: [qa]}",
            "Environment/qa has no grant for Routes",
        ),
        (
            ", may: {namespaces: [shop]}",
            "may not manage the namespace qa",
        ),
    ] {
        commit(may);
        check(&offline(&repo), "validate", 1, denial);
        check(&offline(&repo), "validate --overlay qa", 1, denial);
        dev.wait_until(denial, DEADLINE, |status| {
            status.to_string().contains(denial)
        })
        .unwrap();
    }
    commit("");
    check(&offline(&repo), "validate", 0, "valid");
    let has_route = |status: &serde_json::Value| {
        let mut objects = status["objects"].as_array().into_iter().flatten();
        objects.any(|it| it["kind"] == "Route")
    };
    dev.wait_until("the Route", DEADLINE, has_route).unwrap();
}

#[test]
fn validate_checks_the_permissions_of_a_fleets_instances() {
    let repo = TestRepo::init().unwrap();
    write_site(&repo, "kelson/base");
    let overlay = manifest("Overlay", "app", "bases: [base]");
    repo.write("kelson/app.yaml", overlay).unwrap();
    repo.write("customers/acme.yaml", "labels: {ring: canary}\n")
        .unwrap();
    for (may, code, expected) in [(", may: {kinds: [Service]}", 1, "Route"), ("", 0, "valid")] {
        let spec = format!("overlay: app, each: {{files: 'customers/*.yaml'}}{may}");
        let text = manifest("Environment", "customers", &spec);
        repo.write("kelson/customers.yaml", text).unwrap();
        check(&offline(&repo), "validate", code, expected);
    }
}

#[test]
fn validate_checks_a_source_only_if_it_reads_this_repository() {
    let repo = TestRepo::init().unwrap();
    write_site(&repo, "teams/shop");
    repo.git(&["remote", "add", "origin", "git@git.test:fleet.git"])
        .unwrap();
    for (name, may, code) in [
        ("fleet", "", 1),
        ("fleet", ", may: {kinds: ['*', Route]}", 0),
        ("other", "", 0),
    ] {
        let spec = format!("git: {{url: 'https://git.test/{name}', path: teams/shop}}{may}");
        repo.write("kelson/shop.yaml", manifest("Source", "shop", &spec))
            .unwrap();
        let expected = ["valid", "Source/shop has no grant for Routes"][usize::from(code == 1)];
        for line in ["validate", "validate --path teams/shop"] {
            check(&offline(&repo), line, code, expected);
        }
    }
}
