//! `kelson setup` on hosts with their own network namespace, root directory and mock `systemctl`.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use kelson_testkit::containers::{self, LanHost, in_network};
use kelson_testkit::{Cli, TestRepo, compiled, processes, programs};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::{DEADLINE, text};

const MOCK: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/black_box/fixtures/systemctl.sh"
);

pub(crate) struct Node {
    pub(crate) host: LanHost,
    root: TempDir,
}

impl Node {
    fn new(host: LanHost) -> Self {
        let node = Self {
            host,
            root: tempfile::tempdir().unwrap(),
        };
        for directory in [
            "usr/bin",
            "run/systemd/system",
            "sys/fs/cgroup/cgroup.controllers",
        ] {
            fs::create_dir_all(node.path(directory)).unwrap();
        }
        for name in "systemctl journalctl systemd-sysusers systemd-tmpfiles chown".split(' ') {
            symlink(MOCK, node.path("usr/bin").join(name)).unwrap();
        }
        symlink(programs::kelson().unwrap(), node.path("usr/bin/kelson")).unwrap();
        compiled::share(&node.path("var/lib/kelson/kernel")).unwrap();
        node
    }

    pub(crate) fn path(&self, relative: &str) -> PathBuf {
        self.root.path().join(relative)
    }

    fn start(&self, program: &str, line: &str) -> Child {
        let cli = Cli::new(self.path("usr/bin").join(program), None, self.root.path());
        let mut command = cli.command(&Vec::from_iter(line.split(' ')));
        command
            .env("KELSON_ROOT", self.root.path())
            .env("HOME", self.path("var/lib/kelson/home"))
            .env_remove("XDG_CONFIG_HOME")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        in_network(&self.host.namespace(), || Ok(command.spawn()?)).unwrap()
    }

    /// Returns once the command has printed that it waits.
    fn start_waiting(&self, line: &str) -> Child {
        let mut child = self.start("kelson", line);
        let mut lines = BufReader::new(child.stderr.as_mut().unwrap()).lines();
        assert!(
            lines.any(|it| it.unwrap().starts_with("waiting: ")),
            "{line}"
        );
        child
    }

    fn ok(&self, line: &str) -> String {
        finish(self.start("kelson", line), 0)
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("-o json {line}"))).unwrap()
    }

    fn fails(&self, line: &str, code: i32, expected: &str) {
        let error = finish(self.start("kelson", line), code);
        assert!(error.contains(expected), "{line}: {error}");
    }

    fn stop(&self, role: &str) {
        finish(self.start("systemctl", &format!("stop kelson-{role}")), 0);
    }

    /// One field of each item of a list, sorted.
    pub(crate) fn column(&self, command: &str, pointer: &str) -> Vec<String> {
        let list = self.json(command);
        let mut values = Vec::from_iter(
            list["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|it| text(it, pointer).to_owned()),
        );
        values.sort();
        values
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        drop(processes::kill_all(self.root.path(), DEADLINE));
        drop(kelson_agent::kill_all_tasks(
            &self.path("var/lib/kelson/agent"),
        ));
    }
}

/// The output of a command that succeeds, or the error of one that fails with this code.
fn finish(child: Child, code: i32) -> String {
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(if code == 0 {
        output.stdout
    } else {
        output.stderr
    })
    .unwrap()
}

pub(crate) fn nodes<const N: usize>() -> [Node; N] {
    let hosts: [LanHost; N] = LanHost::create(N.try_into().unwrap())
        .unwrap()
        .try_into()
        .unwrap();
    hosts.map(Node::new)
}

#[test]
fn five_commands_build_a_cluster_and_can_be_interrupted_and_repeated() {
    if !containers::enter() {
        return;
    }
    let [first, others @ ..] = &nodes::<5>();
    first
        .host
        .run(&format!("ip route add default via {}", LanHost::BRIDGE))
        .unwrap();
    let output = first.start("kelson", "setup").wait_with_output().unwrap();
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{progress}");
    assert!(!progress.contains("refused"), "{progress}");
    let printed = String::from_utf8(output.stdout).unwrap();
    let joins = Vec::from_iter(
        printed
            .lines()
            .filter_map(|it| it.strip_prefix("  sudo kelson ")),
    );
    let commands = [0, 1, 2, 3].map(|it| format!("{} --name node-{it}", joins[it / 2]));

    // The others boot while the first node is down, and are killed once.
    first.stop("kernel");
    let waiting = Vec::from_iter(others.iter().zip(&commands).map(|(node, command)| {
        let mut interrupted = node.start_waiting(command);
        interrupted.kill().unwrap();
        interrupted.wait().unwrap();
        node.fails("setup", 2, "has started to join");
        node.start_waiting(command)
    }));
    assert_eq!(first.ok("setup"), printed);
    let results = Vec::from_iter(waiting.into_iter().map(|it| finish(it, 0)));
    assert_eq!(first.column("members", "/role"), ["voter"; 3]);
    assert_eq!(first.column("agents", "/state"), ["ready"; 2]);
    assert_eq!(
        first.column("agents", "/address"),
        ["192.0.2.13", "192.0.2.14"]
    );

    // Root depends on no stored certificate, and a joined node on no token.
    fs::remove_file(first.path("var/lib/kelson/kernel/admin.credentials")).unwrap();
    first.ok("status");
    for token in first.column("token list", "/id") {
        others[0].ok(&format!("token revoke {token}"));
    }
    let pid = || fs::read(others[2].path("run/agent.pid")).unwrap();
    let before = pid();
    for ((node, command), result) in others.iter().zip(&commands).zip(&results) {
        assert_eq!(node.ok(command), *result);
    }
    assert_eq!(pid(), before);
    assert_eq!(others[3].ok("setup -- --attribute rack=r7"), results[3]);
    assert_eq!(first.column("agents", "/attributes/rack"), ["", "r7"]);

    // A change of flags restarts an ephemeral agent, and only a stop makes it leave.
    others[3].ok("setup --ephemeral");
    others[3].ok("setup -- --attribute rack=r8");
    assert!(!first.ok("events -A").contains("shutting down"));
    others[3].stop("agent");
    assert_eq!(first.column("agents", "/state"), ["gone", "ready"]);
}

