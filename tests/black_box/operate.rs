//! The commands of docs/operate work, as far as one host can show: its addresses are replaced with
//! loopback addresses.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use kelson_testkit::{Look, programs, wait_for};
use serde_json::Value;

use crate::cluster::DEADLINE;

const SET_UP: &str = include_str!("../../docs/operate/several-machines.md");
const MACHINES: &str = include_str!("../../docs/operate/machines.md");
const MEMBERS: &str = include_str!("../../docs/operate/members.md");
const BACKUP: &str = include_str!("../../docs/operate/backup.md");
const UPGRADE: &str = include_str!("../../docs/operate/upgrade.md");

/// An operator with a terminal on each node.
pub(crate) struct Operator {
    home: tempfile::TempDir,
    /// The replacement for port 7460 of each node, from `10.0.0.1` on.
    ports: Vec<u16>,
    set: BTreeMap<String, String>,
    running: Vec<Child>,
}

impl Drop for Operator {
    fn drop(&mut self) {
        for process in &mut self.running {
            // It may have ended.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Operator {
    pub(crate) fn new() -> Operator {
        let free = [(); 5].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = free.iter().map(|free| free.local_addr().unwrap().port());
        Operator {
            home: tempfile::tempdir().unwrap(),
            ports: ports.collect(),
            set: BTreeMap::new(),
            running: Vec::new(),
        }
    }

    /// A command as it is typed here.
    fn here(&self, typed: &str) -> String {
        let mut command = typed.to_owned();
        let mut folder = self.home.path().to_owned();
        for (machine, port) in (1..).zip(&self.ports) {
            let there = format!("10.0.0.{machine}:7460");
            if machine > 1 && command.contains(&format!("--listen {there}")) {
                folder.push(machine.to_string());
            }
            command = command.replace(&there, &format!("127.0.0.1:{port}"));
        }
        command.replace("/var/lib/kelson", folder.to_str().unwrap())
    }

    fn shell(&self, command: &str) -> Command {
        let kelson = programs::kelson().unwrap();
        let installed = self.home.path().join("bin");
        let mut path = vec![installed, kelson.parent().unwrap().to_owned()];
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        path.extend(std::env::split_paths(&inherited));
        let mut shell = kelson_testkit::command("bash");
        shell
            .args(["-c", &format!("exec {command}")])
            .current_dir(self.home.path())
            .env_clear()
            .env("PATH", std::env::join_paths(path).unwrap())
            .env("HOME", self.home.path())
            .envs(&self.set)
            .stdin(Stdio::null());
        shell
    }

    /// Replaces the `kelson` binary for later commands.
    fn install(&self, program: &Path) {
        let installed = self.home.path().join("bin");
        std::fs::create_dir(&installed).unwrap();
        std::os::unix::fs::symlink(program, installed.join("kelson")).unwrap();
    }

    /// Runs a command that ends; gives what it prints. What another process has to begin first is
    /// waited for.
    pub(crate) fn run(&self, command: &str) -> String {
        let since = Instant::now();
        loop {
            let output = self.shell(command).output().unwrap();
            if output.status.success() {
                return String::from_utf8(output.stdout).unwrap();
            }
            let printed = String::from_utf8_lossy(&output.stderr).into_owned();
            let is_unreachable = output.status.code() == Some(3);
            assert!(
                is_unreachable && since.elapsed() < DEADLINE,
                "$ {command}\n{printed}"
            );
        }
    }

    fn wait_for_agents(&self, state: &str) {
        let since = Instant::now();
        while !self.run("kelson agents").contains(state) {
            assert!(since.elapsed() < DEADLINE, "no agent is {state}");
        }
    }

    fn wait_for_member(&self, name: &str) {
        let since = Instant::now();
        while !self.run("kelson members").contains(name) {
            assert!(since.elapsed() < DEADLINE, "{name} has not joined");
        }
    }

    fn wait_for_votes(&self) {
        let since = Instant::now();
        while self.run("kelson members").matches("voter").count() < 3 {
            assert!(since.elapsed() < DEADLINE, "not all members vote");
        }
    }

    fn wait_for_followers(&self) {
        let since = Instant::now();
        loop {
            let seen: Value = serde_json::from_str(&self.run("kelson access ca -o json")).unwrap();
            if seen["awaitedCount"] == 0 {
                return;
            }
            assert!(since.elapsed() < DEADLINE, "{seen}");
        }
    }

    /// Types all commands of a page.
    pub(crate) fn read(&mut self, page: &str) {
        let typed = page.lines().filter_map(|line| line.strip_prefix("$ "));
        let typed: Vec<&str> = typed.collect();
        assert!(typed.len() > 5, "{typed:?}");
        for line in typed {
            self.follow(line);
        }
    }

    pub(crate) fn follow(&mut self, line: &str) {
        let (typed, remark) = line.split_once('#').unwrap_or((line, ""));
        let command = self.here(typed.trim());
        if command.starts_with("kelson kernel") && remark.trim() == "stays up" {
            let mut words = command.split(' ').skip_while(|word| *word != "--data-dir");
            kelson_testkit::compiled::share(Path::new(words.nth(1).unwrap())).unwrap();
        }
        if remark.trim() == "the node has failed" {
            let mut newest = self.running.pop().unwrap();
            newest.kill().unwrap();
            newest.wait().unwrap();
            if command.contains("agents") {
                self.wait_for_agents("unreachable");
            }
        }
        if remark.trim() == "stop all members first" {
            let is_member = |it: &mut Child| {
                std::fs::read_to_string(format!("/proc/{}/cmdline", it.id()))
                    .unwrap()
                    .contains("\0kernel\0")
            };
            for mut member in self.running.extract_if(.., is_member) {
                member.kill().unwrap();
                member.wait().unwrap();
            }
        }
        if remark.trim() == "stop the old process first" {
            let mut oldest = self.running.remove(0);
            oldest.kill().unwrap();
            oldest.wait().unwrap();
        }
        if let Some(set) = command.strip_prefix("export ") {
            let (name, value) = set.split_once('=').unwrap();
            self.set.insert(name.to_owned(), value.to_owned());
        } else if let Some((name, asked)) = command.split_once("=$(") {
            let value = self.run(asked.strip_suffix(')').unwrap());
            self.set
                .insert(name.to_owned(), value.trim_end().to_owned());
        } else if ["stays up", "stop the old process first"].contains(&remark.trim()) {
            let mut shell = self.shell(&command);
            let process = shell.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
            self.running.push(process.unwrap());
            if let Some((_, name)) = command
                .split_once("kernel join")
                .and(command.split_once("--name "))
            {
                // Members are numbered in the order in which they come.
                self.wait_for_member(name.trim());
            }
        } else if remark.trim() == "until all are ready" {
            self.wait_for_agents("ready");
        } else if remark.trim() == "until all vote" {
            self.wait_for_votes();
        } else if remark.trim() == "until no node is awaited" {
            self.wait_for_followers();
        } else if remark.trim() == "on every later start" {
            // It takes the place of the one that has joined.
            let mut joined = self.running.pop().unwrap();
            wait_for_identity(&self.home.path().join("agent/trust/identity.pem"));
            joined.kill().unwrap();
            joined.wait().unwrap();
            let mut shell = self.shell(&command);
            let process = shell.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
            self.running.push(process.unwrap());
            self.wait_for_agents("ready");
        } else {
            self.run(&command);
        }
    }
}

fn wait_for_identity(file: &Path) {
    let since = Instant::now();
    while !file.exists() {
        assert!(since.elapsed() < DEADLINE, "nobody has joined");
        std::thread::yield_now();
    }
}

#[test]
fn every_command_of_the_multi_node_setup_works() {
    let mut operator = Operator::new();
    operator.read(SET_UP);
    let seen = operator.run("kelson agents");
    assert!(seen.contains("two") && seen.contains("ready"), "{seen}");
}

#[test]
fn every_command_for_adding_and_removing_nodes_works() {
    let mut operator = Operator::new();
    operator.read(SET_UP);
    operator.read(MACHINES);
    let seen = operator.run("kelson agents --all");
    assert!(seen.contains("gone"), "{seen}");
}

#[test]
fn every_command_about_beginning_again_works() {
    let mut operator = Operator::new();
    operator.read(SET_UP);
    operator.read(BACKUP);
    let seen = operator.run("kelson agents");
    assert!(seen.contains("two") && seen.contains("ready"), "{seen}");
}

#[test]
fn every_command_about_members_that_come_and_go_works() {
    let mut operator = Operator::new();
    operator.read(SET_UP);
    operator.read(MEMBERS);
    let seen = operator.run("kelson members");
    assert!(seen.contains("five") && !seen.contains("four"), "{seen}");
}

#[test]
fn every_command_of_an_upgrade_works() {
    let mut operator = Operator::new();
    operator.read(SET_UP);
    operator.install(&programs::faulty_kelson().unwrap());
    operator.read(UPGRADE);
    let risen = wait_for("the cluster has the new version", DEADLINE, || {
        let seen = operator.run("kelson events");
        let old = kelson_state::version::CLUSTER_VERSION;
        let is_there = seen.contains(&format!(
            "the cluster version is now {} (was {old})",
            old + 1
        ));
        Ok(if is_there {
            Look::Found(())
        } else {
            Look::NotYet(seen)
        })
    });
    risen.unwrap();
}
