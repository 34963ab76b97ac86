//! A cluster is lost, and its state and tasks survive in a new one.

use std::fs;
use std::path::Path;

use kelson_testkit::manifest::service;
use kelson_testkit::processes::is_alive;
use kelson_testkit::{Cli, Look, Members, TestRepo, wait_for};
use serde_json::Value;

use crate::cluster::{DEADLINE, file, pid, text};
use crate::members::copy;

/// The only task of an object, once it runs and is healthy.
pub(crate) fn only(cli: &Cli, object: &str) -> Value {
    wait_for("its task runs", DEADLINE, || {
        let mut running = cli.running(object)?;
        let healthy = running.len() == 1 && running[0]["health"] == "healthy";
        Ok(match healthy {
            true => Look::Found(running.remove(0)),
            false => Look::NotYet(format!("{running:?}")),
        })
    })
    .unwrap()
}

/// The only agent, once it is in this state.
fn agent(cli: &Cli, is_so: impl Fn(&Value) -> bool) -> Value {
    wait_for("the agent is so", DEADLINE, || {
        let seen = cli.json(&["agents"])?;
        let agent = &seen["items"][0];
        Ok(match is_so(agent) {
            true => Look::Found(agent.clone()),
            false => Look::NotYet(seen.to_string()),
        })
    })
    .unwrap()
}

pub(crate) fn until(cli: &Cli, command: &[&str], is_so: &dyn Fn(&str) -> bool) {
    wait_for(&command.join(" "), DEADLINE, || {
        let seen = cli.ok(command)?;
        Ok(match is_so(&seen) {
            true => Look::Found(()),
            false => Look::NotYet(seen),
        })
    })
    .unwrap();
}

fn inspect(cli: &Cli, file: &Path) -> Value {
    cli.json(&["snapshot", "inspect", file.to_str().unwrap()])
        .unwrap()
}

/// `7` of `tsk_7`.
fn number(task: &Value) -> u64 {
    let (_, number) = text(task, "/id").split_once('_').unwrap();
    number.parse().unwrap()
}

/// The doctor reports the progress of a killed member, and finds one flipped bit in a copy.
fn assert_doctor_detects_damage(cli: &Cli, data_dir: &str) {
    let doctor = ["doctor", "--data-dir", data_dir];
    let (output, report) = (cli.ok(&doctor).unwrap(), cli.json(&doctor).unwrap());
    let term = report["log"]["lastTerm"].as_u64().unwrap();
    let last = format!("last entry: term {term}, index {}", report["log"]["last"]);
    assert!(output.lines().any(|line| line == last), "{last}: {output}");

    let twin = tempfile::tempdir().unwrap();
    copy(&Path::new(data_dir).join("raft"), &twin.path().join("raft"));
    let segments = fs::read_dir(twin.path().join("raft/log")).unwrap();
    let segment = segments.map(|entry| entry.unwrap().path()).min().unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&segment, bytes).unwrap();
    let doctor = ["doctor", "--data-dir", twin.path().to_str().unwrap()];
    let found = cli.run(&doctor).unwrap();
    assert_eq!(found.code, Some(1), "{found}");
    let name = segment.file_name().unwrap().to_str().unwrap();
    let names_it = |line: &str| line.starts_with("fault: ") && line.contains(name);
    assert!(found.stdout.lines().any(names_it), "{found}");
}

