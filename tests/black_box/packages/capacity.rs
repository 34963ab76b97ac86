//! What an install reports about capacity. No task of a built-in package starts.

use super::{Fixture, idle};

#[test]
fn a_shortage_behind_a_one_off_task_is_reported() {
    if !rustix::process::geteuid().is_root() {
        return kelson_testkit::skip("etcd needs cluster DNS; run as root");
    }
    let it = Fixture::new();
    let revision = it
        .repo
        .commit_file("kelson/web.yaml", idle("web"), "first")
        .unwrap();
    let dev = it.dev(&["--agent-cpus", "2"]);
    dev.settle(&revision).unwrap();
    // Only the first member fits, and a one-off task precedes the servers.
    it.refused(
        &dev,
        "install etcd --set members=3 --set cpus=1.5",
        5,
        "NoRoom",
    );
    let outcome = it.run(
        &dev,
        "install @/tiny --set cpus=3 --anyway --wait --timeout 5s",
    );
    assert!(
        outcome.stderr.contains("waiting: Service default/tiny is"),
        "{outcome}"
    );
}

#[test]
fn an_install_that_preempts_names_the_other_workload() {
    let it = Fixture::new();
    let rest = idle("rest").replace(
        "instances: 0, run: {command: \"true\"}",
        "priority: -1, resources: {cpus: 2, memory: 16Mi}, run: {command: sleep, args: ['600']}",
    );
    let revision = it
        .repo
        .commit_file("kelson/rest.yaml", rest, "first")
        .unwrap();
    let dev = it.dev(&["--agent-cpus", "2"]);
    dev.settle(&revision).unwrap();
    let outcome = it.ok(&dev, "install @/tiny");
    assert!(
        outcome
            .stderr
            .contains("other workloads: Service default/rest"),
        "{outcome}"
    );
}
