//! Environments of one name in several namespaces.

use kelson_testkit::{Dev, TestRepo};

use super::support::{SLEEPER, check, offline};
use crate::images::manifest;

/// The Environment `prod` of a namespace, with its overlay, which deploys to `target`.
fn prod(namespace: &str, target: &str) -> String {
    let overlay = format!("bases: [base], namespace: {target}");
    manifest("Overlay", namespace, &overlay)
        + &manifest(
            "Environment",
            &format!("prod, namespace: {namespace}"),
            &format!("overlay: {namespace}"),
        )
}

fn two_teams() -> TestRepo {
    let repo = TestRepo::init().unwrap();
    repo.write("kelson/base/web.yaml", manifest("Service", "web", SLEEPER))
        .unwrap();
    repo.write("kelson/default.yaml", prod("default", "shop"))
        .unwrap();
    repo.write("kelson/data.yaml", prod("data", "data/live"))
        .unwrap();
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
    repo.write("kelson/bank.yaml", prod("bank", "bank"))
        .unwrap();
    check(
        cli,
        "plan --env prod -n bank -o json",
        0,
        "\"Environment/bank/prod\"",
    );
}