#[test]
fn what_a_lost_cluster_held_and_ran_lives_on_in_a_new_one() {
    let repo = TestRepo::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    repo.write(&file("web"), service("web").yaml()).unwrap();
    repo.commit("web").unwrap();
    let mut members = Members::raise(1).unwrap();
    members.kill(0).unwrap();
    let follow = ["--repo", repo.path().to_str().unwrap()];
    members.run_with(0, &follow).unwrap();
    members.wait_listening(0).unwrap();
    let machine = members.join_agent(&[]).unwrap();
    let old = members.cli();
    let web = only(&old, "Service/web");
    let known = agent(&old, |agent| agent["state"] == "ready");

    // Through the API, of a cluster that keeps running.
    let saved = folder.path().join("saved");
    old.ok(&["snapshot", "save", saved.to_str().unwrap()])
        .unwrap();
    repo.write(&file("late"), service("late").yaml()).unwrap();
    repo.commit("late").unwrap();
    let late = only(&old, "Service/late");

    // Offline, of the only survivor, and not of a running member: nothing is left of that attempt.
    let survivor = folder.path().join("survivor");
    let data_dir = members.data_dir(0).unwrap().to_str().unwrap().to_owned();
    let save = ["snapshot", "save", survivor.to_str().unwrap()];
    let save = [&save[..], &["--data-dir", data_dir.as_str()]].concat();
    assert!(old.ok(&save).is_err());
    assert!(!folder.path().join("survivor.part").exists());
    members.kill(0).unwrap();
    assert_doctor_detects_damage(&old, &data_dir);
    old.ok(&save).unwrap();
    let (before, after) = (inspect(&old, &saved), inspect(&old, &survivor));
    assert_eq!(before["cluster"], after["cluster"]);
    let more = |count: &str| after[count].as_u64().unwrap() - before[count].as_u64().unwrap();
    assert_eq!((more("objects"), more("tasks")), (1, 1), "{before} {after}");

    members.restore(&saved).unwrap();
    let new = members.cli();
    // It is another cluster, which does not trust the old one's credentials.
    let address = members.addresses();
    let known_before = old.run(&["--addr", &address, "status"]).unwrap();
    assert_eq!(known_before.code, Some(2), "{known_before}");
    let away = agent(&new, |agent| agent["state"] == "unreachable");
    assert_eq!(away["id"], known["id"]);
    let why = new.ok(&["why", "-n", "shop", "Service/web"]).unwrap();
    assert!(why.contains("--take-over"), "{why}");

    // Its agent does not come by itself, and not by a token alone.
    members.kill_agent(machine).unwrap();
    let token = members.token(&["--role", "agent"]).unwrap();
    let here = members.agent_dir(machine).unwrap().to_str().unwrap();
    let join = ["agent", "join", &address, "--token", &token];
    let refused = new
        .run(&[&join[..], &["--data-dir", here]].concat())
        .unwrap();
    assert_eq!(refused.code, Some(5), "{refused}");
    assert!(refused.stderr.contains("--take-over"), "{refused}");
    members.take_over(machine).unwrap();
    let reported = |agent: &Value| {
        agent["strangers"]
            .as_array()
            .is_some_and(|all| !all.is_empty())
    };
    let back = agent(&new, reported);
    assert_eq!(
        (&back["id"], &back["state"]),
        (&known["id"], &"ready".into())
    );
    let unknown = &back["strangers"][0];
    assert_eq!(unknown["id"], late["id"], "{back}");
    assert!(
        text(unknown, "/name").contains("Service shop/late"),
        "{back}"
    );

    // Known tasks keep running, and so do unknown ones until a user stops them.
    let still = only(&new, "Service/web");
    assert_eq!((&still["id"], pid(&still)), (&web["id"], pid(&web)));
    assert!(is_alive(pid(&late)));
    new.ok(&["stop", text(&late, "/id")]).unwrap();
    agent(&new, |agent| agent["strangers"].is_null());
    assert!(!is_alive(pid(&late)) && is_alive(pid(&web)));

    // No id is given twice, whatever the old cluster has given since it was saved.
    new.ok(&["stop", text(&web, "/id")]).unwrap();
    let next = wait_for("another task runs", DEADLINE, || {
        let running = new.running("Service/web")?;
        let next = running.into_iter().find(|task| task["id"] != web["id"]);
        Ok(next.map_or(Look::NotYet("not yet".into()), Look::Found))
    })
    .unwrap();
    assert!(number(&next) > 1_000_000, "{next}");
}

#[test]
fn a_singleton_that_moved_after_the_backup_does_not_run_twice() {
    restore_a_moved_singleton(true);
}

#[test]
fn a_singleton_on_an_agent_that_the_backup_lacks_does_not_run_twice() {
    restore_a_moved_singleton(false);
}

