//! The contract of a task driver. Every scenario runs unchanged on each of them.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use kelson_model::id::Digest;
use kelson_model::task::TaskState;
use kelson_testkit::containers::{self, ImageBuilder, MockServer, Registry, Response};
use kelson_testkit::processes::{self, Signal};
use kelson_testkit::vm::{Vm, is_guest};
use serde_json::{Value, json};

use crate::support::host::{Host, block_on, sh};
use crate::support::{shim_exe, wait_for, wait_gone};

const NOBODY: u32 = 65_534;

#[test]
fn the_process_driver_conforms() {
    if containers::enter() {
        block_on(conforms(None, None, 10));
    }
}

#[test]
fn the_oci_driver_conforms() {
    if containers::enter() {
        oci_conforms(None, 10);
    }
}

#[test]
fn the_rootless_oci_driver_conforms() {
    if containers::enter() {
        crate::containers::provide_tun();
        containers::share_checkout().unwrap();
        oci_conforms(Some(NOBODY), 5);
    }
}

#[test]
#[ignore = "slow: cargo xtask test --suite containers"]
fn slow_containers_and_processes_leak_nothing_in_500_cycles() {
    if containers::enter() {
        block_on(conforms(None, None, 500));
        oci_conforms(None, 500);
    }
}

#[test]
#[ignore = "slow: cargo xtask test --suite containers"]
fn slow_containers_of_a_rootless_agent_leak_nothing_in_500_cycles() {
    if containers::enter() {
        crate::containers::provide_tun();
        containers::share_checkout().unwrap();
        oci_conforms(Some(NOBODY), 500);
    }
}

#[test]
#[ignore = "slow: cargo xtask test --suite vm"]
fn in_a_vm_both_drivers_conform_under_systemd_with_runc_and_crun() {
    if is_guest() {
        block_on(conforms(None, None, 500));
        oci_conforms(None, 20);
        sh("rm /usr/sbin/runc; rm -f /usr/bin/runc");
        return oci_conforms(None, 500);
    }
    run_in_a_vm("conformance::in_a_vm_both");
}

#[test]
#[ignore = "slow: cargo xtask test --suite vm"]
fn in_a_vm_options_and_mounts_work_on_cgroup_v2_with_runc_and_crun() {
    if !is_guest() {
        return run_in_a_vm("conformance::in_a_vm_options");
    }
    for _ in ["runc", "crun"] {
        crate::container_options::check_all(None);
        crate::mounts::check_all(None);
        sh("rm -f /usr/sbin/runc /usr/bin/runc");
    }
}

fn run_in_a_vm(test: &str) {
    let packages = [
        "runc",
        "crun",
        "nftables",
        "busybox-static",
        "docker-registry",
        "skopeo",
        "umoci",
    ];
    let vm = Vm::builder()
        .packages(&packages)
        // Checks and hooks have timeouts of a second or two, which a slow emulator exceeds.
        .count_instructions()
        .timeout(Duration::from_mins(90));
    let vm = vm.file(std::env::current_exe().unwrap(), "/tests");
    let mut vm = vm.file(shim_exe(), shim_exe()).boot().unwrap();
    let command =
        format!("CI=true /tests --ignored {test} || {{ journalctl --lines=40; exit 1; }}");
    let output = vm.run(&command).unwrap();
    assert!(output.contains(" 1 passed"), "{output}");
}

fn oci_conforms(user: Option<u32>, cycles: usize) {
    let registry = Registry::start().unwrap();
    let image = ImageBuilder::busybox()
        .unwrap()
        .push(&registry, "shell:1")
        .unwrap();
    block_on(conforms(Some(&image.reference), user, cycles));
}

async fn conforms(image: Option<&str>, user: Option<u32>, cycles: usize) {
    let mut host = Host::start(image, user).await;
    a_task_gets_its_files_artifacts_and_secrets(&mut host).await;
    a_missing_program_is_named(&mut host).await;
    adoption_keeps_processes_ports_checks_and_exit_codes(&mut host).await;
    init_steps_run_once_and_in_order_through_an_agent_crash(&mut host).await;
    a_failed_or_stopped_init_step_ends_the_task(&mut host).await;
    a_process_that_its_shim_never_recorded_is_ended(&mut host).await;
    if user.is_none() {
        the_memory_limit_is_enforced(&mut host).await;
    }
    for _ in 0..cycles / 5 {
        five_tasks_start_at_most_once_under_random_kills(&mut host).await;
    }
    host.assert_nothing_leaks().await;
}

