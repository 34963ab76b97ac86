//! The options that images expect: privileges, names, an init, checks, hooks and limits.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::fs;

use kelson_model::task_security::RUNS_AS_ROOT;
use kelson_proto::v1::{self, assignment};
use kelson_testkit::containers::{self, ImageBuilder, Registry};
use serde_json::{Value, json};

use crate::containers::provide_tun;
use crate::support::host::{Host, block_on, sh};
use crate::support::wait_for;

#[test]
fn options_work_under_a_root_agent() {
    run_all(None);
}

#[test]
fn options_work_under_a_rootless_agent() {
    run_all(Some(65_534));
}

fn run_all(user: Option<u32>) {
    if !containers::enter() {
        return;
    }
    provide_tun();
    containers::share_checkout().unwrap();
    check_all(user);
}

pub(crate) fn check_all(user: Option<u32>) {
    let registry = Registry::start().unwrap();
    let check = json!({"Test": ["CMD-SHELL", "echo denied $KEY $URL >&2; test -e $SHARED/up"], "Retries": 1, "Interval": 50_000_000});
    let image = ImageBuilder::busybox()
        .unwrap()
        .env("PORT=3000")
        .healthcheck(check);
    let image = image.push(&registry, "app:1").unwrap().reference;
    block_on(async {
        let mut host = Host::start(Some(&image), user).await;
        settings_reach_the_container(&mut host).await;
        the_init_forwards_signals_and_the_exit_status(&mut host).await;
        the_healthcheck_shows_its_output_without_secrets(&mut host).await;
        a_check_that_times_out_leaves_no_process(&mut host).await;
        hooks_surround_the_program(&mut host).await;
        a_later_ban_on_root_is_reported(&mut host).await;
        if user.is_none() {
            limits_replace_the_request(&mut host).await;
            a_check_that_outlives_its_task_leaves_no_directory(&mut host).await;
        }
        host.assert_nothing_leaks().await;
    });
}

fn with(host: &Host, script: &str, options: Value) -> Value {
    let mut template = host.script(script);
    let run = &mut template["run"];
    run.as_object_mut()
        .unwrap()
        .extend(options.as_object().unwrap().clone());
    run["env"]["KEY"] = json!({"secretRef": "key"});
    run["env"]["URL"] = json!({"template": "db://app:${KEY:url}@db"});
    template
}

async fn settings_reach_the_container(host: &mut Host) {
    for (options, script, expected) in [
        (
            json!({"capabilities": {"drop": ["ALL"], "add": ["SYS_ADMIN"]}, "noNewPrivileges": true}),
            "mount -t tmpfs a /tmp && grep -E 'CapEff|NoNew' /proc/self/status",
            "CapEff: 0000000000200000 NoNewPrivs: 1",
        ),
        (
            json!({"sysctls": {"net.core.somaxconn": "77", "kernel.msgmax": "999"}, "shmSize": "1Mi"}),
            "cd /proc/sys; cat net/core/somaxconn kernel/msgmax; grep -o size=1024k /proc/mounts",
            "77 999 size=1024k",
        ),
        (
            json!({"devices": [{"hostPath": "/dev/net", "path": "/dev/a"}], "readOnlyRoot": true}),
            "exec 3<>/dev/a/tun; touch /new || echo read-only",
            "read-only",
        ),
        (
            json!({"hostname": "${KELSON_NAMESPACE}.test", "extraHosts": [{"name": "a", "address": "self"}]}),
            "hostname; grep -w $(hostname -i) /etc/hosts | cut -f2",
            "default.test default.test default a",
        ),
        (
            json!({"portVariables": false}),
            "echo $PORT $HOST $URL",
            "3000 db://app:value%20of%20key@db",
        ),
        (
            json!({"secretArgs": true, "command": "echo", "args": ["-p${KEY}"]}),
            "",
            "-pvalue of key",
        ),
        (
            json!({"env": {"a.b-c": "1"}}),
            "grep -ao a.b-c=1 /proc/1/environ",
            "a.b-c=1",
        ),
        (json!({"tty": true}), "tty", "/dev/pts/0"),
        (
            json!({"stdin": true}),
            "test -p /dev/stdin && echo $PPID",
            "1",
        ),
    ] {
        let mut template = with(host, script, options);
        template["ports"] = json!([{"name": "http"}]);
        let task = host.run(&template);
        let output = host.output(task).await;
        assert_eq!(
            Vec::from_iter(output.split_whitespace()).join(" "),
            expected
        );
    }
    let tasks = host.path("agent/tasks");
    assert_eq!(
        sh(&format!(
            "grep -rlE --include='*.json' 'value( |%20)of' {tasks:?} || true"
        )),
        ""
    );
}

async fn the_init_forwards_signals_and_the_exit_status(host: &mut Host) {
    let script = "orphan=$(sleep 0.1 & echo $!); while [ -e /proc/$orphan ]; do :; done; exec tail -f /etc/passwd";
    let task = host.run(&with(host, script, json!({"init": true})));
    wait_for("the orphan to be reaped", || {
        host.log(task, "stdout").find("root")
    })
    .await;
    host.kernel.stop(task);
    assert_eq!(host.exit(task).await.code, Some(143));
    let task = host.run(&with(host, "", json!({"init": true, "command": "absent"})));
    assert_eq!(host.exit(task).await.code, Some(127));
    assert_eq!(host.log(task, "stderr"), "absent: not found\n");
}