fn restore_a_moved_singleton(is_agent_known: bool) {
    let (repo, folder) = (TestRepo::init().unwrap(), tempfile::tempdir().unwrap());
    let starts = folder.path().join("starts");
    let script = format!(
        "sh, args: [-c, 'echo >>{}; exec sleep 1000']",
        starts.display()
    );
    let manifest = crate::upgrade::SLEEPER.replace("sleep, args: [\"100000\"]", &script);
    repo.commit_file(&file("web"), manifest, "web").unwrap();
    let mut members = Members::following(repo.path(), 1).unwrap();
    let first = members.join_agent(&[]).unwrap();
    let old = members.cli();
    let original = only(&old, "Service/web");
    let home = agent(&old, |agent| agent["state"] == "ready");
    let saved = folder.path().join("saved");
    let save = ["snapshot", "save", saved.to_str().unwrap()];
    old.ok(&save).unwrap();
    let second = members.join_agent(&[]).unwrap();
    until(&old, &["agents"], &|seen| {
        seen.matches("ready").count() == 2
    });
    let remedy = if is_agent_known {
        old.ok(&save).unwrap();
        "may still run it"
    } else {
        "kelson snapshot finish"
    };
    old.ok(&["agents", "drain", text(&home, "/id")]).unwrap();
    // An agent that still has the task's exit status would not start it anyway.
    let record = members
        .agent_dir(first)
        .unwrap()
        .join("tasks")
        .join(text(&original, "/id"));
    until(&old, &["agents"], &|_| !record.exists());
    let moved = only(&old, "Service/web");

    members.kill(0).unwrap();
    members.restore(&saved).unwrap();
    let new = members.cli();
    let stop = format!("kelson stop {}", text(&moved, "/id"));
    for (machine, why) in [(first, remedy), (second, &stop)] {
        members.kill_agent(machine).unwrap();
        members.take_over(machine).unwrap();
        until(&new, &["why", "-n", "shop", "Service/web"], &|seen| {
            seen.contains(why)
        });
    }
    assert!(is_alive(pid(&moved)) && new.running("Service/web").unwrap().is_empty());
    assert_eq!(fs::read_to_string(&starts).unwrap().lines().count(), 2);
    new.ok(&["stop", text(&moved, "/id")]).unwrap();
    assert!(is_alive(pid(&only(&new, "Service/web"))) && !is_alive(pid(&moved)));
}

#[test]
fn a_job_that_had_finished_does_not_run_beside_its_rerun_on_an_unknown_agent() {
    let (repo, folder) = (TestRepo::init().unwrap(), tempfile::tempdir().unwrap());
    let (starts, saved) = (folder.path().join("starts"), folder.path().join("saved"));
    // Only the first run ends.
    let script = format!(
        "echo >>{0}; [ $$(wc -l <{0}) = 1 ] || exec sleep 1000",
        starts.display()
    );
    let commit = |trigger: &str| {
        let manifest = format!(
            "apiVersion: kelson/v1\nkind: Job\nmetadata: {{name: once, namespace: shop}}\n\
            spec: {{trigger: {trigger}, run: {{command: sh, args: [-c, '{script}']}}}}\n"
        );
        repo.commit_file(&file("once"), manifest, trigger).unwrap();
    };
    let reports = |cli: &Cli, text: &str| {
        wait_for(text, DEADLINE, || {
            let seen = cli.run(&["status", "-n", "shop", "-o", "json", "once"])?;
            Ok(match seen.stdout.contains(text) {
                true => Look::Found(()),
                false => Look::NotYet(seen.to_string()),
            })
        })
        .unwrap();
    };
    commit("first");
    let mut members = Members::following(repo.path(), 1).unwrap();
    let known = members.join_agent(&[]).unwrap();
    let old = members.cli();
    reports(&old, "Complete");
    let home = agent(&old, |agent| agent["state"] == "ready");
    old.ok(&["snapshot", "save", saved.to_str().unwrap()])
        .unwrap();
    let unknown = members.join_agent(&[]).unwrap();
    old.ok(&["agents", "drain", text(&home, "/id")]).unwrap();
    commit("second");
    let rerun = only(&old, "Job/once");

    members.restore(&saved).unwrap();
    let new = members.cli();
    members.kill_agent(known).unwrap();
    members.take_over(known).unwrap();
    agent(&new, |agent| agent["state"] == "ready");
    // The new cluster finds the second commit, and begins that run again.
    reports(&new, "kelson snapshot finish");
    members.kill_agent(unknown).unwrap();
    members.take_over(unknown).unwrap();
    reports(&new, &format!("kelson stop {}", text(&rerun, "/id")));
    new.ok(&["snapshot", "finish"]).unwrap();
    assert_eq!(fs::read_to_string(&starts).unwrap().lines().count(), 2);
    new.ok(&["stop", text(&rerun, "/id")]).unwrap();
    assert!(is_alive(pid(&only(&new, "Job/once"))) && !is_alive(pid(&rerun)));
}

