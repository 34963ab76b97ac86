//! Conditions of the host: a full disk, exceeded limits, manually changed limits, and hardware that
//! only some hosts have.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use kelson_testkit::manifest::service;
use kelson_testkit::{Dev, Look, TestRepo};
use serde_json::Value;

use crate::cluster::{Cluster, DEADLINE, file, pid, text};

/// The memory limit file of a task's cgroup, v1 or v2; nothing where none is enforced.
fn memory_limit(pid: u32) -> Option<PathBuf> {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    groups.lines().find_map(|line| {
        let (controller, group) = line.split_once(':')?.1.split_once(':')?;
        let path = PathBuf::from(match controller {
            "memory" => format!("/sys/fs/cgroup/memory{group}/memory.limit_in_bytes"),
            "" => format!("/sys/fs/cgroup{group}/memory.max"),
            _ => return None,
        });
        (group.contains("kelson") && path.is_file()).then_some(path)
    })
}

#[test]
fn a_manually_changed_memory_limit_is_reverted_and_reported() {
    let (cluster, _) = Cluster::with(&[("web", service("web"))]);
    let task = cluster.dev.running("Service/web").unwrap().remove(0);
    let Some(limit) = memory_limit(pid(&task)) else {
        kelson_testkit::skip("no memory limit is enforced on this machine");
        return;
    };
    let before = fs::read_to_string(&limit).unwrap();
    fs::write(&limit, "1073741824").unwrap();
    let healed = cluster
        .dev
        .wait_for("the drift report has it", DEADLINE, |cli| {
            let items = cli.drift()?;
            let found = items
                .iter()
                .find(|item| text(item, "/plane") == "agent" && text(item, "/state") == "healed");
            Ok(found
                .cloned()
                .map_or_else(|| Look::NotYet(format!("{items:?}")), Look::Found))
        })
        .unwrap();
    assert_eq!(healed["task"], task["id"], "{healed}");
    assert_eq!(fs::read_to_string(&limit).unwrap(), before);
}

#[test]
fn a_task_that_exceeds_its_memory_limit_is_killed_and_reported() {
    let cluster = Cluster::empty();
    let manifest = "apiVersion: kelson/v1\nkind: Service\nmetadata: {name: glutton, namespace: shop}\nspec:\n  run: {command: sh, args: [-c, \"x=$$(head -c 200000000 /dev/zero | tr '\\\\0' x); echo $${#x}\"]}\n  resources: {cpus: 0.1, memory: 32Mi}\n";
    cluster.repo.write("kelson/glutton.yaml", manifest).unwrap();
    cluster.repo.commit("a glutton").unwrap();
    let ended = cluster
        .dev
        .wait_for("its first task has ended", DEADLINE, |cli| {
            let all = cli.json(&["tasks", "-A"])?;
            let items = all["items"].as_array().cloned().unwrap_or_default();
            let is_over = |task: &&Value| !task["exit"]["reason"].is_null();
            Ok(items
                .iter()
                .find(is_over)
                .cloned()
                .map_or_else(|| Look::NotYet(format!("{items:?}")), Look::Found))
        })
        .unwrap();
    let isolation = text(&ended, "/isolation");
    if isolation.contains("memory") {
        kelson_testkit::skip(format!(
            "this machine does not enforce memory limits: {isolation}"
        ));
        return;
    }
    assert_eq!(
        ended.pointer("/exit/oom"),
        Some(&Value::Bool(true)),
        "{ended}"
    );
}

#[test]
fn tasks_that_request_a_gpu_get_one_each() {
    let repo = TestRepo::init().unwrap();
    let gpus = ["--agent-device", "gpus=first,second"];
    let dev = Dev::builder().repo(repo.path()).args(gpus).start().unwrap();
    let cluster = Cluster { repo, dev };
    let manifest = "apiVersion: kelson/v1\nkind: Service\nmetadata: {name: net, namespace: shop}\nspec:\n  instances: 2\n  run: {command: sh, args: [-c, \"echo on $$KELSON_GPUS; exec sleep 1000\"]}\n  resources: {cpus: 0.1, memory: 32Mi, gpus: 1}\n";
    cluster.repo.write("kelson/net.yaml", manifest).unwrap();
    cluster.repo.commit("a net").unwrap();
    cluster
        .dev
        .wait_for("each task has a gpu", DEADLINE, |cli| {
            let output = cli.run(&["logs", "net", "-n", "shop"])?.stdout;
            let has_both = output.contains("on first") && output.contains("on second");
            Ok(if has_both {
                Look::Found(())
            } else {
                Look::NotYet(output)
            })
        })
        .unwrap();
}

