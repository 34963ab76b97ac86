//! What `top` reports for the Service `web`, with either driver.

use kelson_testkit::{Cli, Dev, Members, TestRepo};
use serde_json::{Value, json};

use super::support::{manifest, script, until};

pub(super) fn measures_the_task(cli: &Cli) {
    let row = until(
        || cli.json(&["top", "web"]).unwrap()["items"][0].clone(),
        |row| row["usage"]["processes"] == 1,
    );
    let requested = row["requestedMemoryBytes"].as_u64().unwrap();
    assert!(
        (1..requested).contains(&row["usage"]["memoryBytes"].as_u64().unwrap()),
        "{row}"
    );
}

#[test]
fn top_sorts_busy_tasks_first_and_reports_an_unreachable_agent() {
    let repo = TestRepo::init().unwrap();
    // The work is done by a child, and in bursts to spare the host.
    let work = "(while sleep 0.1; do i=0; while [ $i -lt 5000 ]; do i=$((i+1)); done; done) & wait";
    let all = manifest("Daemon", "idle", &script("exec sleep 600"))
        + &manifest("Daemon", "work", &script(work));
    repo.commit_file("kelson/all.yaml", all, "daemons").unwrap();
    let mut members = Members::following(repo.path(), 1).unwrap();
    members.join_agent(&[]).unwrap();
    members.join_agent(&[]).unwrap();
    let rows = until(
        || members.cli().json(&["top"]).unwrap()["items"].clone(),
        |rows| {
            rows[1]["usage"]["milliCpus"].as_u64() > Some(0)
                && (2..4).all(|row| rows[row]["usage"]["milliCpus"] == 0)
        },
    );
    for (row, name) in rows
        .as_array()
        .unwrap()
        .iter()
        .zip(["work", "work", "idle", "idle"])
    {
        assert_eq!(row["workload"]["name"], name, "{rows}");
        assert_eq!(row["requestedMilliCpus"], 50);
        assert_eq!(row["usage"]["processes"] == 1, name == "idle", "{rows}");
        assert!(row["usage"]["memoryBytes"].as_u64() > Some(0), "{rows}");
    }
    members.kill_agent(1).unwrap();
    let partial = members.cli().run(&["top"]).unwrap();
    assert!(
        partial.code == Some(0) && partial.stderr.contains("not measured"),
        "{partial}"
    );
    assert_eq!(partial.stdout.lines().count(), 5, "{partial}");
}

#[test]
fn recommended_requests_are_a_patch_that_git_applies() {
    let repo = TestRepo::init().unwrap();
    let mut web = script("exec sleep 600");
    // The sidecar holds 40 MB, which must not count for the main task.
    web["sidecars"] = json!([script(
        "x=$(yes | head -c 40000000); while sleep 600; do :; done"
    )]);
    web["sidecars"][0]["name"] = json!("cache");
    web["sidecars"][0]["resources"]["memory"] = json!("512Mi");
    let defaults = json!({"run": {"command": "sleep", "args": ["600"]}});
    let all = manifest("Daemon", "idle", &defaults) + &manifest("Service", "web", &web);
    repo.commit_file("kelson/all.yaml", all, "workloads")
        .unwrap();
    let dev = Dev::builder().repo(repo.path()).start().unwrap();
    let recommend = ["top", "--recommend", "--min-history", "10s"];
    let memory =
        |answer: &Value, item: usize| answer["items"][item]["memoryBytes"]["recommended"].as_u64();
    let answer = until(
        || dev.json(&recommend).unwrap(),
        |it| memory(it, 0).and(memory(it, 1)).is_some() && memory(it, 2) > Some(40_000_000),
    );
    assert_eq!(memory(&answer, 1), Some(32 << 20), "{answer}");
    let early = dev.run(&["top", "--recommend"]).unwrap();
    assert!(
        early.stdout.is_empty() && early.stderr.contains("too short"),
        "{early}"
    );

    repo.write("requests.patch", dev.ok(&recommend).unwrap())
        .unwrap();
    repo.git(&["apply", "requests.patch"]).unwrap();
    dev.ok(&["validate"]).unwrap();
    let edited = repo.read("kelson/all.yaml").unwrap();
    assert!(
        edited.matches("32Mi").count() == 2 && !edited.contains("512Mi"),
        "{edited}"
    );
    let again = dev.run(&recommend).unwrap();
    assert!(
        again.code == Some(1) && again.stderr.contains("commit or pull"),
        "{again}"
    );
}