#[test]
fn one_node_runs_unprivileged_tasks_and_mistakes_are_explained() {
    if !containers::enter() {
        return;
    }
    let [node, old] = &nodes();
    node.fails("setup", 2, "no default route");
    node.fails("setup --address 192.0.2.99", 2, "cannot listen");
    node.fails("setup --agent -- --dns none", 2, "--dns");
    let report = node.json("setup --agent --address 192.0.2.10");
    assert_eq!(report["agent"]["address"], "192.0.2.10");
    node.fails("setup -- --ingress 192.0.2.10:7460", 2, "cannot listen");
    node.fails("setup -- --address 192.0.2.99", 2, "cannot listen");
    let task_unit = node.path("etc/systemd/system/kelson-agent-tasks.service.d/10-setup.conf");
    assert!(
        fs::read_to_string(task_unit)
            .unwrap()
            .contains("RequiresMountsFor=")
    );
    let repo = TestRepo::init().unwrap();
    let run = json!({"command": "sleep", "args": ["600"], "user": "root"});
    let service = json!({"apiVersion": "kelson/v1", "kind": "Service", "metadata": {"name": "a"}, "spec": {"run": run}});
    let commit = repo
        .commit_file("kelson/a.yaml", service.to_string(), "a")
        .unwrap();
    node.ok(&format!(
        "source add app file://{} --branch main",
        repo.path().display()
    ));
    node.ok(&format!("wait Service/a --revision {commit} --timeout 3m"));
    assert_eq!(node.ok("exec a -- id -u"), "4321\n");

    // Each attempt detects the address again.
    let token = text(&report, "/tokens/agent");
    old.host.run("ip link set lo up").unwrap();
    for (member, expected) in [
        ("127.0.0.1", "not ready after"),
        ("192.0.2.10", "agent at 192.0.2.11"),
    ] {
        old.fails(
            &format!("setup {member}:1 --token {token} --timeout 1ms"),
            4,
            expected,
        );
    }

    // An agent that has joined in another way keeps its user.
    for directory in ["etc", "var/lib/kelson/agent"] {
        fs::remove_dir_all(old.path(directory)).unwrap();
    }
    let join =
        format!("agent join 192.0.2.10:7460 --token {token} --data-dir var/lib/kelson/agent");
    old.fails(
        &format!("{join} --name old --task-user no-such-user"),
        2,
        "no-such-user",
    );
    let adopted = old.json(&format!("setup 192.0.2.10 --token {token} --name old"));
    assert_eq!(adopted["agent"]["address"], "192.0.2.11");
    let drop_in = "etc/systemd/system/kelson-agent.service.d/10-root.conf";
    assert!(node.path(drop_in).exists() && !old.path(drop_in).exists());

    node.stop("kernel");
    fs::remove_dir_all(node.path("var/lib/kelson/kernel/raft")).unwrap();
    node.fails("setup", 1, "is gone");
    fs::remove_dir_all(node.path("var/lib/kelson/kernel")).unwrap();
    node.fails("setup", 5, "mount its disk");
}

#[test]
fn a_failed_join_leaves_no_settings_and_a_rootless_agent_is_refused_a_privileged_port() {
    if !containers::enter() {
        return;
    }
    let [member, node] = &nodes();
    let report = member.json("setup --address 192.0.2.10");
    let token = text(&report, "/tokens/agent");
    let setup = |flags: &str| format!("setup --token {token} {flags} -- --ingress 192.0.2.11:80");
    node.fails(&setup("192.0.2.10:1 --timeout 1ms"), 4, "not ready after");
    node.fails(
        &setup("192.0.2.10 --rootless"),
        2,
        "ip_unprivileged_port_start",
    );

    // The unknown user stops the agent once it has joined.
    let join = |to: &str| {
        format!("agent join {to} --token {token} --data-dir other --task-user no-such-user")
    };
    node.host
        .run("ip address add 198.51.100.1/32 dev eth0")
        .unwrap();
    node.fails(&join("198.51.100.1:1"), 3, "198.51.100.1:1");
    node.fails(&join("192.0.2.10:7460"), 2, "no-such-user");
    let saved = fs::read_to_string(node.path("other/settings.json")).unwrap();
    assert!(saved.contains("192.0.2.11"), "{saved}");
}
