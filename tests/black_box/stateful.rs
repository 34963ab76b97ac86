//! `kind: Stateful`: its scenarios and its certificate, a plan of many phases, and the examples
//! with unmodified servers under the loss of a node.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::processes::{belonging_to, kill_all};
use kelson_testkit::programs::{self, Package};
use kelson_testkit::{Cli, Look, Members, TestRepo, status, wait_for};
use serde_json::{Value, json};

use crate::cluster::{DEADLINE, text};

/// The minimum of writes that are acknowledged before the node fails.
const WRITES: u64 = 50;
/// The polling interval for a step that takes half a minute.
const PAUSE: Duration = Duration::from_millis(500);

#[test]
fn the_scheduler_passes_its_scenarios_and_is_certified_for_production() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("stateful.wasm");
    std::fs::write(&file, kelson_plugins_bundle::component("stateful").unwrap()).unwrap();
    kelson_testkit::compiled::share_as_cache(home.path()).unwrap();
    let project = programs::workspace().unwrap().join("plugins/stateful");
    let cli = Cli::new(programs::kelson().unwrap(), None, project);
    // Each scenario more costs the checks several seconds; these two have most of what there is.
    let scenarios = ["scenarios/hdfs.yaml", "scenarios/gone.yaml"];
    let certify = [
        &["framework", "certify", "--level", "production"][..],
        &scenarios,
    ]
    .concat();
    for words in [&["framework", "test"][..], &certify] {
        let output = (cli.command(words).env("KELSON_COMPONENT", &file))
            .env("XDG_CACHE_HOME", home.path())
            .output()
            .unwrap();
        let printed = [output.stdout, output.stderr].concat();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&printed)
        );
    }
}

/// One of the examples on three nodes.
struct Example {
    name: &'static str,
    members: Members,
    cli: Cli,
    repo: TestRepo,
}

impl Example {
    /// Deploys the repository `folder/name`, whose script runs `first` before all else.
    fn start(folder: &str, name: &'static str, first: &str) -> Self {
        let repo = TestRepo::init().unwrap();
        let folder = programs::workspace().unwrap().join(folder);
        repo.copy_from(&folder.join(name)).unwrap();
        let (script, begin) = (format!("kelson/{name}.sh"), format!("{first}\nset -eu"));
        repo.commit_edit(&script, "set -eu", &begin, name).unwrap();
        Self::following(repo, name)
    }

    fn following(repo: TestRepo, name: &'static str) -> Self {
        let mut members = Members::following(repo.path(), 1).unwrap();
        for _ in 0..3 {
            let gives = ["--cpus", "1", "--memory", "1Gi", "--disk", "2Gi"];
            members.join_agent(&gives).unwrap();
        }
        Self {
            name,
            cli: members.cli(),
            members,
            repo,
        }
    }

    /// A primary and a follower, from the programs that a package has in `programs`.
    fn deploy(name: &'static str, package: &Package, programs: &str) -> Self {
        let (path, libraries) = (package.file(programs), package.library_path());
        let path = path.display();
        let found = format!("export PATH=\"{path}:$PATH\" LD_LIBRARY_PATH=\"{libraries}\"");
        let example = Self::start("examples", name, &found);
        example.wait_until("2 of 2 members are ready", "-0 is the primary");
        example
    }

    /// Waits until the status begins and ends so.
    fn wait_until(&self, begins: &str, ends: &str) {
        let object = format!("Stateful/{}", self.name);
        wait_for(&format!("{begins} … {ends}"), DEADLINE, || {
            let now = self.cli.status()?;
            let reported = status::object(&now, &object).map_or("", |it| text(it, "/message"));
            ensure!(!reported.contains("times in a row"), "{reported}");
            if reported.starts_with(begins) && reported.ends_with(ends) {
                return Ok(Look::Found(()));
            }
            std::thread::sleep(PAUSE);
            Ok(Look::NotYet(now.to_string()))
        })
        .with_context(|| self.cli.ok(&["logs", &object]).unwrap_or_default())
        .unwrap();
    }

    fn ask(&self, how: &str, subcommand: &str, mut arguments: Value) -> Value {
        arguments["name"] = self.name.into();
        let words = [
            "framework",
            how,
            "stateful",
            subcommand,
            &arguments.to_string(),
        ];
        self.cli.json(&words).unwrap()
    }

    fn member(&self, ordinal: usize) -> Value {
        self.ask("query", "members", json!({}))["items"][ordinal].clone()
    }

