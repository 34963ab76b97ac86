//! Creating, linting and testing a package.

use kelson_testkit::skip;
use serde_json::json;

use super::Fixture;

#[test]
fn a_new_package_passes_lint_and_test_and_a_failed_check_shows_its_log() {
    if !rustix::process::geteuid().is_root() {
        return skip("the client of a new package needs cluster DNS; run as root");
    }
    let it = Fixture::new();
    let cli = it.offline();
    it.ok(&cli, "new queue");
    it.refused(&cli, "new queue", 5, "is not empty");
    assert_eq!(it.ok(&cli, "lint queue").stdout, "valid: queue 0.1.0\n");
    assert_eq!(it.json(&cli, "test ./queue")["level"], "alpha");
    let resumed = it.ok(&cli, "test ./queue --resume --record");
    assert!(resumed.stderr.contains("already passed"), "{resumed}");

    it.repo
        .edit("queue/tests/client.yaml", "retries: 3", "retries: 0")
        .unwrap();
    it.repo
        .edit(
            "queue/tests/smoke.yaml",
            "  steps:",
            "  set: {greeting: '${KELSON_ADDR}'}\n  steps:",
        )
        .unwrap();
    let failed = it.run(&cli, "test ./queue --resume");
    assert!(
        failed.code == Some(1) && failed.stdout.contains("level: none"),
        "{failed}"
    );
    assert!(
        failed.stderr.contains("AssertionError: http://127.0.0.1:"),
        "{failed}"
    );
    it.repo
        .edit("queue/package.yaml", "0.1.0", "first")
        .unwrap();
    let answer = it.run(&cli, "lint ./queue -o json");
    assert_eq!(
        (answer.code, &answer.json().unwrap()["errors"][0]["line"]),
        (Some(1), &json!(5))
    );
}
