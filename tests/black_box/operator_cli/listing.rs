//! Kinds, selectors, `describe`, `events --since` and `rollout status`.

use kelson_api_client::Client;
use kelson_model::report::{StatusReport, TaskList};
use kelson_model::view::{List, ObjectView};
use kelson_testkit::Cli;

use super::support::{SLEEPER, check};
use crate::cluster::{Cluster, text};
use crate::images::manifest;

fn names(cli: &Cli, line: &str) -> String {
    let list = cli.json(&Vec::from_iter(line.split(' '))).unwrap();
    let items = list
        .get("items")
        .or(list.get("objects"))
        .unwrap()
        .as_array()
        .unwrap();
    let mut names = Vec::from_iter(
        items
            .iter()
            .map(|it| text(it.get("metadata").unwrap_or(it), "/name")),
    );
    names.sort_unstable();
    names.join(" ")
}

/// The cluster has three objects with one task each.
fn assert_pages_are_complete(address: &str) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = Client::new(address.parse().unwrap()).unwrap();
    for rows in 1..=4 {
        let tasks: TaskList = runtime.block_on(client.pages(&[], rows)).unwrap();
        let ids = Vec::from_iter(tasks.items.iter().map(|it| it.id.as_str()));
        assert_eq!(ids, ["tsk_1", "tsk_2", "tsk_3"], "{rows}");
        let status: StatusReport = runtime.block_on(client.pages(&[], rows)).unwrap();
        let names = Vec::from_iter(status.objects.iter().map(|it| it.name.as_str()));
        assert_eq!(names, ["logs", "daemon", "web"], "{rows}");
        let objects: List<ObjectView> = runtime.block_on(client.pages(&[], rows)).unwrap();
        let listed = Vec::from_iter(objects.items.iter().map(|it| it.metadata.name.as_str()));
        assert_eq!(listed, names, "{rows}");
    }
    let unknown = [("colour", "red")];
    let listed = runtime.block_on(client.list::<TaskList>(&[], &unknown));
    assert!(listed.unwrap_err().message.contains("colour"));
}

#[test]
fn objects_tasks_and_agents_are_listed_selected_and_described() {
    let Cluster { repo, dev } = &Cluster::empty();
    let all = [
        manifest("Service", "web, labels: {team: shop}", SLEEPER),
        manifest("Service", "daemon, labels: {team: data}", SLEEPER),
        manifest("Daemon", "logs, labels: {team: shop}", SLEEPER),
    ];
    repo.commit_file("kelson/all.yaml", all.concat(), "deploy")
        .unwrap();
    dev.ok(&["wait", "--revision", "HEAD", "--timeout", "3m"])
        .unwrap();
    assert_pages_are_complete(dev.address());
    let (node, logs) = (names(dev, "agents"), names(dev, "tasks logs"));
    for (line, expected) in [
        ("get services", "daemon web"),
        ("get Service -l team=shop", "web"),
        ("get daemons", "logs"),
        ("get policies", ""),
        ("get nodes", &node),
        ("get tasks -l team=data", "daemon.0"),
        ("tasks web Service/web logs", &format!("{logs} web.0")),
        ("status web", "web"),
        ("status -l team -l team!=data", "logs web"),
        ("top -l team=data", "daemon.0"),
        ("agents -l zone=mars", ""),
        (&format!("tasks web --agent {node}"), "web.0"),
    ] {
        assert_eq!(names(dev, line), expected, "{line}");
    }
    for (line, id_column) in [("tasks", 5), ("top", 3)] {
        let table = dev.ok(&[line]).unwrap();
        let mut lines = table.lines().map(str::split_whitespace);
        let (heads, row) = (lines.next().unwrap(), lines.next().unwrap());
        let cells = Vec::from_iter(heads.zip(row));
        assert_eq!(cells.get(id_column), Some(&("AGENT", "agt_1")), "{table}");
        assert!(cells.contains(&("AGENT-NAME", node.as_str())), "{table}");
    }
    let label = format!("agt_1 ({node})");
    let task = text(&dev.json(&["describe", "web.0"]).unwrap(), "/task/id").to_owned();
    for (line, code, expected) in [
        ("get daemon", 0, "kind: Service"),
        ("get service web", 0, "name: web"),
        ("get wbe", 5, "did you mean"),
        ("get Servcie", 2, "did you mean Service?"),
        ("get Servcies web", 2, "did you mean Service?"),
        ("get servcie", 5, "did you mean the kind Service?"),
        ("get Web", 2, "did you mean Service default/web?"),
        ("get web -l team=shop", 2, "filters lists"),
        ("get -l =", 2, "selector"),
        ("top -o json", 0, "\"agt_1\""),
        ("tasks --agent absent", 5, "not found"),
        (&format!("describe {task}"), 0, &label),
        (&format!("describe {node}"), 0, "web.0"),
        ("describe agent agt_1", 0, "Capacity:"),
        ("describe service web", 0, "Specification"),
        ("describe agt_9", 5, "not found"),
        ("describe web.9", 5, "not found"),
        ("describe wbe", 5, "did you mean"),
        ("wait Service/wbe --timeout 40s", 5, "did you mean"),
        ("events web --since 1h", 0, "default/web"),
        (
            "events --since 2999-01-01T00:00:00Z -o yaml",
            0,
            "items: []",
        ),
        ("events --since 999999 -o yaml", 0, "items: []"),
        ("events --since soon", 2, "a duration"),
        ("restart web", 0, "generation 2"),
        ("rollout status web", 0, "rollout complete, generation 2"),
        ("rollout status absent", 5, "not found"),
        ("explain Unknown", 5, "Stateful"),
    ] {
        check(dev, line, code, expected);
    }
}