/// A small file system in memory, unmounted when dropped.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount(mebibytes: u32) -> Option<SmallDisk> {
        let folder = tempfile::tempdir().unwrap();
        let size = format!("size={mebibytes}m");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "kelson-test"])
            .arg(folder.path())
            .output();
        mounted
            .is_ok_and(|output| output.status.success())
            .then_some(SmallDisk(folder))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _is_unmounted = Command::new("umount").arg("-l").arg(self.0.path()).output();
    }
}

#[test]
fn a_full_disk_stops_no_running_task_and_the_node_recovers() {
    let Some(disk) = SmallDisk::mount(64) else {
        kelson_testkit::skip("a small file system cannot be mounted here (it needs root)");
        return;
    };
    let repo = TestRepo::init().unwrap();
    let dev = Dev::builder()
        .repo(repo.path())
        .data_dir(disk.0.path().join("data"))
        .start()
        .unwrap();
    let cluster = Cluster { repo, dev };
    cluster
        .repo
        .write(&file("web"), service("web").yaml())
        .unwrap();
    let first = cluster.repo.commit("web 1").unwrap();
    cluster.dev.settle(&first).unwrap();
    let before = cluster.pids("Service/web");
    let filler = disk.0.path().join("filler");
    // Fills the disk to the last byte: the copy ends where the disk does.
    let filled = Command::new("dd")
        .args(["if=/dev/zero", "bs=64k"])
        .arg(format!("of={}", filler.display()))
        .output()
        .unwrap();
    assert!(!filled.status.success(), "the disk did not fill");
    let second = cluster.commit("web", &service("web").text("web 2"));
    cluster
        .dev
        .wait_for("somebody says that the disk is full", DEADLINE, |_| {
            let mut output = cluster.dev.log_output();
            output.push_str(
                &fs::read_to_string(cluster.dev.data_dir().join("logs/kernel.log"))
                    .unwrap_or_default(),
            );
            // If the agent notices first, nothing is placed there, and no write has to fail.
            let is_reported = ["full", "No space left", "low on disk space"]
                .iter()
                .any(|it| output.contains(it));
            Ok(if is_reported {
                Look::Found(())
            } else {
                Look::NotYet(output)
            })
        })
        .unwrap();
    assert!(
        before
            .iter()
            .all(|pid| kelson_testkit::processes::is_alive(*pid)),
        "a full disk ended a task"
    );
    fs::remove_file(&filler).unwrap();
    cluster.dev.settle(&second).unwrap();
    assert_eq!(cluster.answers("Service/web"), ["web 2"]);
}

#[test]
fn logs_report_output_that_was_lost_to_rotation() {
    let cluster = Cluster::empty();
    // 31 MiB, of which rotation keeps 21.
    let manifest = "apiVersion: kelson/v1\nkind: Job\nmetadata: {name: loud, namespace: shop}\nspec:\n  run: {command: sh, args: [-c, 'echo short >&2; seq -f %01023g 31744']}\n  resources: {cpus: 0.1, memory: 32Mi}\n";
    cluster
        .repo
        .commit_file("kelson/loud.yaml", manifest, "loud")
        .unwrap();
    let logs = cluster.dev.wait_for("the last line", DEADLINE, |cli| {
        let end = cli.run(&["logs", "loud.0", "-n", "shop"])?;
        if !end.stdout.contains("31744\n") {
            return Ok(Look::NotYet(end.stderr));
        }
        let all = cli.run(&["logs", "loud.0", "-n", "shop", "--tail", "99000000"])?;
        Ok(Look::Found((end.stderr, all)))
    });
    let (end, all) = logs.unwrap();
    assert!(
        end.contains("raise --tail") && !end.contains("rotation"),
        "{end}"
    );
    assert_eq!(all.stdout.len(), (21 << 20) + "short\n".len());
    assert_eq!(
        all.stderr,
        "loud.0 (tsk_1): earlier stdout was lost to log rotation\n"
    );
}
