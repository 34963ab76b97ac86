//! Runs each scenario of `scripts/observe.py` on the current build, and compares the result with
//! what the same scenario recorded of each release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kelson_testkit::{compiled, containers, processes, programs};
use serde_json::Value;

use crate::difference::losses;

/// The deadline of every wait; it allows for a busy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(180);

/// The root of the checkout.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The fixture directory of each release.
pub(crate) fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(root().join("tests/compatibility/fixtures")).unwrap();
    let all: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    assert!(!all.is_empty(), "there are no fixtures");
    all
}

pub(crate) fn read_json(file: &Path) -> Value {
    serde_json::from_slice(&fs::read(file).unwrap()).unwrap()
}

fn observe(scenario: &str, release: &Path) -> Value {
    let work = tempfile::tempdir().unwrap();
    compiled::share_as_cache(&work.path().join("cache")).unwrap();
    let output = Command::new("python3")
        .arg("-B")
        .arg(root().join("tests/compatibility/scripts/observe.py"))
        .arg(scenario)
        .arg(programs::kelson().unwrap())
        .args([root(), release, work.path()])
        .output();
    processes::kill_all(work.path(), DEADLINE).unwrap();
    assert!(output.is_ok(), "cannot run python3: {output:?}");
    let output = output.unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{scenario} failed:\n{stderr}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The starts of the differences that the changelog lists as breaking changes.
const BREAKING_CHANGES: [&str; 5] = [
    // A plan covers environments, so this one lacks its only warning, that it does not.
    "/kelson plan --ref next/.warnings",
    "/kelson plan --ref next --exit-code/.warnings",
    // An Environment inherits these fields, so its first sync drops their stored defaults.
    "/Environment/.apply/default is missing",
    "/Environment/.approve/default is missing",
    "/generations/Environment/staging was 1, and is 2",
];

/// The starts of the differences about what a snapshot lists by mistake: unexported Go methods, and
/// static initialization blocks in JavaScript.
const NEVER_PUBLIC: [&str; 8] = [
    "/go/go: func (Backoff) retryAt(",
    "/go/go: func (Kind) blank(",
    "/go/go: func (Slots) status(",
    "/javascript/Agent: static is missing",
    "/javascript/Framework: static is missing",
    "/javascript/Seat: static is missing",
    "/javascript/Task: static is missing",
    "/javascript/Workload: static is missing",
];

/// Compares with each release that has the scenario's feature, and so a record of it.
fn assert_compatible(scenario: &str) {
    let mut releases = releases();
    releases.retain(|it| it.join(format!("{scenario}.json")).exists());
    assert!(!releases.is_empty());
    for release in releases {
        let file = release.join(format!("{scenario}.json"));
        let mut lost = losses("", &read_json(&file), &observe(scenario, &release));
        let expected = || BREAKING_CHANGES.iter().chain(&NEVER_PUBLIC);
        lost.retain(|it| !expected().any(|known| it.starts_with(known)));
        assert!(
            lost.is_empty(),
            "incompatible with {}:\n{}",
            file.display(),
            lost.join("\n")
        );
    }
}

#[test]
fn no_command_flag_or_environment_variable_is_lost() {
    assert_compatible("commands");
}

#[test]
fn no_manifest_field_is_lost_and_no_default_changes() {
    assert_compatible("manifests");
}

#[test]
fn no_sdk_loses_a_public_name_or_changes_a_signature() {
    assert_compatible("sdks");
}

#[test]
fn released_wit_versions_are_frozen_and_their_schemas_only_grow() {
    assert_compatible("wit");
}

#[test]
fn a_released_cluster_version_replays_to_the_same_hash_and_encodes_to_the_same_bytes() {
    assert_compatible("encoding");
}

#[test]
fn a_released_component_loads_and_its_recording_replays() {
    assert_compatible("component");
}

#[test]
fn a_kernel_opens_a_released_log_with_released_credentials() {
    assert_compatible("log");
}

#[test]
fn a_kernel_opens_a_released_snapshot() {
    assert_compatible("snapshot");
}

#[test]
fn a_released_backup_restores() {
    assert_compatible("backup");
}

#[test]
fn no_route_json_field_or_exit_code_is_lost() {
    assert_compatible("api");
}

#[test]
fn a_released_agent_resumes_with_its_volume_and_secret_and_a_saved_plan_applies() {
    assert_compatible("resume");
}

#[test]
fn no_openapi_operation_or_schema_is_lost() {
    assert_compatible("openapi");
}

#[test]
fn a_released_java_component_passes_its_scenarios() {
    assert_compatible("java");
}

#[test]
fn a_released_node_serves_its_container_from_its_settings_catalog_and_caches() {
    if !cfg!(target_arch = "x86_64") {
        kelson_testkit::skip("the fixture's caches are for x86-64");
    } else if containers::enter() {
        assert_compatible("containers");
    }
}

#[test]
fn released_package_instances_render_alike_and_upgrade_through_a_released_context() {
    if containers::enter() {
        assert_compatible("packages");
    }
}

#[test]
fn a_released_log_queue_is_delivered() {
    if containers::enter() {
        assert_compatible("logs");
    }
}

#[test]
fn a_released_volume_backup_restores() {
    if containers::enter() {
        assert_compatible("volumes");
    }
}

#[test]
fn a_released_control_plane_backup_restores_with_its_secrets() {
    if containers::enter() {
        assert_compatible("control_plane");
    }
}
