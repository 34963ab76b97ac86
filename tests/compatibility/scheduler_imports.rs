//! Schedulers in a cluster whose older members lack the newest functions of the scheduler API.

use std::path::Path;

use anyhow::{Result, ensure};
use kelson_model::framework::Limits;
use kelson_model::id::Digest;
use kelson_plugin_host::{HostConfig, WasmHost};
use kelson_plugins_builder::test_component;
use kelson_scheduler_api::SchedulerHost;
use kelson_state::version::CLUSTER_VERSION;
use kelson_testkit::manifest::service;
use kelson_testkit::processes::Signal;
use kelson_testkit::{Members, TestRepo, programs, status};

use crate::upgrade::eventually;

/// The cluster version of the last release.
const RELEASED: u32 = 4;
const REFUSAL: &str = "it imports tables.slot-plan, which requires cluster version 5";

/// Why a cluster of this version cannot run a component.
fn refusal(component: &[u8], cluster_version: u32) -> Option<String> {
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("compiled");
    let host = WasmHost::new(HostConfig::new(cache).with_relaxed_cpu_limits()).unwrap();
    let digest = Digest::of(component);
    host.load(&digest, component, &Limits::default()).unwrap();
    let import = host.fork().unsupported_import(&digest, cluster_version);
    import.unwrap().map(|import| import.to_string())
}

#[test]
fn a_component_that_imports_a_new_function_needs_the_new_cluster_version() {
    let probe = test_component("kelson-test-probe").unwrap();
    let message = refusal(&probe, RELEASED).unwrap();
    assert!(message.starts_with(REFUSAL), "{message}");
    assert_eq!(refusal(&probe, CLUSTER_VERSION), None);
}

#[test]
fn built_in_schedulers_import_only_released_functions() {
    for bundled in kelson_plugins_bundle::ALL {
        let refusal = refusal(bundled.component, RELEASED);
        assert_eq!(refusal, None, "{}", bundled.name);
    }
}

fn write_framework(repo: &TestRepo, name: &str) -> Result<()> {
    let component = test_component(&format!("kelson-test-{name}")).unwrap();
    repo.write(&format!("frameworks/{name}.wasm"), component)?;
    let manifest = format!(
        "apiVersion: kelson/v1\nkind: Framework\nmetadata: {{name: {name}, namespace: {name}}}\n\
         spec: {{component: {{path: frameworks/{name}.wasm}}, namespaces: [{name}]}}\n"
    );
    repo.write(&format!("kelson/{name}.yaml"), manifest)?;
    Ok(())
}

/// Waits until an object's status has this JSON at this pointer, or a string that contains it.
fn wait_until(members: &Members, object: &str, pointer: &str, expected: &str) -> Result<()> {
    eventually(&format!("{object} has {expected} at {pointer}"), || {
        let now = members.cli().status()?;
        let value = status::object(&now, object).and_then(|it| it.pointer(pointer));
        ensure!(
            value.is_some_and(|it| it.to_string().contains(expected)),
            "{now}"
        );
        Ok(())
    })
}

#[test]
#[ignore = "slow suite: release"]
fn slow_upgrade_from_release_activates_a_framework_with_new_imports_only_at_its_end() -> Result<()>
{
    let repo = TestRepo::init()?;
    repo.commit_file("README.md", "", "begin")?;
    let released = programs::released("KELSON_RELEASED_BINARY")?;
    let mut members = Members::of_binary(&released, repo.path(), 3)?;
    members.join_agent(&[])?;
    members.install(&programs::kelson()?);
    let upgrade = |members: &mut Members, member| {
        members.signal(member, Signal::TERM)?;
        members.wait_ended(member)?;
        members.run(member)?;
        members.settle().map(drop)
    };
    upgrade(&mut members, 0)?;
    members.lead(0)?;

    write_framework(&repo, "birds")?;
    write_framework(&repo, "probe")?;
    let plan = members
        .cli()
        .run(&["plan", repo.path().to_str().unwrap()])?;
    assert!(plan.to_string().contains(REFUSAL), "{plan}");
    repo.commit("frameworks")?;
    wait_until(&members, "Framework/probe", "/message", REFUSAL)?;
    wait_until(&members, "Framework/birds", "/health", "Healthy")?;

    // A released member runs the current built-in schedulers, and one of the current Rust SDK.
    members.lead(1)?;
    repo.write("kelson/web.yaml", service("web").yaml())?;
    let flock = "apiVersion: kelson/v1\nkind: Flock\nmetadata: {name: tits, namespace: birds}\n\
                 spec: {birds: 1, run: {command: sleep, args: ['600']}, resources: {cpus: 0.02}}\n";
    repo.commit_file("kelson/flock.yaml", flock, "workloads")?;
    wait_until(&members, "Service/web", "/tasks/running", "1")?;
    wait_until(&members, "Flock/tits", "/tasks/running", "1")?;

    members.lead(0)?;
    wait_until(&members, "Framework/probe", "/message", REFUSAL)?;
    upgrade(&mut members, 1)?;
    upgrade(&mut members, 2)?;
    wait_until(&members, "Framework/probe", "/health", "Healthy")
}
