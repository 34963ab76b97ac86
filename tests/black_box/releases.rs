//! New versions, good and bad.

use std::path::Path;

use kelson_testkit::manifest::service;
use kelson_testkit::{Look, Visitor, status};

use crate::cluster::{Cluster, DEADLINE, file, text};
use crate::jobs::lines;
use crate::sources::Two;

#[test]
fn a_service_scales_up_and_down_and_keeps_the_tasks_it_has() {
    let (cluster, _) = Cluster::with(&[("web", service("web").instances(2))]);
    let two = cluster.pids("Service/web");
    let commit = cluster.commit("web", &service("web").instances(4));
    cluster.dev.settle(&commit).unwrap();
    let four = cluster.pids("Service/web");
    assert_eq!(four.len(), 4);
    assert!(
        two.iter().all(|pid| four.contains(pid)),
        "scaling replaced a task: {two:?} {four:?}"
    );
    let commit = cluster.commit("web", &service("web").instances(1));
    cluster.dev.settle(&commit).unwrap();
    cluster
        .dev
        .wait_for("one task is left", DEADLINE, |_| {
            let left = cluster.pids("Service/web");
            Ok(if left.len() == 1 {
                Look::Found(())
            } else {
                Look::NotYet(format!("{left:?}"))
            })
        })
        .unwrap();
    assert!(four.contains(cluster.pids("Service/web").first().unwrap()));
}

#[test]
fn a_rolling_update_loses_no_request() {
    let (cluster, _) = Cluster::with(&[("web", service("web").instances(2))]);
    let visitor = Visitor::start(cluster.dev.cli().clone(), "Service/web", "http", "/");
    let commit = cluster.commit("web", &service("web").instances(2).text("web 2"));
    cluster.dev.settle(&commit).unwrap();
    assert_eq!(cluster.answers("Service/web"), ["web 2", "web 2"]);
    let visits = visitor.finish().unwrap();
    assert_eq!(visits.failures, Vec::<String>::new());
    assert!(
        visits
            .answers
            .keys()
            .all(|answer| answer == "web 1" || answer == "web 2"),
        "{visits:?}"
    );
    assert!(visits.answered() > 0);
}

#[test]
fn a_version_that_never_gets_healthy_is_rolled_back_and_quarantined_until_git_changes() {
    let good = service("web").instances(2).progress_deadline("3s");
    let (cluster, _) = Cluster::with(&[("web", good.clone())]);
    let bad = cluster.commit("web", &good.clone().text("web 2").args(["--unhealthy"]));
    cluster
        .dev
        .wait_until("it is rolled back", DEADLINE, |now| {
            status::object(now, "Service/web").is_some_and(|web| {
                text(web, "/reason") == "RolledBack"
                    && text(web, "/health") == "Degraded"
                    && text(web, "/sync") == "OutOfSync"
                    && text(web, "/rollout/state") == "rolledBack"
            })
        })
        .unwrap();
    let waited = cluster
        .dev
        .run(&[
            "wait",
            "Service/web",
            "-n",
            "shop",
            "--for",
            "synced",
            "--revision",
            &bad,
            "--timeout",
            "60s",
        ])
        .unwrap();
    assert_eq!(waited.code, Some(1), "{waited}");
    assert!(
        cluster
            .answers("Service/web")
            .iter()
            .all(|answer| answer == "web 1")
    );
    let fixed = cluster.commit("web", &good.text("web 3"));
    cluster.dev.settle(&fixed).unwrap();
    assert_eq!(cluster.answers("Service/web"), ["web 3", "web 3"]);
}

#[test]
fn a_task_that_exits_by_itself_is_replaced_with_back_off_and_is_no_drift() {
    // A crash loop is Degraded, so this cannot wait for the Service to be healthy.
    let cluster = Cluster::empty();
    let web = service("web").args(["--crash-after", "500ms", "--exit", "7"]);
    cluster
        .repo
        .commit_file("kelson/web.yaml", web.yaml(), "web")
        .unwrap();
    let exited = cluster
        .dev
        .wait_for(
            "a task has exited and another one has come",
            DEADLINE,
            |cli| {
                let tasks = cli.json(&["tasks", "-A"])?;
                let exited = tasks
                    .pointer("/items")
                    .and_then(|items| items.as_array())
                    .into_iter()
                    .flatten()
                    .find(|task| task.pointer("/exit/code").is_some_and(|code| code == 7));
                Ok(exited
                    .cloned()
                    .map_or_else(|| Look::NotYet(tasks.to_string()), Look::Found))
            },
        )
        .unwrap();
    cluster
        .dev
        .wait_for("another task has come", DEADLINE, |cli| {
            let running = cli.running("Service/web")?;
            let is_other = running
                .iter()
                .any(|task| task.get("id") != exited.get("id"));
            Ok(if is_other {
                Look::Found(())
            } else {
                Look::NotYet(format!("{running:?}"))
            })
        })
        .unwrap();
    assert_eq!(
        cluster.dev.drift().unwrap(),
        Vec::<serde_json::Value>::new()
    );
}