async fn a_task_gets_its_files_artifacts_and_secrets(host: &mut Host) {
    const TOOL: &str = "#!/bin/sh\necho tool\n";
    let server = MockServer::start(|_| Response::ok(TOOL)).unwrap();
    let mut template =
        host.script("cat conf/slot; ./tool; echo $A, $(cat key) | tr a-z A-Z; await read");
    let run = &mut template["run"];
    run["env"]["A"] = json!({"secretRef": "a"});
    run["files"] = json!([
        {"path": "conf/slot", "content": "${KELSON_SLOT}\n", "template": true},
        {"path": "key", "secretRef": "b"},
    ]);
    let (url, digest) = (server.url("/tool"), Digest::of(TOOL.as_bytes()));
    run["artifacts"] =
        json!([{"url": url, "sha256": digest.hex(), "path": "tool", "executable": true}]);
    template["health"] =
        json!({"command": {"command": "sh", "args": ["-c", "test \"$$A\" -a -s key"]}});
    let task = host.run(&template);
    host.ready(task).await;
    let on_disk = sh(&format!(
        "grep -rl 'value of' {:?} || true",
        host.path("agent/tasks")
    ));
    assert_eq!(on_disk, "");
    host.release("read");
    assert_eq!(
        host.output(task).await,
        format!("{task}\ntool\nVALUE OF A, VALUE OF B\n")
    );
}

async fn a_missing_program_is_named(host: &mut Host) {
    let mut template = host.script("");
    template["run"]["command"] = "absent".into();
    let task = host.run(&template);
    let reason = host.exit(task).await.reason;
    assert!(
        reason.starts_with("could not be started") && reason.contains("absent"),
        "{reason}"
    );
}

async fn adoption_keeps_processes_ports_checks_and_exit_codes(host: &mut Host) {
    let mut server = host.script("echo up > index.html; busybox httpd -f -p $HOST:$PORT & wait");
    server["ports"] = json!([{"name": "http"}]);
    server["health"] = json!({"command": {"command": "test", "args": ["-s", "index.html"]}});
    server["readiness"] = json!({"tcp": {"port": "http"}, "interval": "100ms"});
    let (server, job) = (
        host.run(&server),
        host.run(&host.script("echo once; await end; exit 42")),
    );
    let pid = host.ready(server).await;
    host.ready(job).await;
    let get = || {
        sh(&format!(
            "busybox wget -Y off -qO- http://127.0.0.1:{}",
            20_000 + server
        ))
    };
    host.kill_agent();
    assert_eq!(get(), "up\n");
    host.release("end");
    let record = host.path(&format!("agent/tasks/tsk_{job}/exited.json"));
    wait_for("the exit record", || record.exists().then_some(())).await;
    host.start_agent().await;
    assert_eq!(host.exit(job).await.code, Some(42));
    assert_eq!(host.log(job, "stdout"), "once\n");
    assert_eq!((host.ready(server).await, &*get()), (pid, "up\n"));
    host.kernel.stop(server);
    assert_eq!(host.exit(server).await.code, Some(9));
}

fn step(host: &Host, name: &str, script: &str) -> Value {
    json!({"name": name, "run": host.script(script)["run"]})
}

async fn init_steps_run_once_and_in_order_through_an_agent_crash(host: &mut Host) {
    let mut template = host.script("echo main $A; cat data/schema; await main");
    template["volumes"] = json!([{"name": "data", "size": "1Gi", "path": "data"}]);
    template["init"] = json!([
        step(host, "first", "echo first $A; await first"),
        step(host, "second", "echo migrated > data/schema"),
    ]);
    template["init"][0]["run"]["env"]["A"] = json!({"secretRef": "a"});
    let task = host.run(&template);
    host.waiting(task, "running init step \"first\"").await;
    host.kill_agent();
    host.start_agent().await;
    host.release("first");
    host.ready(task).await;
    host.release("main");
    assert_eq!(
        host.output(task).await,
        "first value of a\nmain\nmigrated\n"
    );
}

