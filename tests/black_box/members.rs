//! Three members as processes that know each other by certificates.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use kelson_model::code::Code;
use kelson_testkit::{Cli, Look, Members, wait_for};
use serde_json::Value;

use crate::cluster::DEADLINE;

/// The rows of `kelson members`.
fn rows(cli: &Cli) -> Vec<Value> {
    let list = cli.json(&["members"]).unwrap();
    list["items"].as_array().unwrap().clone()
}

/// The id of a member by its name.
pub(crate) fn id_of(cli: &Cli, name: &str) -> String {
    let rows = rows(cli);
    let row = rows.iter().find(|row| row["name"] == name);
    row.unwrap_or_else(|| panic!("no {name} in {rows:?}"))["id"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Waits until `kelson status` shows all three, the leader, and that none lags.
fn wait_for_the_table(members: &Members, cli: &Cli) {
    let shown = wait_for("the status shows the members", DEADLINE, || {
        let leader = members.settle()?;
        let mut table = "ID NAME ROLE STATE LAG ADDRESS".to_owned();
        for (place, name) in ["mbr_1 a", "mbr_2 b", "mbr_3 c"].into_iter().enumerate() {
            let state = if place == leader {
                "leader"
            } else {
                "follower"
            };
            let address = members.address(place)?;
            table.push_str(&format!(" {name} voter {state} 0 {address}"));
        }
        let text = cli.ok(&["status"])?;
        let words: Vec<&str> = text.split_whitespace().collect();
        Ok(if words.join(" ").contains(&table) {
            Look::Found(())
        } else {
            Look::NotYet(text)
        })
    });
    shown.unwrap();
}

#[test]
fn members_join_by_tokens_vote_by_themselves_and_are_shown_by_each() {
    let members = Members::raise(3).unwrap();
    for place in 0..3 {
        let cli = members.cli_of(place).unwrap();
        let rows = rows(&cli);
        let names: Vec<&str> = rows.iter().filter_map(|row| row["name"].as_str()).collect();
        assert_eq!(names, ["a", "b", "c"], "{rows:?}");
        let status = cli.status().unwrap();
        let shown = status["members"].as_array().map(Vec::len);
        assert_eq!(shown, Some(3), "{status}");
        let is_leader = |row: &&Value| row["state"] == "leader";
        assert_eq!(rows.iter().filter(is_leader).count(), 1, "{rows:?}");
        wait_for_the_table(&members, &cli);
    }
}

/// A client that keeps creating tokens at any member that answers.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    work: JoinHandle<Vec<String>>,
}

impl Load {
    pub(crate) fn start(cli: Cli) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let received = Arc::clone(&stop);
        let work = std::thread::spawn(move || {
            let mut answered = Vec::new();
            while !received.load(Ordering::Relaxed) {
                let create = ["token", "create", "--role", "reader", "-o", "json"];
                let outcome = cli.run(&create).unwrap();
                if outcome.code == Some(0) {
                    let token = outcome.json().unwrap();
                    answered.push(token["id"].as_str().unwrap().to_owned());
                }
            }
            answered
        });
        Load { stop, work }
    }

    /// Stops it, and checks that each of three members has every acknowledged write.
    pub(crate) fn end(self, members: &Members) {
        self.stop.store(true, Ordering::Relaxed);
        let answered = self.work.join().unwrap();
        assert!(answered.len() > 4, "{answered:?}");
        for place in 0..3 {
            let cli = members.cli_of(place).unwrap();
            let list = cli.json(&["token", "list"]).unwrap();
            let items = list["items"].as_array().unwrap().iter();
            let known: BTreeSet<&str> = items.filter_map(|item| item["id"].as_str()).collect();
            let lost = answered.iter().filter(|id| !known.contains(id.as_str()));
            assert_eq!(lost.count(), 0, "{answered:?} {known:?}");
        }
    }
}

#[test]
fn nothing_answered_is_lost_when_the_leader_or_a_follower_is_killed_and_they_come_back() {
    let mut members = Members::raise(3).unwrap();
    let load = Load::start(members.cli());
    for round in 0..2 {
        let leader = members.settle().unwrap();
        members.kill(leader).unwrap();
        // Another one leads, and the changes continue.
        let next = members.settle().unwrap();
        assert_ne!(next, leader);
        members.run(leader).unwrap();
        let next = members.settle().unwrap();
        let follower = (next + 1 + round) % 3;
        members.kill(follower).unwrap();
        members.run(follower).unwrap();
    }
    members.settle().unwrap();
    load.end(&members);
}

