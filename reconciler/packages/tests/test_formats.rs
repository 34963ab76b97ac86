//! Package tests: their drills, levels and recorded results.

use kelson_package_manager::{Catalog, Level, Package, RESULTS_FILE, TestResults, lint};

use crate::fixtures::*;

const TEST: &str = "tests/smoke.yaml";
const DRILL: &str = r#"  profile: production
  agents: 3
  drill:
    roles: [{workload: "Service/$(vars.name)", slot: 0}]
    maxPause: 30s
    metrics: {workload: "Service/$(vars.name)", port: http}
    scale: {up: {instances: 3}, down: {instances: 2}}
    setting: {memory: 96Mi}
    upgrade: {greeting: newer}
    restore: ["Service/$(vars.name)"]
  steps:
"#;

/// The scaffold with a whole drill, and then these replacements.
fn drilled(replacements: &[Replacement<'_>]) -> (Package, Catalog) {
    let all = [&[(TEST, "  steps:\n", DRILL)], replacements].concat();
    let catalog = catalog([package("web", &all)]);
    (catalog.package("web", None).unwrap(), catalog)
}

#[test]
fn production_needs_every_episode_on_three_agents_with_that_profile() {
    let level = |from: &str, to: &str| Level::of(&drilled(&[(TEST, from, to)]).0.tests().unwrap());
    assert_eq!(level("", ""), Some(Level::Production));
    for (from, to) in [
        ("agents: 3", "agents: 2"),
        ("profile: production", "profile: dev"),
        ("    metrics", "    #"),
        ("    scale", "    #"),
        ("    setting", "    #"),
        ("    upgrade", "    #"),
        ("    restore", "    #"),
        ("    maxPause", "    omit: [partition]\n    maxPause"),
    ] {
        assert_eq!(level(from, to), Some(Level::Beta), "{from}");
    }
    let untested = level("    maxPause", "    omit: [node-loss]\n    maxPause");
    assert_eq!(untested, Some(Level::Alpha));
}

#[test]
fn a_kill_and_an_upgrade_earn_only_beta_with_or_without_a_format() {
    let steps = "  profile: production\n  agents: 3\n  steps:
    - kill: {workload: a, slot: 0}\n    - upgrade: {instances: 3}\n";
    for format in ["", "  format: 2\n"] {
        let replacements = [(TEST, "  steps:\n", steps), (TEST, "  format: 2\n", format)];
        let package = catalog([package("web", &replacements)]).package("web", None);
        assert_eq!(
            Level::of(&package.unwrap().tests().unwrap()),
            Some(Level::Beta)
        );
    }
}

#[test]
fn each_mistake_in_a_drill_gives_one_error_at_its_place() {
    let errors = |replacements: &[Replacement<'_>]| {
        let (package, catalog) = drilled(replacements);
        let errors = lint(&package, &catalog, &checker()).errors;
        Vec::from_iter(
            errors
                .iter()
                .map(|it| format!("{}: {}", it.line, it.message)),
        )
    };
    assert_eq!(errors(&[]), [""; 0]);
    let kill = "- kill: {workload: a, slot: 0}";
    for (from, to, wanted) in [
        ("format: 2", "format: 1", "5: only format 2 is supported"),
        ("format: 2", "format: 3", "5: only format 2 is supported"),
        ("slot: 0}", "slot: 0, locate: a}", "10: set exactly one of"),
        ("slot: 0}", "}", "10: set exactly one of"),
        (
            "[{workload: \"Service",
            "[{workload: \"Job",
            "10: there is no workload",
        ),
        (
            "maxPause: 30s",
            "maxPause: 1h",
            "11: `maxPause` is at most 2m",
        ),
        ("port: http", "port: prom", "has no port \"prom\""),
        (
            "instances: 3",
            "instances: 0",
            "13: invalid value for the option",
        ),
        (
            "greeting: newer",
            "version: 2",
            "15: the package web has no option",
        ),
        (
            "- check: [Hello]",
            "- rotate: key",
            "18: the package has no secret",
        ),
        ("- check: [Hello]", kill, "18: move this step"),
    ] {
        let found = errors(&[(TEST, from, to)]);
        assert!(found.len() == 1 && found[0].contains(wanted), "{found:?}");
    }
    let secret = "  secrets: {ca: {generate: certificateAuthority}}\n  requires:";
    let variable = "  run:\n    env: {CA: {secretRef: \"$(vars.name)-ca\"}}\n";
    let found = errors(&[
        ("package.yaml", "  requires:", secret),
        ("base/server.yaml", "  run:\n", variable),
    ]);
    assert!(
        found.concat().contains("\"ca\" cannot be rotated"),
        "{found:?}"
    );
}

#[test]
fn a_test_needs_the_lockfiles_of_every_version_that_it_installs() {
    let files = "files: [{path: a.lock, source: \"./$(vars.greeting).lock\"}]
    dependencies: [{client: conda, lockfile: a.lock, path: env}]\n    #";
    let (package, catalog) = drilled(&[
        ("base/server.yaml", "files:", files),
        ("base/Hello.lock", "", "old"),
        ("base/newer.lock", "", "new"),
        ("base/unused.lock", "", "unused"),
    ]);
    let needs = package.tests().unwrap()[0].needs(&package, &catalog, &checker());
    let lockfiles = needs.unwrap().dependencies.into_iter().flatten();
    assert_eq!(Vec::from_iter(lockfiles.map(|it| it.1)), ["new", "old"]);
}

#[test]
fn built_in_packages_omit_their_earlier_versions_and_keep_their_records() {
    let (catalog, mut migrations) = (Catalog::built_in(&[]), 0);
    for name in catalog.names() {
        let package = catalog.package(&name, None).unwrap();
        assert!(package.results().is_some(), "{name}");
        let mut paths = package.files.keys();
        assert!(!paths.any(|it| it.ends_with("/package.yaml")), "{name}");
        for test in package.tests().unwrap() {
            assert_eq!(package.lacks_earlier_version(&test), test.from.is_some());
            migrations += usize::from(test.from.is_some());
        }
    }
    assert!(migrations > 0);
}

#[test]
fn a_record_holds_until_a_file_other_than_the_readme_changes() {
    let results = TestResults {
        level: Level::Beta,
        digest: drilled(&[]).0.digest(),
        episodes: Vec::new(),
    };
    let text = serde_json::to_string(&results).unwrap();
    let after = |path| {
        drilled(&[(RESULTS_FILE, "", &text), (path, "", "\n")])
            .0
            .results()
    };
    assert_eq!(after("README.md"), Some(results));
    assert_eq!(after("base/server.yaml"), None);
    assert_eq!(after(TEST), None);
}
