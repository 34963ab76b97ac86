//! A framework's component is replaced under its tasks, and its turns are recorded and replayed.

use std::sync::LazyLock;

use kelson_testkit::processes::{self, Signal};
use kelson_testkit::{Look, status};
use serde_json::Value;

use crate::cluster::{Cluster, DEADLINE, text};
use crate::frameworks::component;

/// Writes the framework: a component that differs by its version, and what it is to do wrong.
fn write(cluster: &Cluster, version: u8, fails: &str, more: &str) {
    static BUILT: LazyLock<Vec<u8>> = LazyLock::new(|| component("kelson-test-careless"));
    let mut bytes = BUILT.clone();
    // A custom section, of which the name is all that there is.
    bytes.extend([0, 2, 1, b'0' + version]);
    cluster.repo.write("careless.wasm", bytes).unwrap();
    let manifest = format!(
        "apiVersion: kelson/v1\nkind: Framework\nmetadata: {{name: careless}}\nspec:\n  \
         component: {{path: careless.wasm}}\n  config: {{fails: {fails}}}\n  {more}\n"
    );
    cluster
        .repo
        .write("kelson/careless.yaml", manifest)
        .unwrap();
}

fn add(cluster: &Cluster, name: &str) {
    let manifest = format!(
        "apiVersion: kelson/v1\nkind: Careless\nmetadata: {{name: {name}}}\nspec:\n  \
         run: {{command: sleep, args: [\"600\"]}}\n  resources: {{cpus: 0.01, memory: 16Mi}}\n"
    );
    let file = format!("kelson/{name}.yaml");
    cluster.repo.commit_file(&file, manifest, name).unwrap();
}

/// Waits until an object has a value in its status; gives its message.
fn until(cluster: &Cluster, object: &str, pointer: &str, is_it: impl Fn(&Value) -> bool) -> String {
    let has = |now: &Value| {
        let object = status::object(now, object);
        object.is_some_and(|it| is_it(it.pointer(pointer).unwrap_or(&Value::Null)))
    };
    let what = format!("{pointer} of {object}");
    let now = cluster.dev.wait_until(&what, DEADLINE, has).unwrap();
    text(status::object(&now, object).unwrap(), "/message").to_owned()
}

/// Waits until a command prints a string, whatever its exit code.
fn prints(cluster: &Cluster, command: &[&str], word: &str) -> String {
    let found = cluster.dev.wait_for(word, DEADLINE, |cli| {
        let output = cli.run(command)?.to_string();
        Ok(match output.contains(word) {
            true => Look::Found(output),
            false => Look::NotYet(output),
        })
    });
    found.unwrap()
}

const FRAMEWORK: &str = "Framework/careless";

/// Version 1 with twenty tasks, and their processes.
fn running(fails: &str) -> (Cluster, Vec<u32>) {
    let cluster = Cluster::empty();
    write(&cluster, 1, fails, "");
    add(&cluster, "first");
    until(&cluster, "Careless/first", "/health", |it| it == "Healthy");
    let pids = cluster.pids("Careless/first");
    assert_eq!(pids.len(), 20);
    (cluster, pids)
}

#[test]
fn an_upgrade_is_predicted_held_and_taken_back_and_the_tasks_run_on() {
    let (cluster, pids) = running("nothing");
    write(&cluster, 2, "upgrade", "");
    let plan = cluster.dev.ok(&["plan"]).unwrap();
    assert!(plan.contains("- stop default/first.19"), "{plan}");
    assert!(plan.contains("it stops 20 of 20 running tasks"), "{plan}");
    cluster.repo.commit("it ends all").unwrap();
    let held = until(&cluster, FRAMEWORK, "/reason", |it| it == "Unconfirmed");
    assert_eq!(cluster.pids("Careless/first"), pids);
    write(&cluster, 2, "cannot-read", "");
    let plan = cluster.dev.ok(&["plan"]).unwrap();
    assert!(plan.contains("first is Degraded: it is strange"), "{plan}");
    // This one fails over something that is not there yet.
    write(&cluster, 2, "poison", "");
    let plan = cluster.dev.ok(&["plan"]).unwrap();
    assert!(plan.contains("no task starts or stops"), "{plan}");
    cluster.repo.commit("it seems good").unwrap();
    until(&cluster, FRAMEWORK, "/message", |it| {
        it.to_string().contains("on probation")
    });
    let all = cluster.dev.processes();
    let kernel = all.iter().find(|it| it.is_kelson("kernel")).unwrap();
    assert!(processes::signal(kernel.pid, Signal::KILL));
    add(&cluster, "poison");
    prints(&cluster, &["status"], "poison");
    let why = until(&cluster, FRAMEWORK, "/reason", |it| it == "WentBack");
    assert!(
        why.contains("5 consecutive turns of careless@default"),
        "{why}"
    );
    until(&cluster, "Careless/poison", "/health", |it| it == "Healthy");
    assert_eq!(cluster.pids("Careless/first"), pids);
    // A dry run sees it now.
    write(&cluster, 2, "poison", "probation: 100ms");
    cluster.repo.commit("once more").unwrap();
    let why = until(&cluster, FRAMEWORK, "/reason", |it| it == "Unconfirmed");
    assert!(why.contains("it fails: trapped"), "{why}");
    // The change that the first hold suggested releases it.
    let confirmed = held.split('`').nth(1).unwrap();
    write(
        &cluster,
        2,
        "upgrade",
        &format!("{confirmed}\n  probation: 100ms"),
    );
    cluster.repo.commit("it is meant").unwrap();
    prints(&cluster, &["events"], "has passed its probation");
    let is_replaced = |_: &_| {
        let now = cluster.pids("Careless/first");
        let is_new = now.len() == 20 && now.iter().all(|pid| !pids.contains(pid));
        Ok(if is_new {
            Look::Found(())
        } else {
            Look::NotYet(format!("{now:?}"))
        })
    };
    cluster
        .dev
        .wait_for("new tasks", DEADLINE, is_replaced)
        .unwrap();
}

