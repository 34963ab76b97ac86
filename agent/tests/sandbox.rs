//! `run.user`, `run.rlimits` and `run.sandbox` of processes, with root and rootless agents.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};

use kelson_model::task::{TaskState, TaskStatus};
use kelson_proto::v1::{self, assignment};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::{Value, json};

use crate::support::{FakeKernel, script, shim_exe, wait_for, wait_gone};

const ROOTLESS: u32 = 4321;

/// An agent in its own process, below a directory that only its user can enter.
struct Node {
    kernel: FakeKernel,
    directory: tempfile::TempDir,
    command: Command,
    agent: Child,
}

impl Node {
    async fn start(uid: u32) -> Option<Self> {
        if !geteuid().is_root() {
            kelson_testkit::skip("switching users needs root");
            return None;
        }
        let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o700)).unwrap();
        chown(&directory, Some(uid), Some(uid)).unwrap();
        let binary = directory.path().join("binary");
        fs::hard_link(shim_exe(), &binary)
            .or_else(|_| fs::copy(shim_exe(), &binary).map(drop))
            .unwrap();
        let mut command = Command::new(binary);
        command
            .arg("agent")
            .arg(directory.path().join("agent"))
            .arg(&kernel.address);
        let agent = command
            .env("PATH", "/usr/bin:/bin")
            .uid(uid)
            .gid(uid)
            .spawn()
            .unwrap();
        let node = Self {
            kernel,
            directory,
            command,
            agent,
        };
        node.kernel.wait_attached(1).await;
        if !format!("{:?}", node.kernel.seen().attaches).contains(r#""sandbox": "isolated""#) {
            kelson_testkit::skip("this host does not allow the namespaces of the sandbox");
            return None;
        }
        Some(node)
    }

    fn path(&self, task: u64, path: &str) -> PathBuf {
        self.directory
            .path()
            .join(format!("agent/tasks/tsk_{task}/{path}"))
    }

    /// Runs a task with a volume at `var/data`, the same for all tasks.
    fn run(&self, task: u64, mut template: Value, forbids_root: bool) {
        template["volumes"] = json!([{"name": "data", "size": "1Mi", "path": "var/data"}]);
        let (namespace, kind, workload) = (
            "default".to_owned(),
            "Service".to_owned(),
            "test".to_owned(),
        );
        let volume = v1::Volume {
            volume: 1,
            kind: kind.clone(),
            namespace: namespace.clone(),
            workload: workload.clone(),
            slot: 0,
            name: "data".to_owned(),
            size_bytes: 1 << 20,
            enforced: false,
        };
        let order = v1::TaskSpec {
            name: format!("test.{task}"),
            namespace,
            kind,
            workload,
            template_json: template.to_string(),
            volumes: vec![v1::TaskVolume {
                volume: Some(volume),
                new: true,
            }],
            forbids_root,
            ..v1::TaskSpec::default()
        };
        self.kernel.assign(task, 1, assignment::Order::Run(order));
    }

    async fn ready(&self, task: u64) -> TaskStatus {
        let status = self
            .kernel
            .wait("readiness", |seen| {
                seen.last(task)
                    .filter(|it| it.ready || it.state.is_terminal())
                    .cloned()
            })
            .await;
        let errors = fs::read_to_string(self.path(task, "logs/stderr.log")).unwrap_or_default();
        assert!(status.ready, "{status:?}\n{errors}");
        status
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.agent.kill().unwrap();
        self.agent.wait().unwrap();
        kelson_agent::kill_all_tasks(&self.directory.path().join("agent")).unwrap();
    }
}

/// A script that stops at its first failure, and is ready once it has created `ready`.
fn task(text: &str, fields: &Value) -> Value {
    let mut template = script(&format!("set -ex\n{text}"));
    template["run"]
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    template["readiness"] =
        json!({"command": {"command": "test", "args": ["-e", "ready"]}, "timeout": "60s"});
    template
}

