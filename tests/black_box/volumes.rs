//! Data that outlive the tasks which have written them.

use std::path::Path;

use kelson_testkit::manifest::{Service, service};
use kelson_testkit::processes::{self, Signal};
use kelson_testkit::{Cli, Look};

use crate::cluster::{Cluster, DEADLINE, text};

/// A service each of whose tasks writes its id into its volume.
fn db(answer: &str) -> Service {
    service("db")
        .text(answer)
        .noting_starts_in(Path::new("data/starts"))
        .spec_line("volumes: [{name: data, size: 1Mi, path: data}]")
}

impl Cluster {
    /// Waits until so many tasks have written into the volume; all of them are still to be read.
    fn wait_starts(&self, count: usize) {
        let file = "agent/volumes/vol_1/data/starts";
        let file = self.dev.data_dir().join(file);
        let look = |_: &Cli| {
            let starts = std::fs::read_to_string(&file).unwrap_or_default();
            Ok(match starts.lines().count() == count {
                true => Look::Found(()),
                false => Look::NotYet(starts),
            })
        };
        let what = format!("{count} tasks have written");
        self.dev.wait_for(&what, DEADLINE, look).unwrap();
    }
}

#[test]
fn what_a_task_has_written_is_there_after_its_end_an_update_a_restart_and_a_removal() {
    let (mut cluster, _) = Cluster::with(&[("db", db("db 1"))]);
    cluster.wait_starts(1);
    for pid in cluster.pids("Service/db") {
        assert!(processes::signal(pid, Signal::KILL));
    }
    cluster.wait_starts(2);

    let commit = cluster.commit("db", &db("db 2"));
    cluster.dev.settle(&commit).unwrap();
    assert_eq!(cluster.answers("Service/db"), ["db 2"]);
    cluster.wait_starts(3);

    cluster.dev.stop(Signal::INT, DEADLINE).unwrap();
    cluster.dev.start().unwrap();
    cluster.dev.settle(&commit).unwrap();
    cluster.wait_starts(4);

    cluster.commit("web", &service("web"));
    cluster.repo.remove("kelson/db.yaml").unwrap();
    let removal = cluster.repo.commit("db is not wanted any more").unwrap();
    assert!(cluster.dev.cli().confirm_if_destructive(&removal).unwrap());
    let is_orphan = |cli: &Cli| {
        let list = cli.json(&["volumes", "-n", "shop"])?;
        Ok(match text(&list, "/items/0/orphanedAt") {
            "" => Look::NotYet(list.to_string()),
            _ => Look::Found(()),
        })
    };
    let dev = &cluster.dev;
    dev.wait_for("the volume is an orphan", DEADLINE, is_orphan)
        .unwrap();
    // A restored workload owns its volumes before any task mounts them.
    dev.settle(&cluster.commit("db", &db("db 3").instances(0)))
        .unwrap();
    let refused = dev.run(&["volumes", "delete", "vol_1"]).unwrap();
    assert_eq!(refused.code, Some(1), "{refused}");
    let commit = cluster.commit("db", &db("db 3"));
    dev.settle(&commit).unwrap();
    cluster.wait_starts(5);

    let delete = ["volumes", "delete", "vol_1", "-n", "shop"];
    let shown = dev.cli().run(&delete).unwrap();
    assert_eq!(shown.code, Some(1), "{shown}");
    assert!(
        shown.stderr.contains("All its data will be lost"),
        "{shown}"
    );
    dev.cli().ok(&[&delete[..], &["--yes"]].concat()).unwrap();
    let place = dev.data_dir().join("agent/volumes/vol_1");
    let is_gone = |cli: &Cli| {
        let list = cli.json(&["volumes", "-n", "shop"])?;
        Ok(match text(&list, "/items/0/id") {
            "vol_2" if !place.exists() => Look::Found(()),
            _ => Look::NotYet(list.to_string()),
        })
    };
    dev.wait_for("the slot restarts empty", DEADLINE, is_gone)
        .unwrap();
}

#[test]
fn a_renamed_service_runs_on_and_its_next_task_has_the_same_volume() {
    let (cluster, _) = Cluster::with(&[("db", db("db 1"))]);
    let before = cluster.pids("Service/db");
    let renamed = "name: store, lifecycle: {movedFrom: {name: db}},";
    let manifest = db("db 1").yaml().replacen("name: db,", renamed, 1);
    cluster.repo.write("kelson/db.yaml", manifest).unwrap();
    let plan = cluster.dev.cli().ok(&["plan"]).unwrap();
    assert!(plan.contains("metadata.name db → store"), "{plan}");
    let commit = cluster.repo.commit("db is called store").unwrap();
    let status = cluster.dev.settle(&commit).unwrap();
    assert_eq!(
        status["objects"].as_array().map(Vec::len),
        Some(1),
        "{status}"
    );
    assert_eq!(cluster.pids("Service/store"), before);
    assert!(processes::signal(before[0], Signal::KILL));
    cluster.wait_starts(2);

    let history = |name: &str| cluster.dev.run(&["history", name, "-n", "shop"]).unwrap();
    let output = history("store");
    for part in ["shop/db created", "shop/store renamed"] {
        assert!(output.stdout.contains(part), "{output}");
    }
    let repo = &cluster.repo;
    let again = "name: ledger, lifecycle: {movedFrom: {name: store}},";
    let commit = repo.commit_edit("kelson/db.yaml", renamed, again, "store is called ledger");
    cluster.dev.settle(&commit.unwrap()).unwrap();
    let output = history("ledger");
    for part in ["shop/db created", "shop/store renamed"] {
        assert!(output.stdout.contains(part), "{output}");
    }
}
