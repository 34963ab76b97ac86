//! An agent process that can be killed, and tasks for either of its drivers.
#![expect(clippy::indexing_slicing, reason = "tests")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};

use kelson_model::task::{Exit, TaskState};
use kelson_proto::v1::{self, assignment};
use kelson_testkit::processes;
use kelson_testkit::vm::is_guest;
use serde_json::Value;
use tempfile::TempDir;

use super::{FakeKernel, script, shim_exe, wait_for};

/// In a virtual machine, the agent is a systemd service.
pub(crate) struct Host {
    pub(crate) kernel: FakeKernel,
    /// Selects the OCI driver.
    pub(crate) image: Option<String>,
    /// The `PATH` of the next agent; absent: the test's.
    pub(crate) path_variable: Option<String>,
    /// The task user of the next agent.
    pub(crate) task_user: Option<&'static str>,
    user: Option<u32>,
    directory: TempDir,
    agent: Option<Child>,
    tasks: u64,
}

pub(crate) fn block_on(test: impl Future<Output = ()>) {
    tokio::runtime::Runtime::new().unwrap().block_on(test);
}

pub(crate) fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

impl Host {
    pub(crate) async fn start(image: Option<&str>, user: Option<u32>) -> Self {
        let mut host = Self {
            kernel: FakeKernel::start().await,
            image: image.map(str::to_owned),
            path_variable: None,
            task_user: None,
            user,
            directory: tempfile::tempdir().unwrap(),
            agent: None,
            tasks: 0,
        };
        std::os::unix::fs::chown(host.path(""), user, user).unwrap();
        fs::create_dir(host.path("shared")).unwrap();
        fs::set_permissions(host.path("shared"), fs::Permissions::from_mode(0o777)).unwrap();
        host.start_agent().await;
        host
    }

    /// A path beside `agent`, the data directory.
    pub(crate) fn path(&self, relative: &str) -> PathBuf {
        self.directory.path().join(relative)
    }

    pub(crate) fn read(&self, relative: &str) -> String {
        fs::read_to_string(self.path(relative)).unwrap_or_default()
    }

    pub(crate) async fn start_agent(&mut self) {
        let sessions = self.kernel.seen().attaches.len();
        let mut command = Command::new(shim_exe());
        command
            .arg("agent")
            .arg(self.path("agent"))
            .arg(&self.kernel.address);
        if is_guest() {
            let mut unit =
                format!("[Service]\nExecStart={command:?}\nKillMode=process\nKillSignal=KILL\n");
            let path = self.path_variable.iter();
            unit.extend(path.map(|it| format!("Environment=PATH={it}\n")));
            fs::write("/etc/systemd/system/agent.service", unit).unwrap();
            sh("systemctl daemon-reload; systemctl reset-failed; systemctl start agent");
        } else {
            if let Some(user) = self.user {
                command.uid(user).gid(user);
            }
            command.envs(self.path_variable.iter().map(|it| ("PATH", it)));
            command.envs(self.task_user.map(|it| ("KELSON_TASK_USER", it)));
            self.agent = Some(command.spawn().unwrap());
        }
        self.kernel.wait_attached(sessions + 1).await;
    }

    pub(crate) fn kill_agent(&mut self) {
        if is_guest() {
            sh("systemctl stop agent");
        } else if let Some(mut agent) = self.agent.take() {
            agent.kill().unwrap();
            agent.wait().unwrap();
        }
    }

    /// A template for a script, which can write to `$SHARED` and wait with `await FILE`.
    pub(crate) fn script(&self, text: &str) -> Value {
        // Frequent polling would take all of an emulated CPU.
        let pause = if kelson_testkit::vm::is_guest() {
            0.5
        } else {
            0.05
        };
        let prelude = format!(
            "await() {{ until [ -e $SHARED/$1 ]; do sleep {pause}; done; }}; trap 'exit 9' TERM"
        );
        let (mut template, shared) = (script(&format!("{prelude}\n{text}")), self.path("shared"));
        template["run"]["env"]["SHARED"] = shared.to_str().into();
        if let Some(image) = &self.image {
            template["run"]["image"] = image.as_str().into();
            template["run"]["mounts"] = serde_json::json!([{"hostPath": shared, "path": shared}]);
        }
        template
    }

    /// Ends the `await` for this file.
    pub(crate) fn release(&self, file: &str) {
        fs::write(self.path("shared").join(file), "").unwrap();
    }

    pub(crate) fn run(&mut self, template: &Value) -> u64 {
        self.run_with(template, |_| ())
    }

