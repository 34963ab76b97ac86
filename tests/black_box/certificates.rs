//! The certificates of tasks: renewal, outages, rotation of their CA, and each kind of sandbox.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use kelson_testkit::containers::{self, ImageBuilder, Registry};
use kelson_testkit::processes::{self, Signal};
use kelson_testkit::status::is_settled;
use kelson_testkit::{Dev, Look, Members, TestRepo, programs, wait_for};
use serde_json::{Value, json};

use crate::cluster::{DEADLINE, file, pid};

fn declare(repo: &TestRepo, name: &str, mut spec: Value) -> Result<()> {
    spec["update"] = json!({"minHealthyTime": "100ms"});
    spec["stop"] = json!({"signal": "SIGKILL"});
    let manifest = json!({"apiVersion": "kelson/v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
    repo.write(&file(name), manifest.to_string())
}

/// Waits for a connection whose line in the client's log passes a check. None may have failed.
fn await_call(shared: &Path, what: &str, check: impl Fn(&[&str]) -> bool) -> Result<Vec<String>> {
    wait_for(what, DEADLINE, || {
        let log = fs::read_to_string(shared.join("calls")).unwrap_or_default();
        assert_eq!(log.lines().find(|it| it.starts_with("failed")), None);
        let last = Vec::from_iter(log.lines().last().unwrap_or_default().split(' '));
        Ok(match last.len() == 3 && check(&last) {
            true => Look::Found(last.into_iter().map(str::to_owned).collect()),
            false => Look::NotYet(last.join(" ")),
        })
    })
}

#[test]
fn no_connection_fails_through_an_outage_a_renewal_and_a_rotation() -> Result<()> {
    let (repo, shared) = (TestRepo::init()?, tempfile::tempdir()?);
    let shared = shared.path();
    let script = programs::workspace()?.join("tests/black_box/fixtures/mutual_tls.py");
    let run = |mode: &str, certificate: Value| json!({"command": "python3", "args": [script, mode, shared], "certificate": certificate});
    let serve = run("serve", json!({"path": "tls", "signal": "SIGHUP"}));
    let call = run("call", json!({"path": "tls"}));
    declare(
        &repo,
        "server",
        json!({"run": serve, "ports": [{"name": "tls"}]}),
    )?;
    declare(&repo, "client", json!({"run": call}))?;
    let commit = repo.commit("a server and a client")?;
    let mut members = Members::following(repo.path(), 1)?;
    members.join_agent(&[])?;
    let cli = members.cli();
    let first = await_call(shared, "a connection", |it| it[1] == "client.default")?;
    wait_for("the rollout", DEADLINE, || {
        Ok(match cli.status()? {
            status if is_settled(&status, &commit) => Look::Found(()),
            status => Look::NotYet(status.to_string()),
        })
    })?;
    let server = pid(&cli.running("Service/server")?[0]);
    let files = fs::canonicalize(format!("/proc/{server}/cwd/tls"))?;
    assert!(!files.starts_with(members.agent_dir(0)?), "{files:?}");
    let old_ca = cli.ok(&["workload-ca", "show"])?;
    assert_eq!(fs::read_to_string(files.join("ca.crt"))?, old_ca);

    // Without a kernel, a new agent finds a renewal due and restarts the client.
    members.kill(0)?;
    members.kill_agent(0)?;
    let state = files.with_file_name("state.json");
    let mut installed: Value = serde_json::from_slice(&fs::read(&state)?)?;
    installed["renewAt"] = json!(0);
    fs::write(state, installed.to_string())?;
    members.run_agent(0)?;
    assert!(processes::signal(first[0].parse()?, Signal::KILL));
    await_call(shared, "a restart", |it| it[0] != first[0])?;
    members.run(0)?;
    let renewed = await_call(shared, "a renewal", |it| it[2] != first[2])?;

    // The CA outlives the secret key that it was first encrypted for.
    let keys = cli.json(&["secret", "keys"])?;
    let in_repo =
        kelson_testkit::Cli::new(programs::kelson()?, Some(members.addresses()), repo.path());
    let in_repo = in_repo.with_credentials(members.credentials());
    in_repo.ok(&["secret", "rotate", "--new-key"])?;
    in_repo.ok(&[
        "secret",
        "drop-key",
        keys["items"][0]["key"].as_str().unwrap(),
    ])?;
    assert_eq!(cli.ok(&["workload-ca", "show"])?, old_ca);

    cli.ok(&["workload-ca", "rotate", "--wait", "--overlap", "1s"])?;
    let new_ca = cli.ok(&["workload-ca", "show"])?;
    assert!(new_ca != old_ca && new_ca.matches("BEGIN").count() == 1);
    assert_eq!(fs::read_to_string(files.join("ca.crt"))?, new_ca);
    await_call(shared, "the new CA", |it| it[2] != renewed[2])?;
    assert_eq!(pid(&cli.running("Service/server")?[0]), server);

    repo.remove(&file("server"))?;
    repo.commit("no server")?;
    wait_for("the key is deleted", DEADLINE, || {
        Ok(match files.exists() {
            true => Look::NotYet(String::new()),
            false => Look::Found(()),
        })
    })
}

fn check_sandboxes(program: PathBuf, is_root: bool) -> Result<()> {
    let (repo, registry) = (TestRepo::init()?, Registry::start()?);
    let image = ImageBuilder::busybox()?.push(&registry, "app:1")?.reference;
    let mut runs = vec![
        ("isolated", json!({"sandbox": "isolated"})),
        ("container", json!({"image": image})),
        ("container-user", json!({"image": image, "user": "999"})),
    ];
    runs.extend(is_root.then(|| ("user", json!({"user": "4321:4321"}))));
    for (name, run) in &mut runs {
        (run["command"], run["args"]) = (json!("sleep"), json!(["600"]));
        let mut step = run.clone();
        step.as_object_mut().unwrap().remove("sandbox");
        (step["command"], step["args"]) = (json!("cat"), json!(["etc/tls/tls.crt"]));
        run["certificate"] = json!({"path": "etc/tls"});
        let init = json!([{"name": "read", "run": step}]);
        declare(&repo, name, json!({"run": run, "init": init}))?;
    }
    let commit = repo.commit("each kind of sandbox")?;
    let dev = Dev::builder().program(program).repo(repo.path()).start()?;
    dev.settle(&commit)?;
    dev.ok(&["workload-ca", "rotate", "--wait", "--overlap", "0s"])?;
    let ca = dev.ok(&["workload-ca", "show"])?;
    let script = "cd etc/tls; cat tls.key tls.crt | cmp - combined.pem; test -s tls.key
        if touch tls.key 2>/dev/null; then exit 1; fi; cat ca.crt";
    for (name, _) in runs {
        let seen = dev.ok(&["exec", name, "--", "sh", "-ec", script])?;
        assert_eq!(seen, ca, "{name}");
    }
    Ok(())
}

#[test]
fn sandboxes_and_containers_can_read_their_replaced_files_and_not_write_them() -> Result<()> {
    match containers::enter() {
        true => check_sandboxes(programs::kelson()?, true),
        false => Ok(()),
    }
}

#[test]
#[ignore = "slow: cargo xtask test --suite containers"]
fn slow_containers_a_rootless_agent_replaces_the_certificates_of_its_tasks() -> Result<()> {
    match containers::enter() {
        true => check_sandboxes(containers::unprivileged_dev(true)?, false),
        false => Ok(()),
    }
}
