//! Recovery from lost quorum, lost credentials, expired certificates and replaced members.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use kelson_model::quantity::Millis;
use kelson_testkit::processes::{is_alive, variable};
use kelson_testkit::{Cli, Look, Members, TestRepo, programs, wait_for};
use kelson_trust::{AgeKey, Keyring, TrustDirectory};

use crate::archives::{only, until};
use crate::bootstrap::{init_cluster, start};
use crate::cluster::{DEADLINE, file, pid, text};
use crate::upgrade::SLEEPER;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command, and checks its exit code and a part of its output.
#[track_caller]
fn expect(cli: &Cli, line: &str, code: i32, part: &str) {
    let outcome = cli.run(&words(line)).unwrap();
    assert!(
        outcome.code == Some(code) && outcome.to_string().contains(part),
        "{line}: {outcome}"
    );
}

fn wait_ready(cli: &Cli, agents: usize) {
    until(cli, &["agents"], &|seen| {
        seen.matches("ready").count() == agents
    });
}

fn expect_refused_start(members: &mut Members, member: usize, part: &str) {
    members.run_with(member, &[]).unwrap();
    assert_eq!(members.wait_ended(member).unwrap().code(), Some(5));
    assert!(
        members.log_output(member).contains(part),
        "{}",
        members.log_output(member)
    );
}

/// Stops the only task of `web`, and returns the process of its replacement.
fn replace_web(cli: &Cli) -> u32 {
    let old = only(cli, "Service/web");
    cli.ok(&["stop", text(&old, "/id")]).unwrap();
    until(cli, &["agents"], &|_| {
        only(cli, "Service/web")["id"] != old["id"]
    });
    pid(&only(cli, "Service/web"))
}

#[test]
fn a_lagging_survivor_recovers_the_cluster_and_fences_two_returning_members() {
    let repo = TestRepo::init().unwrap();
    repo.commit_file(&file("web"), SLEEPER, "web").unwrap();
    let mut members = Members::following(repo.path(), 3).unwrap();
    members.join_agent(&[]).unwrap();
    let cli = members.cli();
    let original = only(&cli, "Service/web");
    members.settle().unwrap();

    // The survivor misses a new agent, and the move of the task to it.
    let data = members.data_dir(1).unwrap().to_owned();
    let plan = format!("kernel recover --data-dir {}", data.display());
    let recover = format!("{plan} --yes");
    members.kill(1).unwrap();
    members.settle().unwrap();
    expect(&cli, &recover, 5, "is running at");
    members.join_agent(&[]).unwrap();
    wait_ready(&cli, 2);
    expect(&cli, "agents drain machine-0", 0, "");
    let record = members
        .agent_dir(0)
        .unwrap()
        .join("tasks")
        .join(text(&original, "/id"));
    until(&cli, &["agents"], &|_| !record.exists());
    let moved = only(&cli, "Service/web");
    let stop = format!("stop {}", text(&moved, "/id"));
    members.kill(0).unwrap();
    members.kill(2).unwrap();

    expect(&cli, &plan, 1, "remove mbr_3");
    members.run(1).unwrap();
    expect(&cli, "status", 3, "the control plane is unavailable");
    expect(&cli, "status -A --stale", 0, "stdout: stale:");
    expect(&cli, "status -A --stale -o json", 0, "\"stale\": true");
    expect(&cli, "tasks --stale", 0, "stale:");
    expect(&cli, &recover, 2, "stop the member");
    members.kill(1).unwrap();

    // Interrupted before the certificate is written, then between the two renames.
    let obstacle = data.join("trust/identity.pem.new");
    fs::create_dir(&obstacle).unwrap();
    expect(&cli, &recover, 2, "identity.pem");
    fs::remove_dir(obstacle).unwrap();
    expect_refused_start(&mut members, 1, "kernel recover");
    fs::rename(data.join("raft"), data.join("raft.new")).unwrap();
    expect_refused_start(&mut members, 1, "kernel recover");
    expect(&cli, &recover, 0, "recovered");
    members.run(1).unwrap();
    wait_ready(&cli, 2);
    until(&cli, &words("why -n shop Service/web"), &|seen| {
        seen.contains(&stop)
    });
    assert!(is_alive(pid(&moved)) && cli.running("Service/web").unwrap().is_empty());

    // The old members form a quorum while they cannot learn of the recovery.
    members.kill(1).unwrap();
    members.kill_agent(1).unwrap();
    members.run(0).unwrap();
    members.run(2).unwrap();
    members.run_agent(1).unwrap();
    let unaware = |line: &str, part: &str, count: usize| {
        wait_for(line, DEADLINE, || {
            let output = cli
                .command(&words(line))
                .env("XDG_CACHE_HOME", cli.folder().join("unaware"))
                .output()?;
            let found = String::from_utf8_lossy(&output.stdout)
                .matches(part)
                .count();
            Ok(if output.status.success() && found >= count {
                Look::Found(())
            } else {
                Look::NotYet(format!("{output:?}"))
            })
        })
        .unwrap();
    };
    unaware(&stop, "", 0);
    expect(&cli, "token create --role reader", 3, "superseded");
    // Without a session, an agent takes no orders and its proxy no endpoints.
    unaware("agents -o json", "\"state\": \"unreachable\"", 2);
    assert!(is_alive(pid(&moved)));

    members.run(1).unwrap();
    for old in [0, 2] {
        assert_eq!(members.wait_ended(old).unwrap().code(), Some(5));
    }
    expect_refused_start(&mut members, 0, "superseded");
    members.join().unwrap();
    members.join().unwrap();
    members.settle().unwrap();
    members.kill(1).unwrap();
    members.settle().unwrap();
    members.run(1).unwrap();
    let cli = members.cli();
    expect(&cli, "snapshot finish", 0, "");
    expect(&cli, &stop, 0, "");
    replace_web(&cli);
    let id: kelson_model::id::TaskId = text(&only(&cli, "Service/web"), "/id").parse().unwrap();
    assert!(id.0 > 1_000_000 && !is_alive(pid(&moved)));
}