async fn a_failed_or_stopped_init_step_ends_the_task(host: &mut Host) {
    let mut template = host.script("echo main");
    template["init"] = json!([step(host, "migrate", "exit 3")]);
    let failed = host.run(&template);
    assert_eq!(
        host.exit(failed).await.reason,
        "init step \"migrate\": exited with status 3"
    );
    template["init"] = json!([step(
        host,
        "wait",
        "trap 'exit 0' TERM; echo up; await never"
    )]);
    let stopped = host.run(&template);
    wait_for("the step", || {
        (host.log(stopped, "stdout") == "up\n").then_some(())
    })
    .await;
    host.kernel.stop(stopped);
    host.kernel.wait_state(stopped, TaskState::Killed).await;
    assert_eq!(
        host.log(failed, "stdout") + &host.log(stopped, "stdout"),
        "up\n"
    );
}

/// The shim and the agent die after the process exists and before `running.json` does.
async fn a_process_that_its_shim_never_recorded_is_ended(host: &mut Host) {
    let task = host.run(&host.script("await unrecorded"));
    let pid = host.ready(task).await;
    host.kill_agent();
    let directory = host.path(&format!("agent/tasks/tsk_{task}"));
    let processes = processes::belonging_to(&directory);
    let shim = processes.iter().find(|it| it.is_kelson("shim")).unwrap();
    assert!(processes::signal(shim.pid, Signal::KILL));
    wait_gone(shim.pid).await;
    std::fs::remove_file(directory.join("running.json")).unwrap();
    host.start_agent().await;
    wait_gone(pid).await;
    host.release("unrecorded");
    host.exit(task).await;
}

async fn the_memory_limit_is_enforced(host: &mut Host) {
    let mut template = host.script("exec dd if=/dev/zero of=/dev/null bs=200M count=1");
    template["resources"]["memory"] = "32Mi".into();
    let task = host.run(&template);
    let exit = host.exit(task).await;
    assert!(exit.oom, "{exit:?}");
}

/// Kills the agent, a shim or a program, or stops a task, at a random point of the starts.
async fn five_tasks_start_at_most_once_under_random_kills(host: &mut Host) {
    let random = |below: u64| RandomState::new().hash_one(0) % below;
    let mut template =
        host.script("echo >> $SHARED/$KELSON_TASK_ID; sleep 1000 & await end-$KELSON_SLOT; exit 7");
    template["ports"] = json!([{"name": "http"}]);
    template["stop"]["grace"] = "100ms".into();
    let tasks = [(); 5].map(|()| host.run(&template));
    let (victim, fault) = (tasks[0] + random(5), random(4));
    let directory = host.path(&format!("agent/tasks/tsk_{victim}"));
    let stage = ["spec.json", "shim.lock", "running.json"][usize::try_from(random(3)).unwrap()];
    println!("tsk_{victim}: fault {fault} after {stage}");
    wait_for(stage, || directory.join(stage).exists().then_some(())).await;
    tokio::time::sleep(Duration::from_millis(random(100))).await;
    let pid = match fault {
        0 => processes::belonging_to(&directory)
            .iter()
            .find(|it| it.is_kelson("shim"))
            .map(|it| it.pid),
        1 => Some(host.ready(victim).await),
        _ => None,
    };
    // The process may be a fork of the shim that has exited since.
    let _ = pid.map(|pid| processes::signal(pid, Signal::KILL));
    if fault == 2 {
        host.kernel.stop(victim);
    }
    if fault == 3 || random(2) == 0 {
        host.kill_agent();
        host.start_agent().await;
    }
    tasks
        .iter()
        .for_each(|task| host.release(&format!("end-{task}")));
    for task in tasks {
        let (exit, starts) = (
            host.exit(task).await,
            host.read(&format!("shared/tsk_{task}")).len(),
        );
        let is_harmed = task == victim && fault != 3;
        assert!(
            starts <= 1 && (is_harmed || exit.code == Some(7)),
            "tsk_{task}: {starts}, {exit:?}"
        );
        host.forget(task).await;
    }
}
