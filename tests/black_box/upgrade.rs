//! The binary of a running cluster is replaced, one process after the other, by the next version:
//! it has one more command, and one more field in entries, snapshots, sessions and responses.

use std::path::Path;

use kelson_model::code::Code;
use kelson_testkit::processes::{Signal, is_alive};
use kelson_testkit::{Cli, Look, Members, TestRepo, http, programs, wait_for};
use serde_json::Value;

use crate::cluster::{DEADLINE, file, pid, text};
use crate::members::Load;

/// A Service that needs nothing but a shell's programs.
pub(crate) const SLEEPER: &str = "apiVersion: kelson/v1
kind: Service
metadata: {name: web, namespace: shop}
spec:
  run: {command: sleep, args: [\"100000\"]}
  resources: {cpus: 0.02, memory: 32Mi}
";

/// The tasks of the Service, once so many run.
pub(crate) fn running(cli: &Cli, count: usize) -> Vec<Value> {
    wait_for("its tasks run", DEADLINE, || {
        let running = cli.running("Service/web")?;
        Ok(match running.len() == count {
            true => Look::Found(running),
            false => Look::NotYet(format!("{running:?}")),
        })
    })
    .unwrap()
}

/// Ends a member as a service manager does, and starts the program that is installed now.
fn restart(members: &mut Members, member: usize) {
    members.signal(member, Signal::TERM).unwrap();
    members.wait_ended(member).unwrap();
    members.run(member).unwrap();
    members.settle().unwrap();
}

/// Asks a newer member for a feature of only that version, and returns the code of its refusal.
pub(crate) fn note(members: &Members, member: usize, sentence: &str) -> Option<String> {
    let client = http::Client::with_credentials(&members.credentials()).unwrap();
    let url = format!("https://{}/v1/notes", members.address(member).unwrap());
    let answer = client.post(&url, sentence, DEADLINE).unwrap();
    let reported: Value = serde_json::from_str(&answer.body).unwrap();
    let is_kept = answer.status == 200;
    (!is_kept).then(|| text(&reported, "/error/code").to_owned())
}

/// The note that was kept, as the audit has it: its newest rows, or those after an entry.
fn kept(cli: &Cli, after: &[&str]) -> Value {
    let newest = ["audit", "--last", "1000"];
    let audit = cli.json(&[&newest[..], after].concat()).unwrap();
    let mut rows = audit["items"].as_array().unwrap().iter();
    let row = rows.find(|row| text(row, "/what") == "note");
    row.unwrap_or_else(|| panic!("{audit}")).clone()
}

/// What a binary reports about a snapshot file.
fn inspect(cli: &Cli, file: &Path) -> (Option<i32>, String) {
    let seen = cli.run(&["snapshot", "inspect", file.to_str().unwrap()]);
    let seen = seen.unwrap();
    (seen.code, seen.stderr)
}

#[test]
fn the_members_and_an_agent_are_upgraded_one_by_one_and_nothing_is_lost_or_new_too_early() {
    let repo = TestRepo::init().unwrap();
    repo.commit_file(&file("web"), SLEEPER, "web").unwrap();
    let old = programs::kelson().unwrap();
    let new = programs::faulty_kelson().unwrap();
    let mut members = Members::raise(1).unwrap();
    members.kill(0).unwrap();
    let follow = ["--repo", repo.path().to_str().unwrap()];
    members.run_with(0, &follow).unwrap();
    members.wait_listening(0).unwrap();
    members.join().unwrap();
    members.join().unwrap();
    members.settle().unwrap();
    let machine = members.join_agent(&[]).unwrap();
    // This command line stays one version behind to the end.
    let cli = members.cli();
    let task = running(&cli, 1).remove(0);
    let load = Load::start(cli.clone());
    let saved = repo.path().join("saved");
    let save = [
        "snapshot",
        "save",
        saved.to_str().unwrap(),
        "--without-keys",
    ];

    members.install(&new);
    for upgraded in 0..2 {
        restart(&mut members, upgraded);
        // Either version leads, and no member accepts what the others do not support.
        for leader in [2, upgraded] {
            members.lead(leader).unwrap();
            let refused = note(&members, upgraded, "too early");
            assert_eq!(refused.as_deref(), Some(Code::ClusterVersionTooLow.id()));
        }
        // What the newer one has written, the older one reads.
        cli.ok(&save).unwrap();
        assert_eq!(inspect(&cli, &saved).0, Some(0));
    }

    // With the last of them, the cluster takes the new version by itself.
    restart(&mut members, 2);
    let second = members.cli_of(1).unwrap();
    wait_for("the cluster has the new version", DEADLINE, || {
        let seen = second.json(&["events"])?;
        let mut events = seen["items"].as_array().into_iter().flatten();
        let is_raised = events.any(|event| text(event, "/reason") == "ClusterVersionRaised");
        Ok(match is_raised {
            true => Look::Found(()),
            false => Look::NotYet(seen.to_string()),
        })
    })
    .unwrap();
    assert_eq!(note(&members, 1, "in time"), None);
    let row = kept(&cli, &[]);
    assert_eq!(text(&row, "/about"), "in time");
    assert!(text(&row, "/from").ends_with("at mbr_2"), "{row}");

    // The agent is a version behind, and carries out its orders; then it is replaced as well.
    cli.ok(&["set", "Service/web", "-n", "shop", "spec.instances=2"])
        .unwrap();
    let before: Vec<u32> = running(&cli, 2).iter().map(pid).collect();
    assert!(before.contains(&pid(&task)), "{before:?} {task}");
    members.kill_agent(machine).unwrap();
    members.run_agent(machine).unwrap();
    wait_for("the agent is back", DEADLINE, || {
        let list = cli.json(&["agents"])?;
        let agent = &list["items"][0];
        let is_back = agent["incarnation"] == 2 && agent["state"] == "ready";
        Ok(match is_back {
            true => Look::Found(()),
            false => Look::NotYet(list.to_string()),
        })
    })
    .unwrap();
    let after: Vec<u32> = running(&cli, 2).iter().map(pid).collect();
    assert_eq!(after, before);
    assert!(after.iter().all(|pid| is_alive(*pid)));

    // A rollback is no longer possible: for a file, or for a member.
    cli.ok(&save).unwrap();
    let (code, reported) = inspect(&cli, &saved);
    assert_eq!(code, Some(5), "{reported}");
    assert!(reported.contains(Code::BinaryTooOld.id()), "{reported}");
    assert_eq!(inspect(&members.cli(), &saved).0, Some(0));
    members.signal(0, Signal::TERM).unwrap();
    members.wait_ended(0).unwrap();
    members.install(&old);
    members.run_with(0, &[]).unwrap();
    let ended = members.wait_ended(0).unwrap();
    let reported = members.log_output(0);
    assert_eq!(ended.code(), Some(5), "{reported}");
    assert!(reported.contains(Code::BinaryTooOld.id()), "{reported}");
    members.install(&new);
    members.run(0).unwrap();
    members.settle().unwrap();
    let before = (row["index"].as_u64().unwrap() - 1).to_string();
    let first = members.cli_of(0).unwrap();
    assert_eq!(kept(&first, &["--since", &before]), row);
    load.end(&members);
}