fn expire(data_dir: &Path, member_dir: &Path) {
    let (trust, ca) = (
        TrustDirectory::new(data_dir),
        TrustDirectory::new(member_dir).load_cas().unwrap().0,
    );
    let (own, bundle) = trust.load().unwrap().unwrap();
    let expired = ca
        .issue(&own.info().identity, &[], own.info().from, Millis(1000))
        .unwrap();
    trust.save(&expired, &bundle).unwrap();
}

#[test]
fn a_locked_admin_and_expired_nodes_return_and_follow_a_replaced_member() {
    let repo = TestRepo::init().unwrap();
    let manifest = format!("{SLEEPER}  volumes: [{{name: data, size: 1Mi, path: data}}]\n");
    repo.commit_file(&file("web"), manifest, "web").unwrap();
    let mut members = Members::following(repo.path(), 1).unwrap();
    members.join_agent(&[]).unwrap();
    // It knows only the address in its credentials.
    let cli = Cli::new(programs::kelson().unwrap(), None, members.cli().folder())
        .with_credentials(members.credentials());
    let stored = |pid: u32| format!("/proc/{pid}/cwd/data/row");
    fs::write(stored(pid(&only(&cli, "Service/web"))), "kept").unwrap();

    let issue = "kernel credentials --data-dir a";
    expect(
        &cli,
        &format!("{issue} --file a/member.json"),
        2,
        "not a credentials file",
    );
    expect(&cli, &format!("{issue} --file other"), 0, "admin-");
    expect(&cli, "access lock admin --credentials other", 0, "");
    expect(&cli, "status", 5, "locked out");
    members.kill_agent(0).unwrap();
    members.kill(0).unwrap();
    expect(&cli, issue, 0, "admin-");

    let data = members.data_dir(0).unwrap();
    expire(members.agent_dir(0).unwrap(), data);
    expire(data, data);
    members.run(0).unwrap();
    members.settle().unwrap();
    let token = members.token(&["--role", "agent"]).unwrap();
    let (address, home) = (members.addresses(), members.agent_dir(0).unwrap().display());
    let join = format!("agent join {address} --token {token} --data-dir {home}");
    let _agent = start(&cli, &words(&join));
    until(&cli, &words("agents -o json"), &|seen| {
        seen.contains("\"incarnation\": 2")
    });

    members.join().unwrap();
    members.lead(1).unwrap();
    expect(&members.cli(), "members remove mbr_1", 0, "");
    members.wait_ended(0).unwrap();
    assert_eq!(
        fs::read_to_string(stored(replace_web(&cli))).unwrap(),
        "kept"
    );
    assert_eq!(
        cli.json(&["agents"]).unwrap()["items"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
}

#[test]
fn a_snapshot_with_keys_alone_restores_secrets() {
    let repo = TestRepo::init().unwrap();
    let mut members = Members::following(repo.path(), 1).unwrap();
    members.join_agent(&[]).unwrap();
    let cli = members.cli();
    let (key, mut ring) = (AgeKey::generate(), Keyring::default());
    ring.add(key.clone());
    fs::write(cli.folder().join("key"), ring.to_text().expose()).unwrap();
    fs::write(cli.folder().join("value"), "swordfish").unwrap();
    let value = fs::File::open(cli.folder().join("value")).unwrap();
    let mut encrypt = cli.command(&words("secret encrypt db -n shop"));
    assert!(
        encrypt
            .current_dir(repo.path())
            .stdin(value)
            .status()
            .unwrap()
            .success()
    );
    let manifest = SLEEPER.replace("args:", "env: {PASSWORD: {secretRef: db}}, args:");
    repo.write(&file("web"), manifest).unwrap();
    repo.commit("web").unwrap();
    only(&cli, "Service/web");

    expect(&cli, "snapshot save bare", 5, "or --without-keys");
    assert!(
        ["bare", "bare.part"]
            .iter()
            .all(|it| !cli.folder().join(it).exists())
    );
    expect(
        &cli,
        "snapshot save bare --without-keys",
        0,
        "cannot restore secrets (shop/db)",
    );
    let saved = cli
        .run(&["snapshot", "save", "full", "--recipient", &key.public()])
        .unwrap();
    assert_eq!((saved.code, saved.stderr.as_str()), (Some(0), ""));
    expect(&cli, "audit", 0, "exportKeys");
    let full = cli.folder().join("full");
    let content = String::from_utf8_lossy(&fs::read(&full).unwrap()).into_owned();
    assert!(!content.contains("AGE-SECRET-KEY") && !content.contains("PRIVATE KEY"));

    members.kill(0).unwrap();
    fs::remove_dir_all(members.data_dir(0).unwrap()).unwrap();
    let seal = ".config/kelson/seal";
    fs::write(
        cli.folder().join(seal),
        "the seal of another node, not the first",
    )
    .unwrap();
    let restore = format!(
        "snapshot restore full --data-dir a --seal {seal} --listen {}",
        members.addresses()
    );
    expect(&cli, &restore, 2, "--identity");
    let keyless = restore.replace("full --data-dir a", "bare --strict --data-dir keyless");
    expect(&cli, &keyless, 0, "cannot restore secrets (shop/db)");
    expect(
        &cli,
        "snapshot save ./value --passphrase-file value",
        2,
        "is the passphrase file",
    );
    expect(
        &cli,
        &format!("{restore} --passphrase-file value"),
        5,
        "does not match",
    );
    expect(
        &cli,
        &format!("{restore} --identity key --same-cluster"),
        0,
        "",
    );
    members.run(0).unwrap();
    wait_ready(&cli, 1);
    expect(&cli, "snapshot finish", 0, "");
    assert_eq!(
        variable(replace_web(&cli), "PASSWORD").unwrap(),
        "swordfish"
    );

    // A new cluster has the same keys, and its epoch starts again.
    let keys = cli.json(&["secret", "keys"]).unwrap();
    members
        .restore_with(&full, &["--identity", "key", "--seal", seal])
        .unwrap();
    assert_eq!(members.cli().json(&["secret", "keys"]).unwrap(), keys);
    members.kill_agent(0).unwrap();
    members.take_over(0).unwrap();
    wait_ready(&members.cli(), 1);
}

#[test]
fn root_leaves_only_files_of_the_data_directorys_owner() {
    if !rustix::process::geteuid().is_root() {
        return kelson_testkit::skip("changing a file's owner needs root");
    }
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(programs::kelson().unwrap(), None, folder.path());
    let data = init_cluster(&cli, folder.path());
    let chown = kelson_testkit::command("chown")
        .args(["-R", "4711:4712"])
        .arg(folder.path())
        .status();
    assert!(chown.unwrap().success());
    for subcommand in ["credentials", "credentials --file mine", "recover --yes"] {
        expect(
            &cli,
            &format!("kernel {subcommand} --data-dir {}", data.display()),
            0,
            "",
        );
    }
    let foreign = kelson_testkit::command("find")
        .arg(data)
        .args(words("! -uid 4711 -o ! -gid 4712"))
        .output()
        .unwrap();
    assert!(
        foreign.status.success() && foreign.stdout.is_empty(),
        "{foreign:?}"
    );
    assert_eq!(folder.path().join("mine").metadata().unwrap().uid(), 0);
}