    /// The host and port of a member's server.
    fn address(&self, ordinal: usize) -> String {
        let member = self.member(ordinal);
        let mut endpoints = member["endpoints"].as_object().unwrap().values();
        text(endpoints.next().unwrap(), "").to_owned()
    }

    /// The ID of the agent that a member is on, and its index among the nodes.
    fn machine_of(&self, ordinal: usize) -> (String, usize) {
        let server = &self.member(ordinal)["tasks"]["server"];
        let tasks = self.cli.tasks().unwrap();
        let agent = &tasks.iter().find(|it| it["id"] == *server).unwrap()["agent"];
        let agents = self.cli.json(&["agents"]).unwrap();
        let mut agents = agents["items"].as_array().unwrap().iter();
        let name = text(agents.find(|it| it["id"] == *agent).unwrap(), "/name");
        let number = name.trim_start_matches("machine-").parse().unwrap();
        (text(agent, "").to_owned(), number)
    }

    /// Writes 1, 2, 3 and so on until that fails, and meanwhile kills the primary's node with all
    /// its tasks. Returns the last acknowledged number, once a follower has taken over.
    fn lose_primary(&mut self, mut write: impl FnMut(u64) -> Result<()> + Send) -> u64 {
        let (_, machine) = self.machine_of(0);
        let folder = self.members.agent_dir(machine).unwrap().to_owned();
        let last = AtomicU64::new(0);
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| -> Result<()> {
                (1..).try_for_each(|it| write(it).map(|()| last.store(it, Ordering::SeqCst)))
            });
            let is_in_progress = || last.load(Ordering::SeqCst) >= WRITES || writer.is_finished();
            let waited = wait_for("it writes", DEADLINE, || {
                Ok(match is_in_progress() {
                    true => Look::Found(()),
                    false => Look::NotYet(String::new()),
                })
            });
            self.members.kill_agent(machine).unwrap();
            kill_all(&folder, DEADLINE).unwrap();
            let end = writer.join().unwrap();
            assert!(
                waited.is_ok() && last.load(Ordering::SeqCst) >= WRITES,
                "{end:?}"
            );
        });
        assert!(belonging_to(&folder).is_empty());
        wait_for("the follower serves as the primary", DEADLINE, || {
            let recover = &self.ask("query", "plans", json!({}))["items"][0];
            if recover["state"] == "complete" {
                return Ok(Look::Found(()));
            }
            std::thread::sleep(PAUSE);
            Ok(Look::NotYet(self.cli.status()?.to_string()))
        })
        .unwrap();
        assert_eq!(self.member(1)["role"], "primary");
        last.into_inner()
    }

    /// Abandons the node of the first member and its data; the member starts again on the third.
    fn replace_first(&self) {
        let (agent, _) = self.machine_of(0);
        self.cli.ok(&["agents", "gone", &agent, "--yes"]).unwrap();
        self.cli
            .ok(&["volumes", "delete", "vol_1", "--yes"])
            .unwrap();
        self.wait_until("2 of 2 members are ready", "-1 is the primary");
        assert_eq!(self.member(0)["inSync"], true);
    }

    fn run(&self, plan: &str, file: &std::path::Path) {
        let arguments = json!({"plan": plan, "parameters": {"FILE": file}});
        self.ask("call", "start", arguments);
        self.wait_until("2 of 2 members are ready", "-1 is the primary");
    }
}

#[test]
fn phases_start_members_in_order_with_their_peers_and_formatted_volumes() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let redirect = format!("exec >>'{}'", file.path().display());
    let example = Example::start("tests/black_box/fixtures", "phased", &redirect);
    example.wait_until("8 of 8 members", "are ready");
    let logs = [0, 1, 2].map(|it| example.address(it)).join(",");
    let [first, second] = [3, 4].map(|it| example.address(it));
    let output = std::fs::read_to_string(file.path()).unwrap();
    let mut lines: Vec<&str> = output.lines().collect();
    // The first phase and the last are parallel.
    lines[..3].sort_unstable();
    lines[10..].sort_unstable();
    let expected = format!(
        "log-0 log
log-1 log
log-2 log
index-0 format {logs}
index-0 index logs={logs} finds format of index-0
index-1 copy {first},
index-1 index logs={logs} finds copy of index-1
index-0 register
index-0 monitor
index-1 monitor
store-0 store {first},{second}
store-1 store {first},{second}
store-2 store {first},{second}"
    );
    assert_eq!(lines.join("\n"), expected);
}

