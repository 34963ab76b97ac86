//! A multi-node cluster on one host: bootstrapping, running and joining it.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use kelson_model::code::Code;
use kelson_testkit::provider::{KEYS, TOKEN};
use kelson_testkit::{Cli, Look, TestRepo, wait_for};
use serde_json::Value;

use crate::cluster::DEADLINE;

const PROGRAM: &str = env!("CARGO_BIN_EXE_kelson");

/// A member that runs, until the end of the test.
pub(crate) struct Member {
    process: Child,
    /// `HOST:PORT`.
    pub(crate) address: String,
}

impl Drop for Member {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Member {
    /// Runs the member with this data directory at a free port.
    pub(crate) fn run(cli: &Cli, data_dir: &Path) -> Member {
        Self::run_with(cli, data_dir, &[])
    }

    /// The same, with more flags.
    pub(crate) fn run_with(cli: &Cli, data_dir: &Path, flags: &[&str]) -> Member {
        kelson_testkit::compiled::share(data_dir).unwrap();
        let data_dir = data_dir.to_str().unwrap();
        let arguments = ["kernel", "--data-dir", data_dir, "--listen", "127.0.0.1:0"];
        let mut command: Command = cli.command(&[&arguments[..], flags].concat());
        let mut process = command
            // With its first key it creates a seal, which must not be in a real home directory.
            .env("XDG_CONFIG_HOME", cli.folder())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut line = String::new();
        let mut stdout = BufReader::new(process.stdout.take().unwrap());
        stdout.read_line(&mut line).unwrap();
        let reported: Value = serde_json::from_str(&line).unwrap();
        let address = reported["address"].as_str().unwrap();
        let address = address.strip_prefix("https://").unwrap().to_owned();
        Member { process, address }
    }
}

/// Bootstraps a cluster in a folder, and returns the data directory of its first member.
pub(crate) fn init_cluster(cli: &Cli, folder: &Path) -> PathBuf {
    let data_dir = folder.join("one");
    let text = data_dir.to_str().unwrap();
    cli.ok(&[
        "kernel",
        "init",
        "--data-dir",
        text,
        "--listen",
        "127.0.0.1:7460",
        "--name",
        "one",
    ])
    .unwrap();
    data_dir
}

#[test]
fn a_bootstrapped_member_admits_only_its_administrator_over_tls() {
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(PROGRAM, None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let credentials = data_dir.join("admin.credentials");
    let credentials = credentials.to_str().unwrap();
    let member = Member::run(&cli, &data_dir);
    let at = ["--addr", &member.address];
    let status = [
        &at[..],
        &["status", "-o", "json", "--credentials", credentials],
    ]
    .concat();
    let status: Value = serde_json::from_str(&cli.ok(&status).unwrap()).unwrap();
    assert_eq!(status["kind"], "Status");
    // Without credentials, or with those of another cluster.
    let outcome = cli.run(&[&at[..], &["status"]].concat()).unwrap();
    assert_ne!(outcome.code, Some(0), "{outcome}");
    let other = tempfile::tempdir().unwrap();
    let other = init_cluster(&cli, other.path()).join("admin.credentials");
    let other = ["status", "--credentials", other.to_str().unwrap()];
    let outcome = cli.run(&[&at[..], &other].concat()).unwrap();
    assert_eq!(outcome.code, Some(2), "{outcome}");
    assert!(
        outcome.stderr.contains("not from the CA of this cluster"),
        "{outcome}"
    );
    // A member of the other addresses is asked where one does not answer.
    let several = format!("127.0.0.1:1,{}", member.address);
    let status = ["--addr", &several, "status", "--credentials", credentials];
    cli.ok(&status).unwrap();
}

#[test]
fn init_records_a_free_port_for_port_0() {
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(PROGRAM, None, folder.path());
    let line = "kernel init --data-dir one --listen 127.0.0.1:0";
    cli.ok(&Vec::from_iter(line.split(' '))).unwrap();
    let read = |name| std::fs::read_to_string(folder.path().join("one").join(name)).unwrap();
    let member: Value = serde_json::from_str(&read("member.json")).unwrap();
    let address = member["address"].as_str().unwrap();
    assert_ne!(address.parse::<SocketAddr>().unwrap().port(), 0);
    assert_eq!(member["listen"], address);
    assert!(read("admin.credentials").contains(address));
}

#[test]
fn a_data_directory_is_initialized_once() {
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(PROGRAM, None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let text = data_dir.to_str().unwrap();
    let again = [
        "kernel",
        "init",
        "--data-dir",
        text,
        "--listen",
        "127.0.0.1:7460",
    ];
    let outcome = cli.run(&again).unwrap();
    assert_eq!(outcome.code, Some(5), "{outcome}");
    assert!(
        outcome.stderr.contains("belongs to a cluster already"),
        "{outcome}"
    );
    let nowhere = folder.path().join("two");
    let nowhere = nowhere.to_str().unwrap();
    let nowhere = [
        "kernel",
        "init",
        "--data-dir",
        nowhere,
        "--listen",
        "0.0.0.0:7460",
    ];
    let outcome = cli.run(&nowhere).unwrap();
    assert_eq!(outcome.code, Some(2), "{outcome}");
    assert!(outcome.stderr.contains("--advertise"), "{outcome}");
}

/// Runs `kelson ARGS` until the end of the test.
pub(crate) struct Running(pub(crate) Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) fn start(cli: &Cli, arguments: &[&str]) -> Running {
    let mut command = cli.command(arguments);
    command.stdin(Stdio::null()).stdout(Stdio::null());
    Running(command.stderr(Stdio::null()).spawn().unwrap())
}

/// Waits until the only agent of a cluster is ready, and returns its ID.
pub(crate) fn ready_agent(cli: &Cli, admin: &[&str]) -> String {
    let list = [admin, &["agents", "-o", "json"]].concat();
    let since = Instant::now();
    loop {
        let seen: Value = serde_json::from_str(&cli.ok(&list).unwrap()).unwrap();
        let agents = seen["items"].as_array().unwrap();
        if agents.len() == 1 && agents[0]["state"] == "ready" {
            return agents[0]["id"].as_str().unwrap().to_owned();
        }
        assert!(since.elapsed() < DEADLINE, "{seen}");
        std::thread::yield_now();
    }
}

#[test]
fn an_agent_joins_by_a_token_once_and_needs_its_data_directory_only_from_then_on() {
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(PROGRAM, None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let credentials = data_dir.join("admin.credentials");
    let member = Member::run(&cli, &data_dir);
    let admin = [
        "--addr",
        &member.address,
        "--credentials",
        credentials.to_str().unwrap(),
    ];
    let create = [&admin[..], &["token", "create", "--role", "agent"]].concat();
    let token = cli.ok(&create).unwrap();
    let token = token.trim_end();
    assert_eq!(token.lines().count(), 1, "{token}");
    let home = folder.path().join("agent");
    let home = home.to_str().unwrap();
    let join = ["agent", "join", &member.address, "--token", token];
    let first = start(&cli, &[&join[..], &["--data-dir", home]].concat());
    let id = ready_agent(&cli, &admin);
    drop(first);
    // Another node cannot join with the same token.
    let other = folder.path().join("other");
    let other = ["--data-dir", other.to_str().unwrap()];
    let outcome = cli.run(&[&join[..], &other].concat()).unwrap();
    assert_eq!(outcome.code, Some(5), "{outcome}");
    assert!(
        outcome
            .stderr
            .contains("invalid token: it was already used"),
        "{outcome}"
    );
    assert!(!outcome.stderr.contains(token), "{outcome}");
    // The same node returns unchanged, with or without the token. It ignores the settings of
    // clients on its host.
    let misled = Cli::new(PROGRAM, Some("127.0.0.1:1".to_owned()), folder.path());
    let again = start(&misled, &["agent", "--data-dir", home]);
    assert_eq!(ready_agent(&cli, &admin), id);
    drop(again);
    let _again = start(&cli, &[&join[..], &["--data-dir", home]].concat());
    assert_eq!(ready_agent(&cli, &admin), id);
    let list = [&admin[..], &["token", "list", "-o", "json"]].concat();
    let list: Value = serde_json::from_str(&cli.ok(&list).unwrap()).unwrap();
    assert_eq!(list["items"][0]["joined"][0], id.as_str(), "{list}");
}

#[test]
fn a_joined_agent_isolates_processes_unless_they_opt_out() {
    if !kelson_testkit::containers::enter() {
        return;
    }
    let (folder, repo) = (tempfile::tempdir().unwrap(), TestRepo::init().unwrap());
    let cli = Cli::new(PROGRAM, None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let credentials = data_dir.join("admin.credentials");
    for (name, test, more) in [
        ("confined", "'!', -e", ""),
        ("free", "-e", ", sandbox: none"),
    ] {
        let spec = format!(
            "{{retries: 0, run: {{command: test, args: [{test}, {credentials:?}]{more}}}}}"
        );
        let job =
            format!("apiVersion: kelson/v1\nkind: Job\nmetadata: {{name: {name}}}\nspec: {spec}\n");
        repo.commit_file(&format!("{name}.yaml"), job, name)
            .unwrap();
    }
    let member = Member::run_with(&cli, &data_dir, &["--repo", repo.path().to_str().unwrap()]);
    let admin = [
        "--addr",
        &member.address,
        "--credentials",
        credentials.to_str().unwrap(),
    ];
    let run = |words: &[&str]| cli.ok(&[&admin[..], words].concat()).unwrap();
    let token = run(&["token", "create", "--role", "agent"]);
    let join = [
        "agent",
        "join",
        &member.address,
        "--token",
        token.trim_end(),
    ];
    let _agent = start(
        &cli,
        &[&join[..], &["--data-dir", "agent", "--stop-tasks"]].concat(),
    );
    for name in ["Job/confined", "Job/free"] {
        run(&["wait", name, "--timeout", "2m"]);
    }
}

/// Alice presents the output of her token command, and has the grants of her name there.
fn a_person_of_a_provider_logs_in_by_a_command(cli: &Cli, admin: &[&str], address: &str) {
    let access = |words: &[&str]| {
        let outcome = cli.run(&[admin, &["access"], words].concat()).unwrap();
        assert_eq!(outcome.code, Some(0), "{outcome}");
        outcome.stderr
    };
    std::fs::write(cli.folder().join("keys.json"), KEYS).unwrap();
    let set = ["provider", "set", "i", "--audience", "kelson"];
    access(&[&set[..], &["--name-claim", "sub", "--keys", "keys.json"]].concat());
    access(&["grant", "oidc:alice", "reader", "-n", "shop"]);
    let output = access(&["provider"]);
    let mut words = output.split(' ').skip_while(|word| *word != "--authority");
    let authority = words.nth(1).unwrap();

    let token = cli.folder().join("token");
    std::fs::write(&token, TOKEN).unwrap();
    let alice = cli.clone().with_credentials(cli.folder().join("alice"));
    let login = ["login", address, "--authority", authority];
    let command = ["--command", "echo $(cat token)"];
    alice.ok(&[&login[..], &command].concat()).unwrap();
    let who = alice.json(&["access", "whoami"]).unwrap();
    assert_eq!(who["who"], "oidc:alice", "{who}");
    alice.ok(&["status", "-n", "shop"]).unwrap();
    let outcome = alice.run(&["status", "-A"]).unwrap();
    assert!(outcome.stderr.contains(Code::Denied.id()), "{outcome}");
    // The command is kept, and not what it has printed once.
    std::fs::write(&token, TOKEN.replace("DYLC", "DYLD")).unwrap();
    let outcome = alice.run(&["status", "-n", "shop"]).unwrap();
    assert!(
        outcome.stderr.contains(Code::Unauthenticated.id()),
        "{outcome}"
    );
}

#[test]
fn a_user_logs_in_with_a_token_and_has_its_role() {
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(PROGRAM, None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let credentials = data_dir.join("admin.credentials");
    let member = Member::run(&cli, &data_dir);
    let admin = [
        "--addr",
        &member.address,
        "--credentials",
        credentials.to_str().unwrap(),
    ];
    let create = ["token", "create", "--role", "reader", "-n", "shop"];
    let token = cli.ok(&[&admin[..], &create].concat()).unwrap();
    let own = folder.path().join("own");
    let own = own.to_str().unwrap();
    let login = ["login", &member.address, "--token", token.trim_end()];
    cli.ok(&[&login[..], &["--credentials", own]].concat())
        .unwrap();
    let alice = ["--credentials", own];
    cli.ok(&[&alice[..], &["status", "-n", "shop"]].concat())
        .unwrap();
    for more in [&["status", "-A"][..], &["token", "list"]] {
        let outcome = cli.run(&[&alice[..], more].concat()).unwrap();
        assert_eq!(outcome.code, Some(5), "{outcome}");
        let message = format!("{}: ", Code::Denied.id());
        assert!(outcome.stderr.contains(&message), "{outcome}");
    }
    let list = cli.ok(&[&admin[..], &["token", "list", "-o", "json"]].concat());
    let list: Value = serde_json::from_str(&list.unwrap()).unwrap();
    let id = list["items"][0]["id"].as_str().unwrap();
    cli.ok(&[&admin[..], &["token", "revoke", id]].concat())
        .unwrap();
    let outcome = cli
        .run(&[&alice[..], &["status", "-n", "shop"]].concat())
        .unwrap();
    assert_eq!(outcome.code, Some(5), "{outcome}");
    assert!(
        outcome.stderr.contains(Code::Unauthenticated.id()),
        "{outcome}"
    );
    a_person_of_a_provider_logs_in_by_a_command(&cli, &admin, &member.address);
}

#[test]
fn a_leader_reports_a_missing_repository_and_syncs_once_it_exists() {
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(PROGRAM, None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let path = folder.path().join("repo");
    let member = Member::run_with(&cli, &data_dir, &["--repo", path.to_str().unwrap()]);
    let cli = Cli::new(PROGRAM, Some(member.address.clone()), folder.path())
        .with_credentials(data_dir.join("admin.credentials"));
    let until = |what: &str, holds: &dyn Fn(&Value) -> bool| {
        wait_for(what, DEADLINE, || {
            let status = cli.status()?;
            Ok(match holds(&status) {
                true => Look::Found(()),
                false => Look::NotYet(status.to_string()),
            })
        })
        .unwrap();
    };
    until("it is said", &|status| {
        status["late"][0]["name"] == "reconciler"
            && status["late"][0]["state"] == "blocked"
            && status["source"]["held"]["reason"] == "RepositoryMissing"
    });
    let repo = TestRepo::init_at(path).unwrap();
    let head = repo.commit_file("README", "nothing yet", "first").unwrap();
    until("it is followed", &|status| {
        status["source"]["applied"] == head.as_str() && status["late"].is_null()
    });
}

#[test]
fn a_member_remembers_its_flags_until_they_are_unset() {
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(PROGRAM, None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let saved = || -> Value {
        serde_json::from_slice(&std::fs::read(data_dir.join("settings.json")).unwrap()).unwrap()
    };
    let repo = TestRepo::init_at(folder.path().join("repo")).unwrap();
    let flags = [
        "--repo=repo",
        "--webhooks=127.0.0.1:0",
        "--insecure-registry=a.test",
        "--framework-limits=memory=1Gi",
    ];
    drop(Member::run_with(&cli, &data_dir, &flags));
    let before = saved();
    for flag in ["--election-timeout=1ms", "--unset=webhook"] {
        let refused = cli.run(&["kernel", "--data-dir=one", flag]).unwrap();
        assert_eq!((refused.code, &saved()), (Some(2), &before), "{refused}");
    }

    let head = repo.commit_file("README", "nothing yet", "first").unwrap();
    let member = Member::run_with(&cli, &data_dir, &["--unset=webhooks,insecure-registry"]);
    let admin = Cli::new(PROGRAM, Some(member.address.clone()), folder.path())
        .with_credentials(data_dir.join("admin.credentials"));
    wait_for("the remembered repository is synced", DEADLINE, || {
        let status = admin.status()?;
        Ok(match status["source"]["applied"] == head.as_str() {
            true => Look::Found(()),
            false => Look::NotYet(status.to_string()),
        })
    })
    .unwrap();
    let mut expected = before;
    (expected["webhooks"], expected["registries"]["insecure"]) =
        (Value::Null, Value::Array(Vec::new()));
    assert_eq!(saved(), expected);
    drop(member);
    drop(Member::run_with(&cli, &data_dir, &["--reset-settings"]));
    assert!(saved()["repo"].is_null());
}
