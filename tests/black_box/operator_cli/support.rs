//! Command lines as strings.

use kelson_testkit::{Cli, TestRepo, programs};

pub(super) fn offline(repo: &TestRepo) -> Cli {
    Cli::new(programs::kelson().unwrap(), None, repo.path())
}

/// Asserts the exit code of a command and a part of its output.
#[track_caller]
pub(super) fn check(cli: &Cli, line: &str, code: i32, expected: &str) {
    let run = cli.run(&Vec::from_iter(line.split(' '))).unwrap();
    let is_printed = run.stdout.contains(expected) || run.stderr.contains(expected);
    assert!(
        run.code == Some(code) && is_printed,
        "expected {expected:?}: {run}"
    );
}

pub(super) const SLEEPER: &str = "run: {command: sleep, args: ['3600']}, \
    resources: {cpus: 0.01, memory: 16Mi}, update: {minHealthyTime: 100ms}";