/// Two members on different nodes. `create` and `join` append their names to the file `MARKERS`.
const RING: &str = r#"apiVersion: kelson/v1
kind: Stateful
metadata: {name: ring}
spec:
  groups: [{name: node, count: 2}]
  minHealthyTime: 100ms
  tasks:
    - name: create
      group: node
      goal: once
      run: {command: sh, args: [-c, "echo create ${MEMBER} >>MARKERS"]}
      volumes: &data [{name: data, size: 1Mi, path: data}]
    - name: join
      group: node
      goal: once
      run: {command: sh, args: [-c, "echo join ${MEMBER} >>MARKERS"]}
      volumes: *data
    - name: server
      group: node
      run: {command: sleep, args: ["3600"]}
      volumes: *data
      readiness: {command: {command: "true"}, interval: 1s}
      placement: {constraints: [{attribute: machine, unique: true}]}
  plans:
    - name: deploy
      phases:
        - {name: create, group: node, only: [0], tasks: [create]}
        - {name: start, group: node, tasks: [server], strategy: parallel}
    - name: recover
      phases: [{name: join, group: node, tasks: [join, server]}]
"#;

impl Example {
    fn ring(manifest: &str) -> Self {
        let repo = TestRepo::init().unwrap();
        repo.write("kelson/.keep", "").unwrap();
        repo.commit_file("kelson/ring.yaml", manifest, "add")
            .unwrap();
        Self::following(repo, "ring")
    }

    /// Waits until `ring` is absent, or has this reason.
    fn wait_for_reason(&self, reason: Option<&str>, meanwhile: impl Fn()) {
        wait_for(&format!("the reason {reason:?}"), DEADLINE, || {
            meanwhile();
            let now = self.cli.status()?;
            let found = status::object(&now, "Stateful/ring").map(|it| text(it, "/reason"));
            Ok(match found == reason {
                true => Look::Found(()),
                false => Look::NotYet(now.to_string()),
            })
        })
        .unwrap();
    }

    fn remove_ring(&self) {
        self.repo.remove("kelson/ring.yaml").unwrap();
        let commit = self.repo.commit("remove").unwrap();
        // The confirmation fails until the commit is held.
        self.wait_for_reason(None, || drop(self.cli.run(&["confirm", &commit])));
    }

    fn restore_ring(&self, manifest: &str) {
        self.repo
            .commit_file("kelson/ring.yaml", manifest, "restore")
            .unwrap();
    }

    fn volume_of(&self, slot: u32) -> Option<String> {
        let volumes = self.cli.json(&["volumes"]).unwrap();
        let mut volumes = volumes["items"].as_array().unwrap().iter();
        let volume = volumes.find(|it| it["slot"] == slot)?;
        Some(text(volume, "/id").to_owned())
    }

    fn delete_volume(&self, slot: u32) {
        let id = self.volume_of(slot).unwrap();
        self.cli.ok(&["volumes", "delete", &id, "--yes"]).unwrap();
        wait_for("the volume is deleted", DEADLINE, || {
            Ok(match self.volume_of(slot).as_ref() == Some(&id) {
                true => Look::NotYet(id.clone()),
                false => Look::Found(()),
            })
        })
        .unwrap();
    }
}

#[test]
fn a_restored_stateful_creates_a_cluster_only_if_no_volume_is_left() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let manifest = RING.replace("MARKERS", file.path().to_str().unwrap());
    let assert_ran = |ring: &Example, expected: &str| {
        ring.wait_until("2 of 2 members", "are ready");
        let markers = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(markers.trim(), expected);
        std::fs::write(file.path(), "").unwrap();
    };
    let mut ring = Example::ring(&manifest);
    assert_ran(&ring, "create node-0");

    for (slots, expected) in [(&[0][..], "join node-0"), (&[0, 1][..], "create node-0")] {
        ring.remove_ring();
        for slot in slots {
            ring.delete_volume(*slot);
        }
        ring.restore_ring(&manifest);
        assert_ran(&ring, expected);
    }

    // The volume is deleted while `deploy` waits for it.
    let (agent, machine) = ring.machine_of(0);
    ring.remove_ring();
    ring.members.kill_agent(machine).unwrap();
    wait_for("the agent is unreachable", DEADLINE, || {
        let outcome = ring.cli.run(&["agents", "gone", &agent, "--yes"])?;
        Ok(match outcome.code {
            Some(0) => Look::Found(()),
            _ => Look::NotYet(outcome.to_string()),
        })
    })
    .unwrap();
    ring.restore_ring(&manifest);
    ring.wait_until("1 of 2 members are ready", "");
    ring.delete_volume(0);
    assert_ran(&ring, "join node-0");
}

