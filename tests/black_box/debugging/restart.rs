//! `restart` with each built-in framework.

use serde_json::{Value, json};

use super::support::{manifest, script};
use crate::cluster::Cluster;

fn sleeper(fields: &Value) -> Value {
    let mut spec = script("exec sleep 600");
    spec.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    spec
}

#[test]
fn a_restart_replaces_the_tasks_of_each_kind_and_is_not_drift() {
    let update = json!({"minHealthyTime": "100ms"});
    let web =
        json!({"instances": 2, "update": update, "sidecars": [sleeper(&json!({"name": "proxy"}))]});
    let store = json!({"groups": [{"name": "shard", "count": 2}], "minHealthyTime": "100ms",
        "tasks": [sleeper(&json!({"name": "server", "group": "shard"}))]});
    let all = [
        manifest("Service", "web", &sleeper(&web)),
        manifest("Daemon", "node", &sleeper(&json!({"update": update}))),
        manifest("Stateful", "store", &store),
        manifest("Job", "once", &script("echo run $KELSON_RESTART")),
    ];
    let Cluster { repo, dev } = Cluster::empty();
    let settle = |commit: String| {
        dev.ok(&["wait", "--revision", &commit, "--timeout", "3m"])
            .unwrap()
    };
    settle(
        repo.commit_file("kelson/all.yaml", all.concat(), "all")
            .unwrap(),
    );
    for (name, count) in [
        ("Service/web", 4),
        ("Daemon/node", 1),
        ("Stateful/store", 2),
        ("Job/once", 0),
    ] {
        assert_eq!(dev.json(&["restart", name]).unwrap()["generation"], 2);
        dev.ok(&["wait", name, "--timeout", "3m"]).unwrap();
        let mut tasks = dev.running(name).unwrap();
        tasks.retain(|it| it["stop"].is_null());
        assert!(
            tasks.len() == count && tasks.iter().all(|it| it["generation"] == 2),
            "{tasks:?}"
        );
    }
    assert_eq!(dev.ok(&["logs", "once"]).unwrap(), "run 1\n");

    let scaled = repo.commit_edit(
        "kelson/all.yaml",
        "\"instances\":2",
        "\"instances\":3",
        "scale",
    );
    settle(scaled.unwrap());
    let tasks = dev.running("Service/web").unwrap();
    assert_eq!(
        tasks.iter().filter(|it| it["generation"] == 2).count(),
        4,
        "{tasks:?}"
    );
    assert_eq!(dev.drift().unwrap(), Vec::<Value>::new());
}
