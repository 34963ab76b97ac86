//! `kind: Cluster`: commits upgrade a running cluster to the next version, and roll it back.

use std::path::{Path, PathBuf};
use std::process::Command;

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_testkit::processes::is_alive;
use kelson_testkit::{Cli, Look, Members, TestRepo, programs, wait_for};
use serde_json::json;

use crate::cluster::{DEADLINE, file, pid, text};
use crate::upgrade::{SLEEPER, note, running};

/// Prints its version. As a member, it exits once it has seen that it is watched.
const DYING: &str = r#"#!/bin/sh
while [ "$1" != cluster ]; do
  read -r children < /proc/$$/task/$$/children
  for child in $children; do grep -qs watch-trial /proc/$child/cmdline && exit 1; done
done
echo '{"version": "7.0.0", "supports": {"oldest": 0, "newest": NEWEST}}'
"#;

/// A build without its symbols, which are most of what would be hashed and copied.
fn stripped(build: &Path, to: PathBuf) -> PathBuf {
    let strip = Command::new("strip").arg("-o").arg(&to).arg(build).status();
    assert!(strip.unwrap().success());
    to
}

/// The file that a process runs.
fn file_of(pid: Option<u32>) -> PathBuf {
    std::fs::read_link(format!("/proc/{}/exe", pid.unwrap())).unwrap()
}

fn until(what: &str, is_so: impl Fn() -> bool) {
    let look = || match is_so() {
        true => Look::Found(()),
        false => Look::NotYet(String::new()),
    };
    wait_for(what, DEADLINE, || Ok(look())).unwrap();
}

/// The messages of the events with a reason.
fn events(cli: &Cli, reason: &str) -> Vec<String> {
    let all = cli.json(&["events"]).unwrap();
    let all = all["items"].as_array().unwrap().iter();
    let meant = all.filter(|event| text(event, "/reason") == reason);
    meant.map(|it| text(it, "/message").to_owned()).collect()
}

#[test]
fn a_commit_upgrades_a_member_and_an_agent_in_place_and_a_program_that_fails_halts_it() {
    upgrade(1, false, Newer::ClusterVersion);
}

#[test]
fn a_commit_upgrades_to_a_release_of_the_same_cluster_version() {
    upgrade(1, false, Newer::Release);
}

#[test]
fn commits_upgrade_three_members_and_take_them_back_until_that_has_soaked() {
    upgrade(3, true, Newer::ClusterVersion);
}

#[test]
fn a_program_on_trial_that_is_not_taken_or_ends_with_an_error_becomes_the_one_before() {
    let desk = tempfile::tempdir().unwrap();
    let (kelson, digest) = (programs::kelson().unwrap(), "7".repeat(64));
    let folder = desk.path().join("data/programs");
    std::fs::create_dir_all(folder.join(&digest)).unwrap();
    std::os::unix::fs::symlink(&kelson, folder.join(&digest).join("kelson")).unwrap();
    let trust = desk.path().join("data/trust");
    std::fs::create_dir(&trust).unwrap();
    std::fs::write(trust.join("signer"), format!("ed25519:{digest}")).unwrap();
    let cli = Cli::new(&kelson, None, desk.path());
    let lonely = ["agent", "--data-dir", "data", "--kernel", "127.0.0.1:1"];
    let wrong = ["kernel", "--dev", "--data-dir=data", "--listen", "nowhere"];
    for (args, patience, why) in [
        (lonely, "1s", "did not confirm it"),
        (wrong, "1h", "nowhere"),
    ] {
        let trial = json!({"trial": {
            "digest": format!("sha256:{digest}"), "given": 5, "patience": patience,
            "former": "/bin/echo",
        }});
        std::fs::write(folder.join("programs.json"), trial.to_string()).unwrap();
        assert_eq!(cli.ok(&args).unwrap().trim(), args.join(" "));
        let record = std::fs::read_to_string(folder.join("programs.json")).unwrap();
        assert!(record.contains(why), "{record}");
    }
}

