//! The verdicts of a package's drill. The catalog's suites cover drills that pass.

use std::time::{Duration, Instant};

use kelson_package_tester::Writes;
use kelson_testkit::{containers, programs, skip};

use super::Fixture;

/// Acknowledges each response of the scaffold's web server, which stores nothing.
const CLIENT: &str = r#"apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  run:
    command: python3
    args: [-u, client.py, "http://$(vars.name)/"]
    dns: cluster
    files:
      - path: client.py
        content: |
          import sys, time, urllib.request
          while sys.argv[2] == "drill-write":
              try:
                  urllib.request.urlopen(sys.argv[1], timeout=2).read()
                  print("ack", time.time_ns())
              except OSError as error:
                  print(error, file=sys.stderr)
              time.sleep(0.2)
"#;

const DRILL: &str = r#"apiVersion: kelson/v1
kind: PackageTest
metadata: {name: drill}
spec:
  format: 2
  client: client.yaml
  drill:
    roles: [{workload: "Service/$(vars.name)", slot: 0}]
    maxPause: 8s
    setting: {greeting: Goodbye}
"#;

/// One write with the ID of each of these seconds, and the time of any second.
fn writes(seconds: &[u64]) -> (Writes, impl Fn(u64) -> Instant + use<>) {
    let (mut writes, start) = (Writes::default(), Instant::now());
    let at = move |second| start + Duration::from_secs(second);
    for second in seconds {
        writes.record(at(*second), &format!("ack {second}\n"));
        writes.record(at(*second), "reconnecting\n");
    }
    (writes, at)
}

#[test]
fn a_pause_counts_at_the_start_in_the_middle_and_at_the_end_of_an_episode() {
    let (writes, at) = writes(&[5, 6, 9, 10]);
    let pause = |from, to| writes.longest_pause(at(from), at(to)).as_secs();
    assert_eq!([pause(0, 11), pause(5, 11), pause(9, 30)], [5, 3, 20]);
    assert_eq!(pause(12, 19), 7);
    assert_eq!(writes.count_since(at(6)), 2);
}

#[test]
fn only_a_write_within_the_loss_window_may_be_missing_and_it_counts_once() {
    let (mut writes, at) = writes(&[1, 2, 3, 20]);
    let read = (at(10), "has 1\nhas 3\nhas 99\n");
    let error = writes.count_lost(read, |it| it == at(3)).unwrap_err();
    assert_eq!(
        error.to_string(),
        "1 of 3 acknowledged writes are lost; the first is 2, from 8.0 s before the read"
    );
    assert_eq!(writes.count_lost(read, |it| it == at(2)).unwrap(), 1);
    assert_eq!(writes.count_lost(read, |_| false).unwrap(), 0);
    assert!(writes.count_lost((at(21), read.1), |_| false).is_err());
}

#[test]
fn an_id_that_is_used_twice_cannot_hide_a_lost_write() {
    let (mut writes, at) = writes(&[1, 1]);
    let error = writes.count_lost((at(2), "has 1"), |_| false).unwrap_err();
    assert_eq!(error.to_string(), "the client has used the ID 1 twice");
}

#[test]
fn slow_package_drill_fails_a_server_that_pauses_or_loses_writes() {
    if !containers::is_root() {
        return skip("a drill needs root");
    }
    let it = Fixture::new();
    let cli = it.offline();
    it.ok(&cli, "new queue");
    it.repo.write("queue/tests/client.yaml", CLIENT).unwrap();
    it.repo.write("queue/tests/smoke.yaml", DRILL).unwrap();
    it.refused(
        &cli,
        "test ./queue --episode restore",
        2,
        "no selected test plays",
    );
    it.repo.write("queue/tests/results.json", "{}").unwrap();
    for (flag, verdict) in [
        ("--episode=node-loss", "no write was acknowledged for 8s"),
        ("--episode=setting", "acknowledged writes are lost"),
        ("--record", "no write was acknowledged for 8s"),
    ] {
        let mut command = cli.command(&["package", "test", "./queue", flag]);
        let output = command.env("PATH", drill_path()).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.code() == Some(1) && printed.contains(verdict),
            "{output:?}"
        );
    }
    assert!(!it.repo.path().join("queue/tests/results.json").exists());
}

/// `PATH` with the programs that a drill needs.
pub(crate) fn drill_path() -> std::ffi::OsString {
    let packages = programs::workspace().unwrap().join("target/test-packages");
    let launchers = ["ip", "nft"].map(|it| packages.join(it).join("launcher"));
    let rest = programs::path().unwrap();
    std::env::join_paths(launchers.into_iter().chain(std::env::split_paths(&rest))).unwrap()
}