#[tokio::test(flavor = "multi_thread")]
async fn files_volumes_init_steps_and_the_socket_work_for_each_user() {
    const SCRIPT: &str = r#"
        test "$(id -u):$(id -g) $(id -G) $(ulimit -n) $(ulimit -Hn)" = "$USER:$USER $USER 77 77"
        test "$(cat "$HOME/etc/conf" "$HOME/step")" = "conf$USER"
        echo more >> "$HOME/etc/conf"; mv "$HOME/etc/conf" "$TMPDIR"
        echo "$USER" >> log; echo reopened > /dev/stdout
        grep 'vol_1/data rw,nosuid,nodev' /proc/self/mountinfo
        echo '{"body": 1}' | "$BINARY" talk | grep ack
        trap 'rm ready; exit 7' TERM; : > ready; sleep 600 & wait"#;
    let isolated = |user: &str| json!({"sandbox": "isolated", "user": user});
    let default = json!({"sandbox": "isolated"});
    for (agent, cases) in [
        (
            0,
            vec![
                (json!({"user": "1234"}), 1234),
                (isolated("root"), 0),
                (isolated("77:77"), 77),
                (default.clone(), 65534),
            ],
        ),
        (ROOTLESS, vec![(default, ROOTLESS), (isolated("77:77"), 77)]),
    ] {
        let Some(node) = Node::start(agent).await else {
            return;
        };
        let mut log = String::new();
        for (id, (fields, user)) in (1..).zip(cases) {
            let mut template = task(SCRIPT, &fields);
            let run = &mut template["run"];
            run["env"] =
                json!({"USER": user.to_string(), "BINARY": node.directory.path().join("binary")});
            run["files"] = json!([{"path": "etc/conf", "content": "conf"}]);
            (run["rlimits"], run["workdir"]) = (json!({"nofile": 77}), json!("var/data/sub"));
            template["init"] = json!([{"name": "first", "run": script("id -u > step")["run"]}]);
            node.run(id, template, false);
            node.ready(id).await;
            node.kernel.stop(id);
            assert_eq!(node.kernel.wait_over(id).await.exit.unwrap().code, Some(7));
            log += &format!("{user}\n");
        }
        let stored = node
            .directory
            .path()
            .join("agent/volumes/vol_1/data/sub/log");
        assert_eq!(fs::read_to_string(stored).unwrap(), log);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_task_and_its_check_see_only_their_own_even_as_root() {
    const SCRIPT: &str = r#"
        test "$(ls "$NODE/agent" | xargs)" = "tasks volumes words"
        test "$(ls "$NODE/agent/tasks") $(ls "$NODE/agent/words") $(ls ..)" = "tsk_2 tsk_2 work"
        test ! -e "$NODE/member"; test ! -e "/proc/$OTHER"; test ! -r /proc/1/root/
        for path in / /etc /usr /proc/sys/kernel/hostname /sys/fs/cgroup /input; do test ! -w $path; done
        grep 'CapBnd:.0*$' /proc/self/status; grep 'CapEff:.0*$' /proc/self/status
        echo x > /tmp/x; echo x > /dev/shm/x; echo x > /dev/null; echo x > output/x; test -s /input/x
    "#;
    for agent in [0, ROOTLESS] {
        let Some(node) = Node::start(agent).await else {
            return;
        };
        let (root, shared) = (node.directory.path(), node.directory.path().join("shared"));
        fs::create_dir(root.join("member")).unwrap();
        fs::create_dir(&shared).unwrap();
        chown(&shared, Some(agent), Some(agent)).unwrap();
        node.kernel.run(1, &script("exec sleep 600"));
        let other = node.ready(1).await.pid.unwrap();
        let fields = json!({
            "sandbox": "isolated", "user": "0", "env": {"NODE": root, "OTHER": other.to_string()},
            "mounts": [{"hostPath": shared, "path": "/input", "readOnly": true}, {"hostPath": shared, "path": "output"}],
        });
        let mut template = task(&format!("{SCRIPT} : > /tmp/ready; exec sleep 600"), &fields);
        template["readiness"]["command"] =
            script(&format!("set -e; test -e /tmp/ready{SCRIPT}"))["run"].take();
        node.run(2, template, false);
        node.ready(2).await;
        assert!(shared.join("x").exists());
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(root.to_str().unwrap()), "{mounts}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_the_sandbox_hides_is_explained() {
    let Some(node) = Node::start(0).await else {
        return;
    };
    let hidden = node.directory.path().join("hidden");
    fs::copy("/bin/true", &hidden).unwrap();
    let run = json!({"command": hidden, "sandbox": "isolated"});
    node.kernel.run(1, &json!({"run": run}));
    let reason = node.kernel.wait_over(1).await.exit.unwrap().reason;
    assert!(reason.contains("`run.mounts`"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_task_is_adopted_and_stopped_like_any_other() {
    let Some(mut node) = Node::start(0).await else {
        return;
    };
    let isolated = |text| task(text, &json!({"sandbox": "isolated"}));
    // The wrapper exits first, and its child then still needs the socket.
    let mut wrapped = isolated(
        r#"(trap 'sleep 0.2; echo "{\"body\": 1}" | $BINARY talk; exit' TERM; : > ready; sleep 600 & wait) & wait"#,
    );
    wrapped["run"]["env"] = json!({"BINARY": node.directory.path().join("binary")});
    let mut stubborn = isolated("trap '' TERM; : > ready; exec sleep 600");
    stubborn["stop"]["grace"] = json!("100ms");
    let mut pids = Vec::new();
    for (id, template) in [
        (1, wrapped),
        (2, stubborn),
        (3, isolated("setsid sleep 600 & : > ready; wait")),
    ] {
        node.kernel.run(id, &template);
        pids.push(node.ready(id).await.pid.unwrap());
    }
    node.agent.kill().unwrap();
    node.agent.wait().unwrap();

    let child = wait_for("the child", || {
        kelson_shim::proc::children_of(pids[2]).pop()
    })
    .await;
    let shim = kelson_shim::proc::stat(pids[2]).unwrap().session;
    kill_process(
        Pid::from_raw(shim.try_into().unwrap()).unwrap(),
        Signal::KILL,
    )
    .unwrap();
    wait_gone(child).await;

    node.agent = node.command.spawn().unwrap();
    node.kernel.wait_attached(2).await;
    for (id, signal) in [(1, 15), (2, 9)] {
        node.kernel.stop(id);
        assert_eq!(
            node.kernel.wait_over(id).await.exit.unwrap().signal,
            Some(signal)
        );
    }
    node.kernel
        .wait("the child's message", |seen| seen.words.first().cloned())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_cannot_be_confined_fails_with_the_reason_and_never_runs() {
    let mount = |from: &str, to: &str| json!({"sandbox": "isolated", "mounts": [{"hostPath": from, "path": to}]});
    for (agent, cases) in [
        (
            0,
            vec![
                (json!({}), "forbids running as root"),
                (json!({"user": "1234:42"}), "system group 42"),
                (json!({"user": "777"}), "system group 777"),
                (json!({"user": "root:77"}), "forbids running as root"),
                (
                    json!({"user": "no-such-user"}),
                    "not in the node's /etc/passwd",
                ),
                (
                    json!({"user": "4294967295"}),
                    "not in the node's /etc/passwd",
                ),
                (mount("/No/Such", "/a"), "cannot mount '/No/Such'"),
                (
                    mount("/usr", "/usr/no-such"),
                    "cannot create the mount point",
                ),
            ],
        ),
        (
            ROOTLESS,
            vec![(json!({"user": "77"}), "the agent is not root")],
        ),
    ] {
        let Some(node) = Node::start(agent).await else {
            return;
        };
        for (id, (fields, expected)) in (1..).zip(cases) {
            node.run(id, task(": > ready", &fields), true);
            let status = node.kernel.wait_over(id).await;
            assert_eq!(status.state, TaskState::Failed);
            assert!(format!("{status:?}").contains(expected), "{status:?}");
            assert!(!node.path(id, "work/ready").exists());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn links_left_by_an_init_step_redirect_no_mount_and_no_change_of_owner() {
    let Some(node) = Node::start(0).await else {
        return;
    };
    let outside = node.directory.path().join("outside");
    fs::create_dir(&outside).unwrap();
    let step = format!(
        "set -e; ln -s {} var/data/work; mv var old; mkdir var; ln -s ../.. var/data",
        outside.display()
    );
    let mut template = task(
        "test -d old; : > ready; exec sleep 600",
        &json!({"sandbox": "isolated"}),
    );
    template["init"] =
        json!([{"name": "links", "run": task(&step, &json!({"user": "1234"}))["run"]}]);
    node.run(1, template, false);
    node.ready(1).await;
    assert_eq!(outside.metadata().unwrap().uid(), 0);
}
