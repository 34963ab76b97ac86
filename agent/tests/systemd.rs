//! `kelson agent` under systemd with cgroup v2. The test boots a virtual machine and runs itself
//! there; all scenarios share that boot. Units are read from the manual.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::fs;
use std::process::Command;

use kelson_model::task::TaskState;
use kelson_testkit::programs;
use kelson_testkit::vm::{Vm, is_guest};

use crate::support::{FakeKernel, is_alive, script, shim_exe, wait_for, wait_gone};

const CURRENT: &str = "/usr/local/bin/kelson";
const RELEASED: &str = "/usr/local/bin/kelson-released";

#[test]
#[ignore = "slow: cargo xtask test --suite vm"]
fn in_a_vm_tasks_and_limits_survive_restarts_upgrades_and_oom_kills() {
    if is_guest() {
        return tokio::runtime::Runtime::new().unwrap().block_on(async {
            root_needs_no_task_unit().await;
            the_documented_units_work_without_root().await;
            without_root_or_a_task_unit_restarts_work_and_limits_are_reported_missing().await;
            an_upgrade_from_the_last_release_keeps_tasks().await;
        });
    }
    let released = programs::released("KELSON_RELEASED_BINARY");
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/systemd.md");
    let mut vm = Vm::builder()
        .file(programs::kelson().unwrap(), CURRENT)
        .file(released.unwrap(), RELEASED)
        .file(std::env::current_exe().unwrap(), "/tests")
        .file(shim_exe(), shim_exe())
        .file(manual, "/systemd.md")
        .boot()
        .unwrap();
    for command in [
        "/tests --ignored systemd:: || { journalctl --lines=60; exit 1; }",
        // In a scope, as in a container, tasks stay below the agent's own cgroup.
        "CI=true systemd-run --scope --property=Delegate=yes /tests --test-threads=1 limits::",
        "CI=true /tests pressure::the_task_that_fills_the_memory",
    ] {
        let output = vm.run(command).unwrap();
        assert!(!output.contains(" 0 passed"), "{output}");
    }
}

async fn root_needs_no_task_unit() {
    let node = Node::new("root").await;
    node.install(&node.command(CURRENT), "");
    node.restart("systemctl start root").await;
    node.survives_everything().await;
}