#[test]
fn a_restored_stateful_does_not_promote_the_only_follower_that_kept_its_volume() {
    let manifest = RING.replace("MARKERS", "/dev/null");
    let manifest = manifest.replace("count: 2", "count: 2, primary: {}");
    let ring = Example::ring(&manifest);
    ring.wait_until("2 of 2 members are ready", "-0 is the primary");
    ring.ask("call", "promote", json!({"member": "node-1"}));
    ring.wait_until("2 of 2 members are ready", "-1 is the primary");
    ring.remove_ring();
    ring.delete_volume(1);
    ring.restore_ring(&manifest);
    ring.wait_for_reason(Some("NoPrimary"), || ());

    let arguments = json!({"member": "node-0", "force": true});
    ring.ask("call", "promote", arguments);
    ring.wait_until("2 of 2 members are ready", "-0 is the primary");
}

/// A connection to Redis, for commands whose answer is one line.
fn redis(address: &str) -> impl FnMut(&str) -> Result<String> + use<> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
    move |command| {
        stream.write_all(format!("{command}\r\n").as_bytes())?;
        Ok(lines.next().context("it has gone")??)
    }
}

#[test]
fn redis_has_each_write_that_its_replica_has_confirmed_after_the_loss_of_its_primary() {
    let Some(package) = Package::find("redis-server").unwrap() else {
        return;
    };
    let mut example = Example::deploy("redis", &package, "usr/bin");
    let writer = |address: String| {
        let mut ask = redis(&address);
        move |number: u64| {
            let answers = [
                ask(&format!("ZADD written {number} {number}"))?,
                ask("WAIT 1 0")?,
            ];
            ensure!(answers == [":1", ":1"], "{answers:?}");
            Ok(())
        }
    };
    let count = |address: String, last: u64| redis(&address)(&format!("ZCOUNT written 1 {last}"));
    let last = example.lose_primary(writer(example.address(0)));
    assert_eq!(count(example.address(1), last).unwrap(), format!(":{last}"));

    example.replace_first();
    assert_eq!(count(example.address(0), last).unwrap(), format!(":{last}"));
    writer(example.address(1))(last + 2).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("dump.rdb");
    example.run("backup", &file);
    assert!(std::fs::read(file).unwrap().starts_with(b"REDIS"));

    // A primary that loses its data comes back as a follower.
    let delete = ["volumes", "delete", "vol_2", "--yes"];
    example.cli.ok(&delete).unwrap();
    example.wait_until("2 of 2 members are ready", "-0 is the primary");
    assert_eq!(count(example.address(1), last).unwrap(), format!(":{last}"));
}

#[test]
fn postgres_has_each_commit_after_the_loss_of_its_primary_and_takes_a_backup_back() {
    let Some(package) = Package::find("postgresql").unwrap() else {
        return;
    };
    let programs = "usr/lib/postgresql/15/bin";
    let sql = |address: &str, statement: &str| -> Result<String> {
        let output = Command::new(package.file(programs).join("psql"))
            .env("LD_LIBRARY_PATH", package.library_path())
            .args(["-XAtc", statement])
            .arg(format!("postgresql://postgres@{address}/postgres"))
            .output()?;
        // A commit that the standby has not confirmed comes with a warning.
        ensure!(
            output.status.success() && output.stderr.is_empty(),
            "{output:?}"
        );
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    };
    let write = |address: &str, number: u64| {
        sql(address, &format!("insert into written values ({number})")).map(drop)
    };
    let mut example = Example::deploy("postgres", &package, programs);
    let first = example.address(0);
    sql(&first, "create table written (number int primary key)").unwrap();
    let last = example.lose_primary(|number| write(&first, number));
    let count = format!("select count(*) from written where number <= {last}");
    let second = example.address(1);
    assert_eq!(sql(&second, &count).unwrap(), last.to_string());

    example.replace_first();
    assert_eq!(sql(&example.address(0), &count).unwrap(), last.to_string());
    write(&second, last + 2).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("dump");
    example.run("backup", &file);
    sql(&second, "delete from written").unwrap();
    example.run("restore", &file);
    assert_eq!(sql(&second, &count).unwrap(), last.to_string());
}