#[test]
fn a_trap_is_recorded_and_replayed_and_its_workload_is_skipped() {
    let (cluster, pids) = running("poison");
    let replay = ["framework", "replay", "--component", "careless.wasm"];
    prints(
        &cluster,
        &replay,
        "does not record the turns of careless@default",
    );
    cluster
        .dev
        .ok(&["framework", "record", "careless"])
        .unwrap();
    add(&cluster, "second");
    until(&cluster, "Careless/second", "/health", |it| it == "Healthy");
    add(&cluster, "poison");
    prints(&cluster, &["frameworks"], "trapped");
    let saving = [&replay[..], &["--save", "turns", "-o", "wide"]].concat();
    let output = cluster.dev.ok(&saving).unwrap();
    assert!(
        output.contains("launch slot 19") && output.contains("aborted: trapped"),
        "{output}"
    );
    let stepped = cluster
        .dev
        .run(&[&replay[..], &["--step"]].concat())
        .unwrap();
    assert!(
        stepped.to_string().contains("Enter for the next turn"),
        "{stepped}"
    );
    let why = until(&cluster, "Careless/poison", "/health", |it| {
        it == "Degraded"
    });
    assert!(why.contains("trapped"), "{why}");
    let why = until(&cluster, FRAMEWORK, "/reason", |it| {
        it == "WorkloadsIsolated"
    });
    assert!(why.contains("poison"), "{why}");
    until(&cluster, FRAMEWORK, "/health", |it| it == "Degraded");
    prints(&cluster, &["why", FRAMEWORK], "poison");
    let wait = ["wait", FRAMEWORK, "--for", "healthy"];
    cluster.dev.ok(&wait).unwrap();
    // Another scheduler, and no kernel.
    cluster
        .repo
        .write("birds.wasm", component("kelson-test-birds"))
        .unwrap();
    let other = [
        "framework",
        "replay",
        "--from",
        "turns",
        "--component",
        "birds.wasm",
    ];
    let outcome = cluster.dev.run(&other).unwrap();
    assert_eq!(outcome.code, Some(2), "{outcome}");
    assert!(
        outcome.to_string().contains("is of framework careless"),
        "{outcome}"
    );
    let meant = [&other[..], &["careless"]].concat();
    let outcome = cluster.dev.run(&meant).unwrap();
    assert_eq!(outcome.code, Some(1), "{outcome}");
    assert!(outcome.stdout.contains("recorded: "), "{outcome}");
    cluster.dev.ok(&["frameworks", "skip", "poison"]).unwrap();
    until(&cluster, "Careless/poison", "/reason", |it| it == "Skipped");
    add(&cluster, "third");
    until(&cluster, "Careless/third", "/health", |it| it == "Healthy");
    assert_eq!(cluster.pids("Careless/first"), pids);
    cluster
        .dev
        .ok(&["frameworks", "skip", "poison", "--undo"])
        .unwrap();
    prints(&cluster, &["frameworks"], "trapped");
    write(&cluster, 1, "nothing", "");
    cluster.repo.commit("the fix").unwrap();
    until(&cluster, "Careless/poison", "/health", |it| it == "Healthy");
}
