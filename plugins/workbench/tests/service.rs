//! The components of Service and Daemon in their scenarios: with the kernel's own offers, each
//! warm, restored and with numbers of a later kernel.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::path::Path;
use std::sync::Arc;

use kelson_plugin_host::{HostConfig, WasmHost};
use kelson_workbench::{Scenario, Subject};

#[test]
fn the_scenarios_of_services_pass() {
    play_all("service");
}

#[test]
fn the_scenarios_of_daemons_pass() {
    play_all("daemon");
}

fn play_all(name: &str) {
    let cache = concat!(env!("CARGO_TARGET_TMPDIR"), "/compiled");
    let host = Arc::new(WasmHost::new(HostConfig::new(cache).with_relaxed_cpu_limits()).unwrap());
    let component = kelson_sim_components::guest(&format!("kelson-plugin-{name}")).unwrap();
    let subject = Subject::load(&host, &component).unwrap();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../{name}/scenarios"));
    for file in std::fs::read_dir(folder).unwrap() {
        let file = file.unwrap().path();
        let verdict = subject.test(&Scenario::read(&file).unwrap());
        assert_eq!(verdict.failure, None, "{}", file.display());
    }
}
