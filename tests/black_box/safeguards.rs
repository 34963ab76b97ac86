//! Operations that are allowed but dangerous give a warning, and have a flag that refuses them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use kelson_model::id::Digest;
use kelson_testkit::manifest::service;
use kelson_testkit::{Cli, Look, TestRepo, http, programs, wait_for};
use serde_json::{Value, json};

use crate::cluster::{Cluster, DEADLINE, file};

/// Asserts a command's exit code, and returns its stderr.
#[track_caller]
fn run(cli: &Cli, line: &str, code: i32) -> String {
    let outcome = cli.run(&Vec::from_iter(line.split(' '))).unwrap();
    assert_eq!(outcome.code, Some(code), "{line}: {outcome}");
    outcome.stderr
}

fn wait_for_text(wanted: &str, read: impl Fn() -> String) {
    let look = || {
        let text = read();
        Ok(match text.contains(wanted) {
            true => Look::Found(()),
            false => Look::NotYet(text),
        })
    };
    wait_for(wanted, DEADLINE, look).unwrap();
}

/// Declares `Source/shop` with further fields.
fn declare_shop(cluster: &Cluster, remote: &TestRepo, fields: &str) {
    let url = remote.path().display();
    let source = format!(
        "apiVersion: kelson/v1\nkind: Source\nmetadata: {{name: shop}}\n\
         spec: {{git: {{url: 'file://{url}', interval: 200ms}}{fields}}}\n"
    );
    cluster
        .repo
        .commit_file(&file("shop"), source, "shop")
        .unwrap();
}

fn commit(repo: &TestRepo, name: &str, version: &str) -> String {
    let manifest = service(name).instances(0).text(version).yaml();
    repo.commit_file(&file(name), manifest, version).unwrap()
}

#[test]
fn an_override_is_not_ended_before_a_newer_revision() {
    let (cluster, remote) = (Cluster::empty(), TestRepo::init().unwrap());
    let address = Some(cluster.dev.address().to_owned());
    let cli = Cli::new(programs::kelson().unwrap(), address, cluster.repo.path());
    commit(&remote, "api", "initial");
    declare_shop(&cluster, &remote, "");
    let reaches = |field: &str, revision: &str| {
        let is_reached = |status: &Value| {
            let mut sources = status["sources"].as_array().into_iter().flatten();
            sources.any(|it| it[field] == revision)
        };
        cluster.dev.wait_until(field, DEADLINE, is_reached).unwrap();
    };
    let mut graces = 41..;
    for (source, repo, name) in [("dev", &cluster.repo, "web"), ("shop", &remote, "api")] {
        let good = commit(repo, name, "good");
        reaches("applied", &good);
        let bad = commit(repo, name, "bad");
        reaches("applied", &bad);
        let pin = format!("pin {good} --source {source} --reason bad");
        let unpin = format!("unpin --source {source}");
        run(&cli, &pin, 0);
        reaches("applied", &good);
        assert!(run(&cli, &unpin, 5).contains("rolled-back release"));
        run(&cli, &format!("{unpin} --anyway"), 0);
        reaches("applied", &bad);
        run(&cli, &pin, 0);
        reaches("applied", &good);
        let stale = format!("{unpin} --anyway --revision {bad}");
        assert!(run(&cli, &stale, 5).contains("is pinned to"));
        let fix = commit(repo, name, "fix");
        run(&cli, "source fetch shop", 0);
        assert_eq!(run(&cli, &format!("{unpin} --if-newer"), 0), "");
        reaches("applied", &fix);

        for target in [format!("{name} -n shop"), format!("--source {source}")] {
            let resume = format!("resume {target}");
            run(&cli, &format!("suspend {target} --reason load"), 0);
            let grace = format!("{}s", graces.next().unwrap());
            run(
                &cli,
                &format!("set {name} -n shop spec.stop.grace={grace}"),
                0,
            );
            wait_for_text(&grace, || {
                cli.run(&["drift", "-A", "-o", "json"]).unwrap().stdout
            });
            assert!(run(&cli, &resume, 5).contains("reverts the manual change"));
            let manifest = service(name).instances(0).text("fix");
            let stop = format!("stop: {{grace: {grace}}}");
            let manifest = manifest.yaml().replace("stop: {grace: 5s}", &stop);
            let newer = repo.commit_file(&file(name), manifest, &grace).unwrap();
            reaches("observed", &newer);
            if target.starts_with("--source") {
                let wait = format!("wait {name} -n shop --revision {newer}");
                assert!(run(&cli, &wait, 5).contains("is held: suspended"));
            }
            assert_eq!(run(&cli, &resume, 0), "");
            run(&cli, &format!("wait {name} -n shop --revision {newer}"), 0);
        }
    }
}

#[test]
fn a_dropped_notification_is_counted() {
    let (cluster, remote) = (Cluster::empty(), TestRepo::init().unwrap());
    let url = format!("{}/metrics", cluster.dev.address());
    let metrics = || http::get(&url, DEADLINE).unwrap().body;
    assert!(metrics().contains("kelson_notifications_dropped_total 0\n"));
    commit(&remote, "api", "one");
    declare_shop(
        &cluster,
        &remote,
        ", notify: [{to: missing, on: [applied]}]",
    );
    wait_for_text("kelson_notifications_dropped_total 1\n", metrics);
}

#[test]
fn an_uninitialized_directory_is_rejected_and_not_created() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::new(programs::kelson().unwrap(), None, home.path());
    let stderr = run(&cli, "kernel --data-dir typo --listen 127.0.0.1:0", 2);
    assert!(stderr.contains("disk is mounted"), "{stderr}");
    assert!(!home.path().join("typo").exists());
    run(&cli, "kernel --data-dir . --listen 127.0.0.1:0", 2);
    assert!(!home.path().join("raft").exists());

    // A development directory passes this check, and fails at the next.
    fs::create_dir_all(home.path().join("dev/raft")).unwrap();
    let line = "kernel --data-dir dev --listen nowhere";
    assert!(run(&cli, line, 2).contains("nowhere"));
    assert!(run(&cli, &format!("{line} --require-tls"), 2).contains("disk is mounted"));
}

#[test]
fn a_binary_warns_that_the_one_installed_through_git_replaces_it() {
    const INSTALLED: &str = "#!/bin/sh\nexit 42\n";
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::new(programs::kelson().unwrap(), None, home.path());
    let write = |path: &str, content: &str| {
        let path = home.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o700)).unwrap();
    };
    let digest = Digest::of(INSTALLED.as_bytes());
    write(&format!("programs/{}/kelson", digest.hex()), INSTALLED);
    write(
        "programs/programs.json",
        &json!({"installed": digest}).to_string(),
    );
    write("trust/signer", &cli.ok(&["cluster", "key", "key"]).unwrap());
    let stderr = run(&cli, "kernel --data-dir .", 42);
    assert!(stderr.contains("change the Cluster manifest"), "{stderr}");
}