#[test]
fn members_are_added_promoted_and_removed_permanently_and_leadership_is_transferred() {
    let mut members = Members::raise(3).unwrap();
    let cli = members.cli();
    // A place is freed for a new member, which joins.
    let (name, address) = members.next();
    let added = cli
        .json(&["members", "add", &address, "--name", &name])
        .unwrap();
    assert_eq!(added["member"], "mbr_4");
    let fourth = members.join().unwrap();
    members.settle().unwrap();
    assert_eq!(id_of(&cli, &name), "mbr_4");
    cli.ok(&["members", "promote", "mbr_4"]).unwrap();
    members.lead(fourth).unwrap();
    // A running one exits with the reason; so does one that was down meanwhile.
    let (second, third) = (id_of(&cli, "b"), id_of(&cli, "c"));
    let removed = cli.run(&["members", "remove", &second]).unwrap();
    assert_eq!(removed.code, Some(0), "{removed}");
    // Its host could still admit any node.
    assert!(
        removed.stderr.contains("kelson access ca begin"),
        "{removed}"
    );
    assert_eq!(members.wait_ended(1).unwrap().code(), Some(5));
    assert!(
        members.log_output(1).contains("was removed"),
        "{}",
        members.log_output(1)
    );
    members.kill(2).unwrap();
    cli.ok(&["members", "remove", &third]).unwrap();
    for removed in [1, 2] {
        members.run_with(removed, &[]).unwrap();
        assert_eq!(members.wait_ended(removed).unwrap().code(), Some(5));
        let output = members.log_output(removed);
        assert!(output.contains("was removed"), "{output}");
    }
    // A removed leader transfers leadership first, and the last member cannot be removed.
    cli.ok(&["members", "remove", "mbr_4"]).unwrap();
    members.wait_ended(fourth).unwrap();
    assert_eq!(members.settle().unwrap(), 0);
    let last = cli.run(&["members", "remove", "mbr_1"]).unwrap();
    assert_eq!(last.code, Some(5), "{last}");
    assert!(last.stderr.contains(Code::MemberRefused.id()), "{last}");
}

/// Copies a folder with all that is in it.
pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        // Also where a link leads to one.
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            match fs::copy(entry.path(), target) {
                // What a compiler has only just needed.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                copied => drop(copied.unwrap()),
            }
        }
    }
}

#[test]
fn a_directory_that_is_not_the_members_own_is_refused_by_name() {
    let mut members = Members::raise(3).unwrap();
    let second = members.data_dir(1).unwrap().to_owned();
    let run = |data_dir: &Path| {
        let data_dir = data_dir.to_str().unwrap();
        let run = ["kernel", "--data-dir", data_dir, "--listen", "127.0.0.1:0"];
        members.cli().run(&run).unwrap()
    };
    // A copy, while the member runs.
    let folder = tempfile::tempdir().unwrap();
    let twin = folder.path().join("twin");
    copy(&second, &twin);
    let refused = run(&twin);
    assert_eq!(refused.code, Some(5), "{refused}");
    assert!(refused.stderr.contains("is a copy"), "{refused}");
    // The log of another member, and none.
    fs::remove_dir_all(twin.join("raft")).unwrap();
    let refused = run(&twin);
    assert_eq!(refused.code, Some(5), "{refused}");
    assert!(
        refused.stderr.contains("the log of mbr_2 is gone"),
        "{refused}"
    );
    copy(
        &members.data_dir(2).unwrap().join("raft"),
        &twin.join("raft"),
    );
    let refused = run(&twin);
    assert_eq!(refused.code, Some(5), "{refused}");
    assert!(refused.stderr.contains("belongs to mbr_3"), "{refused}");
    // A token of another cluster does not change whose a directory is.
    let other = Members::raise(1).unwrap();
    let token = other.token(&["--role", "member"]).unwrap();
    members.kill(1).unwrap();
    let join = [
        "kernel",
        "join",
        other.address(0).unwrap(),
        "--token",
        &token,
    ];
    let there = ["--data-dir", second.to_str().unwrap()];
    let refused = other.cli().run(&[&join[..], &there].concat()).unwrap();
    assert_eq!(refused.code, Some(5), "{refused}");
    assert!(refused.stderr.contains("is for another one"), "{refused}");
    // None of that has any effect.
    members.run(1).unwrap();
    members.settle().unwrap();
}

#[test]
fn a_member_that_moves_is_found_again_by_the_others() {
    let mut members = Members::raise(3).unwrap();
    let leader = members.settle().unwrap();
    // The leader, and then all members together.
    let before = members.address(leader).unwrap().to_owned();
    members.kill(leader).unwrap();
    members
        .run_with(leader, &["--listen", "127.0.0.1:0"])
        .unwrap();
    members.wait_listening(leader).unwrap();
    assert_ne!(members.address(leader).unwrap(), before);
    members.settle().unwrap();
    for member in 0..3 {
        members.kill(member).unwrap();
    }
    for member in 0..3 {
        members.run_with(member, &[]).unwrap();
    }
    for member in 0..3 {
        members.wait_listening(member).unwrap();
    }
    members.settle().unwrap();
    let cli = members.cli();
    let shown = wait_for("each says where it is", DEADLINE, || {
        let rows = rows(&cli);
        let mut addresses = (0..3).map(|member| members.address(member).unwrap());
        let is_shown = addresses.all(|own| rows.iter().any(|row| row["address"] == own));
        Ok(if is_shown {
            Look::Found(())
        } else {
            Look::NotYet(format!("{rows:?}"))
        })
    });
    shown.unwrap();
}