async fn the_documented_units_work_without_root() {
    let node = Node::new("kelson-agent").await;
    sh("systemd-sysusers --inline 'u kelson-agent'
        install -d -o kelson-agent /var/lib/kelson/agent");
    let kernel = format!("--kernel {}", node.kernel.address);
    let unit = documented("Description=Kelson agent").replace("--address 10.0.0.2", &kernel);
    write_unit("kelson-agent", &unit);
    write_unit(
        "kelson-agent-tasks",
        &documented("Description=Kelson tasks"),
    );
    node.restart("systemctl start kelson-agent").await;
    node.survives_everything().await;
}

async fn without_root_or_a_task_unit_restarts_work_and_limits_are_reported_missing() {
    let node = Node::new("alone").await;
    let settings = "User=daemon\nDelegate=yes\nStateDirectory=alone";
    node.install(&node.command(CURRENT), settings);
    node.restart("systemctl start alone").await;
    let pid = node.run(1).await;
    node.restart("systemctl restart alone").await;
    assert!(is_alive(pid));
    let seen = node.kernel.seen();
    assert!(seen.last(1).unwrap().isolation.contains("memory: none"));
    sh("journalctl --sync; journalctl --unit=alone | grep alone-tasks.service");
    node.finish(1, pid).await;
}

async fn an_upgrade_from_the_last_release_keeps_tasks() {
    let node = Node::new("manual").await;
    sh(&format!("ln -s {RELEASED} /installed"));
    node.install(&node.command("/installed"), "");
    node.restart("systemctl start manual").await;
    node.upgrade(&format!(
        "ln -sf {CURRENT} /installed; systemctl restart manual"
    ))
    .await;
}

/// An agent's service, and its kernel.
struct Node {
    unit: &'static str,
    kernel: FakeKernel,
}

impl Node {
    async fn new(unit: &'static str) -> Self {
        let kernel = FakeKernel::start().await;
        Self { unit, kernel }
    }

    fn command(&self, binary: &str) -> String {
        let (unit, address) = (self.unit, &self.kernel.address);
        format!("{binary} agent --data-dir /var/lib/{unit} --kernel {address}")
    }

    /// Installs a minimal unit, with further settings.
    fn install(&self, command: &str, settings: &str) {
        let unit = format!("[Service]\nExecStart={command}\nKillMode=process\nRestart=always");
        write_unit(self.unit, &format!("{unit}\n{settings}\n"));
    }

    /// Runs a script, and waits until a new agent has attached.
    async fn restart(&self, script: &str) {
        let before = self.kernel.seen().attaches.last().map(|it| it.incarnation);
        sh(script);
        let attached = self.kernel.wait(script, |seen| {
            (seen.attaches.last().map(|it| it.incarnation) > before).then_some(())
        });
        attached.await;
    }

    /// Starts a task of two processes, which exceeds its memory limit on SIGUSR1.
    async fn run(&self, task: u64) -> u32 {
        let grow = "dd if=/dev/zero of=/dev/null bs=200M count=1";
        let mut template = script(&format!("trap '{grow}' USR1; sleep 9999 & wait"));
        template["resources"]["memory"] = "32Mi".into();
        self.kernel.run(task, &template);
        let pid = self
            .kernel
            .wait_state(task, TaskState::Running)
            .await
            .pid
            .unwrap();
        wait_for("the task's child", || child_of(pid)).await;
        pid
    }

    fn assert_isolated(&self, pid: u32) {
        let (cgroup, unit) = (cgroup_of(pid), format!("/{}-tasks.service/", self.unit));
        assert!(cgroup.contains(&unit), "{cgroup}");
        assert_eq!(cgroup_of(child_of(pid).unwrap()), cgroup);
        let shim = cgroup_of(sh(&format!("ps -o ppid= {pid}")).parse().unwrap());
        assert!(shim.ends_with(&format!("{unit}shims")), "{shim}");
        let limits = sh(&format!("cd {cgroup}; cat memory.max cpu.weight pids.max"));
        assert_eq!(limits, "33554432\n4\n16384");
    }

    async fn assert_oom_spares_the_agent(&self, task: u64, pid: u32) {
        let agent = main_pid(self.unit);
        sh(&format!("kill -USR1 {pid}"));
        let exit = self.kernel.wait_over(task).await.exit.unwrap();
        assert!(exit.oom, "{exit:?}");
        self.kernel.omit(task);
        self.assert_isolated(self.run(task + 100).await);
        assert_eq!(main_pid(self.unit), agent);
    }

    async fn survives_everything(&self) {
        let (unit, tasks) = (self.unit, format!("{}-tasks", self.unit));
        let pid = self.run(1).await;
        let shims = format!("/sys/fs/cgroup/*.slice/{tasks}.service/shims/cgroup.procs");
        let find = format!("ps -wwo pid,args $(cat {shims}) | grep 'network-prox[y]' || true");
        let is_found = |it: &String| !it.is_empty();
        let proxy = wait_for("the proxy", || Some(sh(&find)).filter(is_found)).await;
        self.restart(&format!("systemctl restart {unit}")).await;
        self.restart(&format!("systemctl kill --signal=KILL {unit}"))
            .await;
        sh("systemctl daemon-reload");
        sh(&format!("! systemctl restart {tasks}"));
        sh(&format!("kill {}", main_pid(&tasks)));
        self.assert_oom_spares_the_agent(2, self.run(2).await).await;
        self.assert_isolated(pid);
        assert_eq!(sh(&find), proxy);
        assert_eq!(
            self.kernel.seen().last(1).unwrap().state,
            TaskState::Running
        );

        sh(&format!("systemctl kill --signal=KILL {tasks}"));
        self.kernel.wait_over(1).await;
        // A new proxy keeps the unit active if it enters before systemd finds the unit empty.
        wait_for("an active task unit", || {
            (main_pid(&tasks) != "0" || is_found(&sh(&find))).then_some(())
        })
        .await;
        let pid = self.run(3).await;
        self.assert_isolated(pid);
        self.finish(3, pid).await;
    }

    async fn upgrade(&self, script: &str) {
        let (kept, greedy) = (self.run(1).await, self.run(2).await);
        assert!(is_alive(kept) && is_alive(greedy));
        self.restart(script).await;
        self.assert_isolated(kept);
        self.assert_oom_spares_the_agent(2, greedy).await;
        self.restart(&format!("systemctl restart {}", self.unit))
            .await;
        self.assert_isolated(kept);
        self.finish(1, kept).await;
        assert_eq!(self.kernel.seen().drift, []);
    }

    /// Checks that the agent controls a task, and stops the agent.
    async fn finish(&self, task: u64, pid: u32) {
        let child = child_of(pid).unwrap();
        self.kernel.stop(task);
        assert_eq!(self.kernel.wait_over(task).await.state, TaskState::Killed);
        wait_gone(child).await;
        sh(&format!("systemctl stop {}", self.unit));
    }
}

/// The manual's code block that contains this text.
fn documented(text: &str) -> String {
    let manual = fs::read_to_string("/systemd.md").unwrap();
    let block = manual.split("```").find(|it| it.contains(text)).unwrap();
    block.split_once('\n').unwrap().1.to_owned()
}

fn write_unit(name: &str, content: &str) {
    fs::write(format!("/etc/systemd/system/{name}.service"), content).unwrap();
}

fn main_pid(unit: &str) -> String {
    sh(&format!("systemctl show --value --property=MainPID {unit}"))
}

fn child_of(pid: u32) -> Option<u32> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    children.trim().parse().ok()
}

fn cgroup_of(pid: u32) -> String {
    let line = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    line.trim().replace("0::", "/sys/fs/cgroup")
}

fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}