#[test]
fn a_canary_waits_until_a_person_promotes_it_which_a_pause_forbids() {
    let cluster = Cluster::empty();
    let commit = |seconds: u32| {
        let manifest = format!(
            "apiVersion: kelson/v1\nkind: Service\nmetadata: {{name: web}}\nspec:\n  instances: 2\n  run: {{command: sleep, args: [\"{seconds}\"]}}\n  update: {{minHealthyTime: 100ms, steps: [{{share: 1}}]}}\n"
        );
        cluster.repo.write("kelson/web.yaml", manifest).unwrap();
        cluster.repo.commit("a version").unwrap();
    };
    let wait = ["wait", "web", "--revision", "HEAD"];
    commit(600);
    cluster.dev.ok(&wait).unwrap();
    commit(700);
    let outcome = cluster.dev.run(&wait).unwrap();
    assert_eq!(outcome.code, Some(1), "{outcome}");
    assert!(outcome.to_string().contains("rollout promote"), "{outcome}");
    cluster.dev.ok(&["rollout", "pause", "web"]).unwrap();
    let outcome = cluster.dev.run(&["rollout", "promote", "web"]).unwrap();
    assert!(outcome.stderr.contains("resume it first"), "{outcome}");
    cluster.dev.ok(&["rollout", "resume", "web"]).unwrap();
    let output = cluster.dev.ok(&["rollout", "promote", "web"]).unwrap();
    assert_eq!(output, "web is promoted past step 1 of 1\n");
    cluster.dev.ok(&wait).unwrap();
    let outcome = cluster.dev.run(&["rollout", "promote", "web"]).unwrap();
    assert_eq!(outcome.code, Some(5), "{outcome}");
    assert!(!outcome.to_string().contains("author"), "{outcome}");
}

#[test]
fn the_built_in_prober_lets_one_version_of_a_group_pass_and_gives_the_next_one_up() {
    let cluster = Cluster::empty();
    let release = |variables: &str| {
        let manifest = format!(
            "apiVersion: kelson/v1
kind: Service
metadata: {{name: web}}
spec:
  run: {{command: example-http, env: {{{variables}}}}}
  ports: [{{name: http}}]
  health: {{tcp: {{port: http}}, interval: 200ms}}
  sidecars: [{{name: side, run: {{command: sleep, args: ['600']}}}}]
  actions:
    - name: answers
      run:
        command: kelson
        args: [probe, '${{TARGETS_HTTP}}', --path, /env/CART, --times, '1', --timeout, 30s]
    - {{name: greet, run: {{command: sh, args: [-c, 'echo hello >${{TO}}'], env: {{TO: nobody}}}}}}
  update: {{minHealthyTime: 100ms, steps: [{{share: 1, gates: [answers]}}]}}"
        );
        cluster
            .repo
            .commit_file("kelson/web.yaml", manifest, "a version")
            .unwrap();
        cluster
            .dev
            .run(&["wait", "web", "--revision", "HEAD"])
            .unwrap()
    };
    for good in ["CART: one", "CART: two"] {
        let outcome = release(good);
        assert_eq!(outcome.code, Some(0), "{outcome}");
    }
    // An action that is no gate is run manually.
    let file = tempfile::NamedTempFile::new().unwrap();
    let to = format!("TO={}", file.path().display());
    cluster.dev.ok(&["run", "web", "greet", &to]).unwrap();
    assert_eq!(lines(file.path(), 1), ["hello"]);
    let outcome = release("");
    assert_eq!(outcome.code, Some(1), "{outcome}");
    assert!(outcome.to_string().contains("answers"), "{outcome}");
}

