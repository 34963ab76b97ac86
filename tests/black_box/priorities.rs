//! Priorities: a best-effort task is preempted when its capacity is needed, and returns afterwards.

use kelson_testkit::manifest::service;
use kelson_testkit::{Dev, TestRepo, status};
use serde_json::Value;

use crate::cluster::{Cluster, DEADLINE, text};

#[test]
fn a_revocable_task_is_preempted_by_a_service_that_does_not_fit_and_returns() {
    let repo = TestRepo::init().unwrap();
    let dev = Dev::builder()
        .repo(repo.path())
        // Capacity for two tasks.
        .args(["--agent-cpus", "0.04"])
        .start()
        .unwrap();
    let cluster = Cluster { repo, dev };
    let rest = service("rest").instances(2).spec_line("priority: -1");
    let full = cluster.commit("rest", &rest);
    cluster.dev.settle(&full).unwrap();
    cluster.commit("web", &service("web"));
    let has_one = |now: &Value, name: &str| {
        let object = status::object(now, name);
        object.is_some_and(|object| object["tasks"]["running"] == 1)
    };
    let is_shared = |now: &Value| has_one(now, "Service/web") && has_one(now, "Service/rest");
    cluster
        .dev
        .wait_until("each has one", DEADLINE, is_shared)
        .unwrap();
    assert_eq!(cluster.answers("Service/web"), ["web 1"]);
    let events = cluster.dev.json(&["events", "-A"]).unwrap();
    let events = events["items"].as_array().unwrap();
    let reported = events.iter().find(|event| event["reason"] == "GivesWay");
    let reported = text(reported.unwrap(), "/message");
    assert!(
        reported.contains("is preempted by Service shop/web"),
        "{reported}"
    );
    cluster.repo.remove("kelson/web.yaml").unwrap();
    let alone = cluster.repo.commit("web is not wanted any more").unwrap();
    cluster.dev.settle(&alone).unwrap();
    assert_eq!(cluster.dev.running("Service/rest").unwrap().len(), 2);
}