async fn message(host: &Host, task: u64, part: &str) -> String {
    let shown = host.kernel.wait(part, |seen| {
        Some(seen.last(task)?.message.clone()).filter(|it| it.contains(part))
    });
    shown.await
}

async fn the_healthcheck_shows_its_output_without_secrets(host: &mut Host) {
    let mut template = with(host, "await never", json!({}));
    template["readiness"] = json!({"image": true});
    let task = host.run(&template);
    assert_eq!(
        message(host, task, "denied").await,
        "readiness: '/bin/sh' exited with status 1: denied *** db://app:***@db"
    );
    host.kill_agent();
    host.start_agent().await;
    host.release("up");
    host.ready(task).await;
    fs::remove_file(host.path("shared/up")).unwrap();
    message(host, task, "denied").await;
    host.forget(task).await;
}

async fn a_check_that_times_out_leaves_no_process(host: &mut Host) {
    let mut template = host.script("exec sleep 999");
    let script = "if mkdir /once; then sleep 99 | cat; fi; ! ps -o comm | grep cat";
    template["readiness"] =
        json!({"command": {"command": "sh", "args": ["-c", script]}, "timeout": "1s"});
    let task = host.run(&template);
    host.ready(task).await;
    host.forget(task).await;
}

/// Holds back each `exec` until the file `resume` exists, and then runs the real runtime.
const SLOW_RUNTIME: &str = r#"#!/bin/sh
case " $* " in *" exec "*) ;; *) exec RUNTIME "$@" ;; esac
touch "${0%/*}/held"
until [ -e "${0%/*}/resume" ]; do sleep 0.1; done
RUNTIME "$@"
touch "${0%/*}/finished"
"#;

async fn a_check_that_outlives_its_task_leaves_no_directory(host: &mut Host) {
    let (bin, runtime) = (
        tempfile::tempdir().unwrap(),
        sh("command -v runc || command -v crun"),
    );
    let (bin, runtime) = (bin.path(), runtime.trim());
    let wrapper = bin.join(runtime.rsplit('/').next().unwrap());
    fs::write(&wrapper, SLOW_RUNTIME.replace("RUNTIME", runtime)).unwrap();
    sh(&format!("chmod +x {wrapper:?}"));
    host.kill_agent();
    let path = std::env::var("PATH").unwrap();
    host.path_variable = Some(format!("{}:{path}", bin.display()));
    host.start_agent().await;

    let mut template = host.script("exec sleep 999");
    template["readiness"] = json!({"command": {"command": "true"}, "timeout": "5m"});
    let task = host.run(&template);
    let exists = |name| bin.join(name).exists().then_some(());
    wait_for("the check to start", || exists("held")).await;
    host.forget(task).await;
    fs::write(bin.join("resume"), "").unwrap();
    wait_for("the runtime to exit", || exists("finished")).await;
    assert!(!host.path(&format!("agent/tasks/tsk_{task}")).exists());
}

async fn hooks_surround_the_program(host: &mut Host) {
    let hook = |script: &str| json!({"command": "sh", "args": ["-c", script]});
    let started = hook("until [ -e /trapped ]; do :; done; tail -f /dev/null &");
    let mut template = with(
        host,
        "touch /trapped; await never",
        json!({"postStart": started}),
    );
    template["stop"] =
        json!({"grace": "4s", "preStop": hook("pidof tail >/dev/null && echo stuck; sleep 99")});
    let task = host.run(&template);
    host.ready(task).await;
    host.kernel.stop(task);
    let reason = host.exit(task).await.reason;
    assert!(
        reason.starts_with("preStop failed (no answer within 2s: stuck); exited with status 9"),
        "{reason}"
    );
}

async fn a_later_ban_on_root_is_reported(host: &mut Host) {
    let mut order = v1::TaskSpec::default();
    let task = host.run_with(&host.script("await never"), |it| order = it.clone());
    host.ready(task).await;
    for (generation, is_banned) in [(2, true), (3, false)] {
        order.forbids_root = is_banned;
        host.kernel
            .assign(task, generation, assignment::Order::Run(order.clone()));
        host.kernel
            .wait("the report", |seen| {
                (seen.last(task)?.isolation.contains(RUNS_AS_ROOT) == is_banned).then_some(())
            })
            .await;
    }
}

async fn limits_replace_the_request(host: &mut Host) {
    let script = "set -e; dd if=/dev/zero of=/dev/null bs=64M count=1; id -G
        test $(cat /proc/self/oom_score_adj) -gt 900; cd /sys/fs/cgroup; cat cpu.max || cat cpu/cpu.cfs_quota_us";
    let mut template = with(host, script, json!({"groups": ["44", "app"]}));
    template["resources"] = json!({"memory": "16Mi"});
    template["limits"] = json!({"memory": "none", "cpus": "0.9"});
    let task = host.run(&template);
    let output = host.output(task).await;
    assert!(output.starts_with("0 44 1000\n90000"), "{output}");
    let task = host.run_with(&template, |it| it.max_memory_bytes = Some(32 << 20));
    assert!(host.exit(task).await.oom);
}