/// A Service that adds a word to `log` in a folder when it starts. It is ready after that, unless
/// the folder has `shut-NAMESPACE`.
fn noting(folder: &Path, (namespace, name): (&str, &str), lifecycle: &str, word: &str) -> String {
    let folder = folder.display();
    format!(
        "apiVersion: kelson/v1
kind: Service
metadata: {{name: {name}, namespace: {namespace}, lifecycle: {{{lifecycle}}}}}
spec:
  run: {{command: sh, args: [-c, 'echo {word} >> {folder}/log; touch up; exec sleep 86400']}}
  readiness:
    command: {{command: sh, args: [-c, 'test -e up -a ! -e {folder}/shut-{namespace}']}}
    interval: 100ms
    timeout: 60s
  resources: {{cpus: 0.02, memory: 32Mi}}
  update: {{minHealthyTime: 100ms}}
"
    )
}

/// A hook that adds its name to `log` in a folder, and ends with this code.
fn hook(folder: &Path, name: &str, when: &str, code: u8) -> String {
    let folder = folder.display();
    format!(
        "apiVersion: kelson/v1
kind: Job
metadata: {{name: {name}, namespace: shop, lifecycle: {{hook: {when}}}}}
spec:
  run: {{command: sh, args: [-c, 'echo {name} >> {folder}/log; exit {code}']}}
  resources: {{cpus: 0.02, memory: 32Mi}}
  retries: 0
"
    )
}

#[test]
fn processes_start_in_the_order_of_waves_and_hooks_and_one_that_moves_is_ready_before_it_ends() {
    let (two, temporary) = (Two::new("apply: atomic"), tempfile::tempdir().unwrap());
    let folder = temporary.path();
    let write = |name: &str, text: String| two.remote.write(&file(name), text).unwrap();
    let push = |message: &str| {
        let commit = two.remote.commit(message).unwrap();
        two.ok("source fetch shop");
        commit
    };
    let mut all: Vec<&str> = Vec::new();
    let mut have_started = |more: &'static str| {
        all.extend(more.split_whitespace());
        assert_eq!(lines(&folder.join("log"), all.len()), all);
    };
    let webs = || two.cluster.pids("Service/web");
    write("db", noting(folder, ("shop", "db"), "wave: -1", "db"));
    write("web", noting(folder, ("shop", "web"), "", "web-1"));
    write("migrate", hook(folder, "migrate", "before", 0));
    write("smoke", hook(folder, "smoke", "after", 0));
    write("alarm", hook(folder, "alarm", "onFailure", 0));
    two.healthy(&push("all of it"));
    have_started("db migrate web-1 smoke");
    let first = webs();

    write("web", noting(folder, ("shop", "web"), "", "web-2"));
    write("bad", "kind: [".to_owned());
    let faulty = push("a fault beside a change");
    assert_ne!(two.held("Atomic")["applied"], faulty);
    have_started("");

    two.remote.remove(&file("bad")).unwrap();
    write("migrate", hook(folder, "migrate", "before", 1));
    push("a hook that fails");
    have_started("migrate alarm");
    two.until("the hook is named as the cause", |it| {
        let kept = it["kept"].to_string();
        kept.contains("retry it with `kelson jobs run migrate -n shop`")
    });
    assert_eq!(webs(), first);

    write("migrate", hook(folder, "migrate", "before", 0));
    two.healthy(&push("the hook is mended"));
    have_started("migrate web-2 smoke");

    let shut = folder.join("shut-store");
    std::fs::write(&shut, "").unwrap();
    let moved = "movedFrom: {namespace: shop}";
    write("web", noting(folder, ("store", "web"), moved, "web-3"));
    let commit = push("web moves");
    have_started("migrate web-3");
    let run_in = |namespaces: &[&str]| {
        let look = |cli: &kelson_testkit::Cli| {
            let tasks = cli.running("Service/web")?;
            let found = tasks.iter().map(|it| text(it, "/workload/namespace"));
            let mut found: Vec<&str> = found.collect();
            found.sort_unstable();
            Ok(match found == namespaces {
                true => Look::Found(()),
                false => Look::NotYet(format!("{tasks:?}")),
            })
        };
        two.cluster
            .dev
            .wait_for("web runs there", DEADLINE, look)
            .unwrap();
    };
    run_in(&["shop", "store"]);
    let why = two.ok("why Service/web");
    assert!(why.contains("once Service store/web is healthy"), "{why}");
    std::fs::remove_file(shut).unwrap();
    two.healthy(&commit);
    run_in(&["store"]);
    have_started("smoke");
}