const DATABASE: &str = "
apiVersion: kelson/v1
kind: Stateful
metadata: {name: NAME, namespace: shop}
spec:
  groups: [{name: db, count: 2, primary: {}}]
  minHealthyTime: 100ms
  tasks:
    - name: server
      group: db
      run: {command: sh, args: [-c, 'echo ${MEMBER} ${ROLE} ${PRIMARY_EPOCH} >>LOG; exec sleep 1000']}
      ports: [{name: sql}]
      health: {command: {command: 'true'}, interval: 200ms}
      readiness: {command: {command: 'true'}, interval: 200ms}
      volumes: [{name: data, size: 1Mi, path: data}]
";

#[test]
fn a_primary_that_was_replaced_after_the_backup_does_not_return() {
    let (repo, folder) = (TestRepo::init().unwrap(), tempfile::tempdir().unwrap());
    for name in ["same", "changed"] {
        let log = folder.path().join(name);
        let manifest = DATABASE
            .replace("NAME", name)
            .replace("LOG", log.to_str().unwrap());
        repo.commit_file(&file(name), manifest, name).unwrap();
    }
    let starts = |name| fs::read_to_string(folder.path().join(name)).unwrap();
    let reports = |cli: &Cli, name: &str, text: &str| {
        wait_for(text, DEADLINE, || {
            let seen = cli
                .run(&["status", "-n", "shop", "-o", "json", name])?
                .stdout;
            Ok(if seen.contains(text) {
                Look::Found(())
            } else {
                Look::NotYet(seen)
            })
        })
        .unwrap();
    };
    let promote = |cli: &Cli, member: &str, force: bool| {
        let arguments =
            serde_json::json!({"name": "changed", "member": member, "force": force}).to_string();
        cli.ok(&[
            "framework",
            "call",
            "-n",
            "shop",
            "stateful",
            "promote",
            &arguments,
        ])
    };
    let mut members = Members::following(repo.path(), 1).unwrap();
    let machine = members.join_agent(&[]).unwrap();
    let old = members.cli();
    reports(&old, "same", "db-0 is the primary");
    reports(&old, "changed", "db-0 is the primary");
    let saved = folder.path().join("saved");
    old.ok(&["snapshot", "save", saved.to_str().unwrap()])
        .unwrap();
    promote(&old, "db-1", false).unwrap();
    reports(&old, "changed", "db-1 is the primary");
    let (unmanaged, before) = (old.running("Stateful/changed").unwrap(), starts("changed"));

    members.restore(&saved).unwrap();
    let new = members.cli();
    reports(&new, "same", "PrimaryUnverified");
    members.kill_agent(machine).unwrap();
    members.take_over(machine).unwrap();
    agent(&new, |agent| !agent["strangers"].is_null());
    for task in &unmanaged {
        new.ok(&["stop", text(task, "/id")]).unwrap();
    }
    agent(&new, |agent| agent["strangers"].is_null());
    new.ok(&["snapshot", "finish"]).unwrap();
    reports(&new, "same", "db-0 is the primary");
    assert_eq!(starts("same").lines().count(), 2);
    reports(&new, "changed", "PrimaryUnverified");
    assert!(promote(&new, "db-0", false).is_err());
    promote(&new, "db-1", true).unwrap();
    reports(&new, "changed", "db-1 is the primary");
    let after = starts("changed").replace(&before, "");
    assert!(
        after.starts_with("db-1 primary") && !after.contains("db-0 primary"),
        "{after}"
    );
    assert!(
        after
            .lines()
            .all(|line| before.lines().all(|old| old != line)),
        "an epoch is reused: {after}"
    );
}