    /// Assigns a task. Its port, if it has one, is `20000 + task`, and its volumes are new.
    pub(crate) fn run_with(
        &mut self,
        template: &Value,
        edit: impl FnOnce(&mut v1::TaskSpec),
    ) -> u64 {
        self.tasks += 1;
        let task = self.tasks;
        let mut spec = v1::TaskSpec {
            name: format!("test.{task}"),
            namespace: "default".to_owned(),
            kind: "Service".to_owned(),
            workload: "test".to_owned(),
            template_json: template.to_string(),
            ..v1::TaskSpec::default()
        };
        if let Some(name) = template["ports"][0]["name"].as_str() {
            spec.ports
                .insert(name.to_owned(), 20_000 + u32::try_from(task).unwrap());
        }
        if let Some(name) = template["volumes"][0]["name"].as_str() {
            let volume = Some(v1::Volume {
                volume: task,
                kind: spec.kind.clone(),
                namespace: spec.namespace.clone(),
                workload: spec.workload.clone(),
                slot: 0,
                name: name.to_owned(),
                size_bytes: 1 << 30,
                enforced: false,
            });
            spec.volumes.push(v1::TaskVolume { volume, new: true });
        }
        edit(&mut spec);
        self.kernel.assign(task, 1, assignment::Order::Run(spec));
        task
    }

    pub(crate) fn log(&self, task: u64, stream: &str) -> String {
        self.read(&format!("agent/tasks/tsk_{task}/logs/{stream}.log"))
    }

    pub(crate) async fn exit(&self, task: u64) -> Exit {
        self.kernel.wait_over(task).await.exit.unwrap()
    }

    /// The output of a task that must succeed.
    pub(crate) async fn output(&self, task: u64) -> String {
        let (exit, output) = (self.exit(task).await, self.log(task, "stdout"));
        assert_eq!(
            exit.code,
            Some(0),
            "{exit:?}\n{output}{}",
            self.log(task, "stderr")
        );
        output
    }

    /// Waits until a task is ready, and returns its process ID.
    pub(crate) async fn ready(&self, task: u64) -> u32 {
        let settled = |seen: &super::Seen| {
            seen.last(task)
                .filter(|it| it.ready || it.state.is_terminal())
                .cloned()
        };
        let status = self.kernel.wait("readiness", settled).await;
        assert!(status.ready, "{status:?}\n{}", self.log(task, "stderr"));
        status.pid.unwrap()
    }

    /// Waits until a task that has not started shows this message.
    pub(crate) async fn waiting(&self, task: u64, message: &str) {
        let shown = |seen: &super::Seen| {
            seen.last(task)
                .filter(|it| it.message == message || it.state.is_terminal())
                .cloned()
        };
        let status = self.kernel.wait(message, shown).await;
        assert_eq!(status.state, TaskState::Starting, "{status:?}");
    }

    pub(crate) async fn forget(&self, task: u64) {
        let directory = self.path(&format!("agent/tasks/tsk_{task}"));
        if directory.exists() {
            self.kernel.forget(task);
            wait_for("its directory to go", || {
                (!directory.exists()).then_some(())
            })
            .await;
        }
        self.kernel.omit(task);
    }

    /// Removes all tasks. The network must be the test's own.
    pub(crate) async fn assert_nothing_leaks(mut self) {
        for task in 1..=self.tasks {
            self.forget(task).await;
        }
        let root = self.directory.path().to_owned();
        let is_alone = || {
            processes::belonging_to(&root)
                .iter()
                .all(|it| it.is_kelson("agent"))
        };
        wait_for("all but the agent to exit", || is_alone().then_some(())).await;
        let agent = processes::belonging_to(&root)[0].pid;
        let has_veth = || {
            fs::read_to_string("/proc/self/net/dev")
                .unwrap()
                .contains("kelson")
        };
        wait_for("the veth pairs to go", || (!has_veth()).then_some(())).await;
        let open = sh(&format!("ls -l /proc/{agent}/fd || true"));
        assert!(
            !open.contains("net:[") && !open.contains("user:["),
            "{open}"
        );
        let identity: Value = serde_json::from_str(&self.read("agent/agent.json")).unwrap();
        let token = identity["token"].as_str().unwrap();
        let cgroups = |below| {
            sh(&format!(
                "find /sys/fs/cgroup -type d -path '*/{token}{below}' || true"
            ))
        };
        assert_eq!(cgroups("/*"), "");
        assert_eq!(
            sh(&format!(
                "grep -lsF {root:?} /proc/[0-9]*/mountinfo || true"
            )),
            ""
        );
        let rules = sh("nft list ruleset");
        assert!(!rules.contains("tcp . ") && !rules.contains("udp . "));
        self.kill_agent();
        kelson_agent::kill_all_tasks(&self.path("agent")).unwrap();
        assert_eq!(cgroups("") + &sh("nft list ruleset"), "");
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.kill_agent();
        drop(kelson_agent::kill_all_tasks(&self.path("agent")));
    }
}
