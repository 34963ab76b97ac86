//! Each check of certification finds the fault that it is for, and none finds one where there is
//! none. And what was built once goes on working.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::path::Path;
use std::sync::Arc;

use kelson_model::certification::Level;
use kelson_plugin_host::{HostConfig, WasmHost};
use kelson_workbench::{Certificate, CertifyOptions, Scenario, Subject, certify};

fn host() -> Arc<WasmHost> {
    let cache = concat!(env!("CARGO_TARGET_TMPDIR"), "/compiled");
    Arc::new(WasmHost::new(HostConfig::new(cache).with_relaxed_cpu_limits()).unwrap())
}

/// What comes of `tests/components/careless` with one of its switches.
fn certified(fails: &str, level: Level, only: Option<&str>) -> Certificate {
    let host = host();
    let component = kelson_sim_components::guest("kelson-test-careless").unwrap();
    // An empty section of its own makes another version of it.
    let mut before = [component.as_slice(), &[0, 2, 1, b'x']].concat();
    if fails == "upgrade/default" {
        let (new, old) = (b"default of version 2", b"default of version 1");
        let at = before.windows(new.len()).position(|it| it == new).unwrap();
        before.splice(at..at + new.len(), *old);
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let beside = match fails {
        "deterministic" => {
            "{invalid: {kind: Careless, spec: {run: {command: deterministic}}, says: mistake}}, "
        }
        "refusals/kills" => "{apply: {kind: Careless, name: a}}, {sick: a.3}, ",
        "refusals/forgets" => {
            "{apply: {kind: Careless, name: a}}, {exit: {task: a.3, code: 1}}, {wait: 1m}, "
        }
        // It leaks nothing, and is not to hide that the other does.
        "no-leaks/tasks" => "{apply: {kind: Careless, name: large}}, ",
        _ => "",
    };
    let own = "{apply: {kind: Careless, name: a}}";
    let steps = format!("[{{agents: {{count: 2}}}}, {beside}{own}]");
    std::fs::write(&file, format!("config: {{fails: {fails}}}\nsteps: {steps}")).unwrap();
    let terms = CertifyOptions {
        scenarios: &[Scenario::read(file.path()).unwrap()],
        level,
        only,
        seeds: 2,
        previous: Some(&Subject::load(&host, &before).unwrap()),
    };
    certify(&Subject::load(&host, &component).unwrap(), terms, |_| ())
}

/// Each of these checks fails with these words, and its level is not awarded.
fn fail(level: Level, checks: &[(&str, &str)]) {
    for (place, (name, words)) in checks.iter().enumerate() {
        // The last is made among all others, which shows what a failure does to the level.
        let only = name.split('/').next().filter(|_| place + 1 < checks.len());
        let certificate = certified(name, level, only);
        let check = certificate
            .checks
            .iter()
            .find(|it| name.starts_with(it.name));
        let why = check.unwrap().why.as_deref().unwrap_or("it holds");
        assert!(why.contains(words), "{name}: {why}");
        assert!(certificate.level < Some(level), "{name}");
    }
}

#[test]
fn without_a_fault_all_holds_and_the_same_is_said_again() {
    let certificate = certified("nothing", Level::Production, None);
    for check in &certificate.checks {
        assert_eq!(check.holds, Some(true), "{check:?}");
    }
    assert_eq!(certificate.level, Some(Level::Production));
    let cost = certificate.cost.unwrap();
    assert!(cost.rows >= 5000 && cost.memory.0 <= 16 << 20, "{cost:?}");
    assert!([1000, 10_000].contains(&cost.throughput), "{cost:?}");
    assert_eq!(certificate, certified("nothing", Level::Production, None));
}

#[test]
fn a_check_that_is_made_alone_awards_nothing() {
    let certificate = certified("nothing", Level::Production, Some("drain"));
    let made = Vec::from_iter(certificate.checks.iter().map(|it| (it.name, it.holds)));
    assert_eq!(made, [("scenarios", Some(true)), ("drain", Some(true))]);
    assert_eq!(certificate.level, None);
}

#[test]
fn a_version_before_that_is_named_is_tried_at_any_level() {
    let certificate = certified("upgrade", Level::Alpha, Some("upgrade"));
    let last = certificate.checks.last().unwrap();
    assert_eq!((last.name, last.holds), ("upgrade", Some(false)));
}

#[test]
fn many_rows_are_as_many_where_copies_have_fewer_tasks_than_one_alone() {
    let certificate = certified("capped", Level::Production, Some("many-rows"));
    assert!(certificate.cost.unwrap().rows >= 5000);
}

#[test]
fn alpha_and_beta_are_refused_for_each_of_their_faults() {
    fail(
        Level::Alpha,
        &[
            ("scenarios", "no scenario"),
            ("deterministic", "validating the same manifest again"),
            ("rests", "while idle"),
        ],
    );
    fail(
        Level::Beta,
        &[
            ("restored", "a notes: hello"),
            ("unknown-numbers", "it is gone"),
            ("no-launch-too-many", "tasks at a time, expected 20"),
            ("refusals", "17 tasks run, not 20"),
            ("refusals/kills", "a.3 still runs"),
            ("refusals/forgets", "a turn was aborted"),
            ("refusals/messages", "a turn was aborted"),
            ("backs-off", "all tasks of a fail"),
            ("no-leaks", "the key 'a-again'"),
            (
                "no-leaks/tasks",
                "12 terminated tasks of a are never forgotten",
            ),
        ],
    );
}

#[test]
fn production_is_refused_for_each_of_its_faults() {
    fail(
        Level::Production,
        &[
            ("drain", "has 10 of its 20 tasks, but still reports Healthy"),
            ("preemption", "has 10 of its 20 tasks"),
            ("isolation", "ignores a failed task of another workload"),
            ("low-limits", "0 tasks run, expected 60"),
            ("many-rows", "a turn was aborted"),
            ("entry-sizes", "exceed the maximum size of a log entry"),
            ("upgrade", "it stops 20 tasks"),
            (
                "upgrade/default",
                "starts 1 when it takes over finished work",
            ),
            ("upgrade/state", "after the upgrade, a is Degraded"),
        ],
    );
}

/// It was built from `tests/languages/c` when the scheduler API 0.1 was frozen, and is never built
/// again.
#[test]
fn a_component_of_the_frozen_scheduler_api_calls_all_of_it_and_does_as_it_did() {
    let frozen = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/frozen");
    let component = std::fs::read(frozen.join("probe.wasm")).unwrap();
    let scenario = Scenario::read(&frozen.join("everything.yaml")).unwrap();
    let verdict = Subject::load(&host(), &component).unwrap().test(&scenario);
    assert_eq!(verdict.against_golden(&scenario).failure, None);
}
