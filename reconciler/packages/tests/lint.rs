//! Each rule of lint, and the levels of tests.

use kelson_package_manager::{Level, lint};

use crate::fixtures::*;

/// The errors of the scaffold with these replacements, as `FILE:LINE: MESSAGE; HINT`.
fn errors(replacements: &[Replacement<'_>]) -> Vec<String> {
    let catalog = catalog([package("web", replacements)]);
    let faults = match catalog.package("web", None) {
        Ok(package) => {
            let report = lint(&package, &catalog, &checker());
            [report.errors, report.warnings].concat()
        }
        Err(error) => error.faults,
    };
    faults
        .iter()
        .map(|it| format!("{}:{}: {}; {}", it.file, it.line, it.message, it.hint))
        .collect()
}

#[test]
fn the_scaffold_has_no_findings() {
    assert_eq!(errors(&[]), [""; 0]);
}

#[test]
fn each_mistake_gives_one_error_at_its_place() {
    let (spec, base, dev, test) = (
        "package.yaml",
        "base/server.yaml",
        "profiles/dev.yaml",
        "tests/smoke.yaml",
    );
    let volume = "  volumes: [{name: data, size: 1Mi, path: data}]\n  ports:";
    let cases = [
        (
            (spec, "keywords", "keywrods"),
            "package.yaml:7: unknown field spec.keywrods; did you mean \"keywords\"?",
        ),
        ((spec, "0.1.0", "1.0"), "put it in quotes"),
        (
            (spec, "0.1.0", "one"),
            "package.yaml:5: \"one\" is not a semantic version",
        ),
        (
            (spec, "type: integer", "type: int"),
            "package.yaml:10: spec.options.instances.type cannot be \"int\"",
        ),
        (
            (spec, "minimum: 32Mi", "minimum: lots"),
            "package.yaml:11: option \"memory\"",
        ),
        (
            (spec, "type: string,", "type: string, pattern: \"(\","),
            "invalid regular expression",
        ),
        (
            (spec, "port: http", "port: https"),
            "package.yaml:16: Service/$(vars.name) has no port \"https\"",
        ),
        ((dev, "    memory: 64Mi\n", ""), "\"memory\" has no default"),
        (
            (dev, "greeting: Hello", "greeting: 1.10"),
            "profiles/dev.yaml:10: invalid default of \"greeting\"",
        ),
        (
            (dev, "  vars:", "  namespace: shop\n  vars:"),
            "a profile cannot set `namespace`",
        ),
        (
            (
                base,
                "{name: $(vars.name)}",
                "{name: $(vars.name), namespace: shop}",
            ),
            "base/server.yaml:3: a package cannot set a namespace",
        ),
        (
            (base, "servicePort", "port"),
            "a package cannot fix a host port",
        ),
        ((base, "  ports:", volume), "pruned without confirmation"),
        (
            (
                base,
                "  run:\n",
                "  run:\n    env: {A: {secretRef: other}}\n",
            ),
            "nothing generates this secret",
        ),
        ((base, "  update:", "  updaet:"), "base/server.yaml:13:"),
        (
            (base, "files: [", "files: [{path: a, source: server.yaml}, "),
            "start the path with ./",
        ),
        (
            (
                "base/job.yaml",
                "",
                "{apiVersion: kelson/v1, kind: Job, metadata: {name: web}, spec: {run: {command: ls}}}",
            ),
            "the same in every instance",
        ),
        (
            (
                base,
                "files: [",
                "files: [{path: a, source: ../../lint-instance.yaml}, ",
            ),
            "base/server.yaml:9: this path can resolve to a file outside the package",
        ),
        (
            (dev, "[../base]", "[../base, ../../../job.yaml]"),
            "profiles/dev.yaml:5: this base is outside the package",
        ),
        ((test, "- check", "- chekc"), "did you mean \"check\"?"),
        ((test, "- check", "- start"), "no later `finish` step"),
        (
            (test, "  steps:", "  set: {instance: 2}\n  steps:"),
            "did you mean \"instances\"?",
        ),
        (
            (
                test,
                "check: [Hello]",
                "kill: {workload: Service/web, slot: 0}",
            ),
            "tests/smoke.yaml:8: there is no workload",
        ),
        (
            ("tests/client.yaml", "retries", "retires"),
            "tests/client.yaml:6:",
        ),
    ];
    let wrong = cases.iter().filter_map(|(replacement, wanted)| {
        let found = errors(&[*replacement]);
        (found.len() != 1 || !found[0].contains(wanted)).then(|| format!("{wanted}: {found:#?}\n"))
    });
    assert_eq!(String::from_iter(wrong), "");
}

#[test]
fn a_level_needs_a_check_after_what_it_claims() {
    let level = |head: &str, steps: &str| {
        let steps = steps
            .replace("kill", "{kill: {workload: a, slot: 0}}")
            .replace("check", "{check: []}");
        let steps = format!(
            "{head}  steps: [{}]\n",
            steps.replace("upgrade", "{upgrade: {instances: 3}}")
        );
        let files = package(
            "web",
            &[
                ("tests/smoke.yaml", "  format: 2\n", ""),
                (
                    "tests/smoke.yaml",
                    "  steps:\n    - check: [Hello]\n",
                    &steps,
                ),
            ],
        );
        Level::of(
            &catalog([files])
                .package("web", None)
                .unwrap()
                .tests()
                .unwrap(),
        )
    };
    let spread = "  profile: production\n  agents: 3\n";
    assert_eq!(level("", "kill"), None);
    assert_eq!(level(spread, "check, kill"), Some(Level::Alpha));
    assert_eq!(level("", "kill, upgrade, check"), Some(Level::Beta));
    assert_eq!(level(spread, "kill, check, upgrade"), Some(Level::Beta));
    assert_eq!(level(spread, "kill, upgrade, check"), Some(Level::Beta));
}