#[test]
fn a_program_that_hangs_on_trial_is_killed_and_one_whose_trial_is_over_is_not() {
    let desk = tempfile::tempdir().unwrap();
    std::fs::create_dir(desk.path().join("programs")).unwrap();
    let digest = format!("sha256:{}", "7".repeat(64));
    let trial = json!({"digest": digest, "given": 5, "patience": "1s", "former": "/bin/echo"});
    for (record, code) in [
        (json!({"trial": trial}), None),
        (json!({"installed": digest}), Some(7)),
    ] {
        let file = desk.path().join("programs/programs.json");
        std::fs::write(file, record.to_string()).unwrap();
        let mut parent = kelson_testkit::command("sh");
        parent.args(["-c", r#""$0" watch-trial "$1" $$ 1; exit 7"#]);
        parent.arg(programs::kelson().unwrap()).arg(desk.path());
        assert_eq!(parent.status().unwrap().code(), code);
    }
}

#[test]
fn a_newer_binary_on_the_host_runs_unless_a_cluster_names_another() {
    let desk = tempfile::tempdir().unwrap();
    let old = stripped(&programs::kelson().unwrap(), desk.path().join("old"));
    let new = stripped(&old, desk.path().join("new"));
    programs::restamp(&new, "1000.0.0").unwrap();
    let offline = Cli::new(&old, None, desk.path());
    let signer = offline.ok(&["cluster", "key", "key"]).unwrap();
    let repo = TestRepo::init().unwrap();
    repo.commit_file("kelson/README.md", "", "first").unwrap();
    let mut members = Members::pinning(&old, signer.trim(), repo.path(), 1).unwrap();
    let (agent, cli) = (members.join_agent(&[]).unwrap(), members.cli());
    let version = env!("CARGO_PKG_VERSION");
    offline
        .ok(&["cluster", "sign", "old", version, "--key", "key"])
        .unwrap();
    let program = cli
        .ok(&["cluster", "upload", old.to_str().unwrap()])
        .unwrap();
    let manifest = format!(
        "apiVersion: kelson/v1\nkind: Cluster\nmetadata: {{name: main}}\nspec:\n  minHealthyTime: 1s\n  soak: 1s\n  kernel: {program}"
    );
    let revision = repo.commit_file(&file("main"), manifest, "main").unwrap();
    let agents = || cli.ok(&["agents", "-o", "json"]).unwrap_or_default();
    until("the agent attaches", || agents().contains("program.digest"));
    cli.ok(&[
        "wait",
        "Cluster/main",
        "--for",
        "healthy",
        "--revision",
        &revision,
    ])
    .unwrap();

    let digest = Digest::of(&std::fs::read(&old).unwrap());
    for data in [members.data_dir(0), members.agent_dir(agent)] {
        let folder = data.unwrap().join("programs");
        std::fs::create_dir_all(folder.join(digest.hex())).unwrap();
        std::fs::copy(&old, folder.join(digest.hex()).join("kelson")).unwrap();
        let record = json!({"installed": digest}).to_string();
        std::fs::write(folder.join("programs.json"), record).unwrap();
    }
    members.install(&new);
    members.kill_agent(agent).unwrap();
    members.run_agent(agent).unwrap();
    let status = || cli.run(&["status"]).unwrap().stdout;
    until("the status shows it", || {
        status().contains("its host has Kelson 1000.0.0")
    });
    assert_ne!(file_of(members.agent_pid(agent)), new);

    repo.git(&["rm", "-q", &file("main")]).unwrap();
    let revision = repo.commit("no Cluster").unwrap();
    until("the Cluster is deleted", || {
        // The prune may be held.
        cli.run(&["confirm", &revision]).unwrap();
        cli.run(&["get", "Cluster/main"]).unwrap().code == Some(5)
    });
    members.kill(0).unwrap();
    members.run(0).unwrap();
    members.kill_agent(agent).unwrap();
    members.run_agent(agent).unwrap();
    until("the agent runs the new one", || {
        let agents = agents();
        agents.contains("1000.0.0") && !agents.contains("program.newer")
    });
    until("the member does", || {
        cli.run(&["members", "-o", "json"])
            .unwrap()
            .stdout
            .contains("1000.0.0")
    });
}

/// What is newer about the binary that a cluster upgrades to.
#[derive(PartialEq)]
enum Newer {
    Release,
    /// The release and the cluster version, which takes a second build.
    ClusterVersion,
}

/// Upgrades this many members and an agent to the newer build; with `goes_back`, rolls back and
/// upgrades again.
fn upgrade(count: usize, goes_back: bool, newer: Newer) {
    let desk = tempfile::tempdir().unwrap();
    let on_desk = |name: &str| desk.path().join(name);
    let old = stripped(&programs::kelson().unwrap(), on_desk("old"));
    match newer {
        Newer::Release => programs::restamp(&stripped(&old, on_desk("new")), "1000.0.0").unwrap(),
        Newer::ClusterVersion => drop(stripped(
            &programs::faulty_kelson().unwrap(),
            on_desk("new"),
        )),
    }
    std::fs::write(on_desk("foreign"), b"\x7fELF for another machine").unwrap();
    let newest = kelson_state::version::CLUSTER_VERSION.to_string();
    std::fs::write(on_desk("dying"), DYING.replace("NEWEST", &newest)).unwrap();
    let offline = Cli::new(&old, None, desk.path());
    let signer = offline.ok(&["cluster", "key", "ours"]).unwrap();
    offline.ok(&["cluster", "key", "theirs"]).unwrap();

    let repo = TestRepo::init().unwrap();
    repo.commit_file(&file("web"), SLEEPER, "web").unwrap();
    let mut members = Members::pinning(&old, signer.trim(), repo.path(), count).unwrap();
    let machine = members.join_agent(&[]).unwrap();
    let cli = members.cli();
    let task = pid(&running(&cli, 1)[0]);
    let upload = |name: &str, version: &str, key: &str| {
        let sign = ["cluster", "sign", name, version, "--key", key];
        offline.ok(&sign).unwrap();
        let file = on_desk(name);
        let upload = ["cluster", "upload", file.to_str().unwrap()];
        cli.run(&upload).unwrap()
    };
    let commit = |program: &str, soak: &str| {
        let manifest = format!(
            "apiVersion: kelson/v1\nkind: Cluster\nmetadata: {{name: main}}\nspec:\n  minHealthyTime: 1s\n  soak: {soak}\n  kernel: {program}"
        );
        repo.commit_file(&file("main"), manifest, "main").unwrap()
    };
    let wait = |revision: String| {
        let healthy = ["wait", "Cluster/main", "--for", "healthy"];
        let of = ["--revision", &revision, "--timeout", "5m"];
        cli.run(&[&healthy[..], &of].concat()).unwrap()
    };
    let succeeds = |revision| {
        let waited = wait(revision);
        assert_eq!(waited.code, Some(0), "{waited}");
    };
    let fails = |revision, words: &str| {
        let waited = wait(revision);
        assert_eq!(waited.code, Some(1), "{waited}");
        assert!(waited.to_string().contains(words), "{waited}");
    };

    let refused = upload("foreign", "7.0.0", "theirs");
    let code = Code::UpgradeRefused.id();
    assert!(refused.stderr.contains(code), "{refused}");
    let before = goes_back.then(|| upload("old", env!("CARGO_PKG_VERSION"), "ours").stdout);
    if let Some(before) = &before {
        succeeds(commit(before, "0s"));
    }

    // A binary that does not start here replaces none.
    let foreign = upload("foreign", "7.0.0", "ours").stdout;
    fails(commit(&foreign, "1h"), "does not start on this machine");

    // A binary that crashes costs one member, until that is restarted.
    let revision = commit(&upload("dying", "7.0.0", "ours").stdout, "1h");
    let is_dead = |member: &usize| !is_alive(members.pid(*member).unwrap());
    until("a member has died", || (0..count).any(|it| is_dead(&it)));
    let dead = (0..count).find(is_dead).unwrap();
    members.wait_ended(dead).unwrap();
    members.run(dead).unwrap();
    fails(revision, "exited during the verification period");

    let processes = |members: &Members| {
        let all = (0..count).map(|member| members.pid(member));
        let all = all.chain([members.agent_pid(machine)]);
        all.map(file_of).collect::<Vec<_>>()
    };
    let all_run = |members: &Members, program: &str| {
        let files = processes(members);
        let is_named = |file: &PathBuf| {
            let digest = file.parent().unwrap().file_name().unwrap();
            program.contains(&format!("sha256:{}", digest.display()))
        };
        assert!(files.iter().all(is_named), "{files:?} {program}");
    };
    let after = upload("new", "1000.0.0", "ours").stdout;
    succeeds(commit(&after, "1h"));
    all_run(&members, &after);
    assert_eq!(events(&cli, "MemberUpgraded").len(), count);
    if newer == Newer::ClusterVersion {
        let too_early = note(&members, 0, "too early");
        assert_eq!(too_early.as_deref(), Some(Code::ClusterVersionTooLow.id()));
    }

    // A rollback is possible.
    if let Some(before) = &before {
        succeeds(commit(before, "1h"));
        all_run(&members, before);
    }

    // After the soak it is not.
    succeeds(commit(&after, "0s"));
    if newer == Newer::ClusterVersion {
        assert_eq!(note(&members, 0, "in time"), None);
    }
    fails(commit(&foreign, "0s"), "is older than 1000.0.0");
    succeeds(commit(&after, "0s"));

    // A service manager starts the old file, which would be too old by now.
    members.kill(0).unwrap();
    members.run(0).unwrap();
    all_run(&members, &after);

    // An agent has died before it learned that its turn was over, and has lost its binary. That is
    // drift; but reinstalling it automatically might loop forever.
    members.kill_agent(machine).unwrap();
    let programs = members.agent_dir(machine).unwrap().join("programs");
    std::fs::remove_dir_all(&programs).unwrap();
    std::fs::create_dir(&programs).unwrap();
    let digest = after.split('"').nth(3).unwrap();
    let trial = json!({"trial": {"digest": digest, "given": 5, "patience": "1s", "former": old}});
    std::fs::write(programs.join("programs.json"), trial.to_string()).unwrap();
    members.run_agent(machine).unwrap();
    let has_program = || file_of(members.agent_pid(machine)).starts_with(&programs);
    let has_halted = || {
        let halts = events(&cli, "UpgradeHalted");
        halts.iter().any(|why| why.contains("(machine-0)"))
    };
    until("the agent has had a turn", || has_halted() || has_program());
    assert!(has_halted(), "nobody is told that its program has failed");
    cli.ok(&["cluster", "retry"]).unwrap();
    until("the agent has its program", has_program);
    assert_eq!(events(&cli, "ProgramDrift").len(), 2);
    assert_eq!(pid(&running(&cli, 1)[0]), task);
    assert!(is_alive(task));
}
