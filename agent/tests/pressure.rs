//! Eviction under disk, inode and memory pressure.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_agent::{Agent, ShutdownMode};
use kelson_model::quantity::Bytes;
use kelson_model::task::TaskState;
use kelson_proto::v1;

use crate::full_disk::SmallDisk;
use crate::support::host::{block_on, sh};
use crate::support::{FakeKernel, config, script, start};

async fn exit_reason(kernel: &FakeKernel, task: u64) -> String {
    kernel.wait_over(task).await.exit.unwrap().reason
}

/// Runs `fill` beside a task that has more on the disk, but within its request.
async fn only_the_filler_is_evicted(fill: &str, resource: &str) {
    let Some(disk) = SmallDisk::mount("size=20m,nr_inodes=2000") else {
        return;
    };
    let kernel = FakeKernel::start().await;
    let agent = start(disk.directory.path(), &kernel).await;
    let mut neighbour = script("head -c 12M /dev/zero >file; exec sleep 1000");
    neighbour["resources"]["disk"] = "13Mi".into();
    kernel.run(1, &neighbour);
    kernel.wait_state(1, TaskState::Running).await;
    kernel.run(2, &script(&format!("{fill}; exec sleep 1000")));
    let reason = exit_reason(&kernel, 2).await;
    assert!(
        reason.contains(&format!("evicted: the node was low on {resource}")),
        "{reason}"
    );
    crate::support::wait_for("its files are deleted", || {
        let left = rustix::fs::statvfs(disk.directory.path()).unwrap();
        (left.f_bavail > left.f_blocks / 4 && left.f_favail > 1000).then_some(())
    })
    .await;
    let successor = v1::TaskSpec {
        name: "test.2".to_owned(),
        namespace: "default".to_owned(),
        kind: "Service".to_owned(),
        workload: "test".to_owned(),
        template_json: script("true").to_string(),
        ..v1::TaskSpec::default()
    };
    kernel.assign(3, 1, v1::assignment::Order::Run(successor));
    assert!(
        exit_reason(&kernel, 3)
            .await
            .contains("evicted its predecessor")
    );
    assert_eq!(kernel.seen().last(1).unwrap().state, TaskState::Running);
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_task_beyond_its_disk_request_is_evicted() {
    only_the_filler_is_evicted("cat /dev/zero >file", "disk space").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_file_that_is_still_open_counts() {
    only_the_filler_is_evicted("exec 3>file; rm file; cat /dev/zero >&3", "disk space").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_task_that_uses_up_the_inodes_is_evicted() {
    only_the_filler_is_evicted("seq 2000 | xargs touch 2>&-", "inodes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_that_outgrows_its_size_keeps_its_data_and_waits_for_a_larger_size() {
    let Some(disk) = SmallDisk::mount("size=20m") else {
        return;
    };
    let kernel = FakeKernel::start().await;
    let mut config = config(disk.directory.path(), &kernel);
    config.minimum_free.disk = Some(Bytes(10 << 20));
    let agent = Agent::start(config).await.unwrap();
    let fill = "head -c 10M /dev/zero >data/log
        while sleep 0.2; do head -c 100K /dev/zero >>data/log; done";
    crate::volumes::run(&kernel, 1, fill, 1 << 20, true);
    let reason = exit_reason(&kernel, 1).await;
    assert!(
        reason.contains("its volume \"data\" kept growing"),
        "{reason}"
    );
    crate::volumes::run(&kernel, 2, fill, 1 << 20, false);
    let reason = exit_reason(&kernel, 2).await;
    assert!(reason.contains("raise the size"), "{reason}");
    crate::volumes::run(&kernel, 3, "test -s data/log", 19 << 20, false);
    assert_eq!(kernel.wait_over(3).await.state, TaskState::Finished);
    agent.stop(ShutdownMode::StopTasks).await;
}

#[test]
fn the_task_that_fills_the_memory_of_the_agents_cgroup_is_evicted() {
    // A process of its own, because it changes its cgroup. A guest runs this test alone.
    if !kelson_testkit::vm::is_guest() && !kelson_testkit::containers::enter() {
        return;
    }
    let pid = std::process::id();
    let own = sh("sed -n 's/^[0-9]*:memory://p' /proc/self/cgroup");
    let (home, parent, limit) = if own.is_empty() {
        // In cgroup v2, only the root can have both processes and children with limits.
        let own = sh("sed -n 's/^0:://p' /proc/self/cgroup");
        let root = "/sys/fs/cgroup".to_owned();
        (format!("{root}{}", own.trim()), root, "memory.max")
    } else {
        let own = format!("/sys/fs/cgroup/memory{}", own.trim());
        (own.clone(), own, "memory.limit_in_bytes")
    };
    let group = format!("{parent}/pressure-{pid}");
    if std::fs::create_dir(&group).is_err() || !std::fs::exists(format!("{group}/{limit}")).unwrap()
    {
        drop(std::fs::remove_dir(&group));
        return kelson_testkit::skip("no memory cgroup can be created here");
    }
    sh(&format!(
        "cd {group}; echo 400M >{limit}; echo {pid} >cgroup.procs
        [ ! -e memory.swap.max ] || echo 0 >memory.swap.max"
    ));
    block_on(async {
        let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
        let mut config = config(directory.path(), &kernel);
        (config.use_cgroups, config.minimum_free.memory) = (false, Some(Bytes(150 << 20)));
        let agent = Agent::start(config).await.unwrap();
        kernel.run(1, &script("exec sleep 1000"));
        kernel.wait_state(1, TaskState::Running).await;
        kernel.run(2, &script("dd if=/dev/zero bs=280M count=1 | sleep 1000"));
        let reason = exit_reason(&kernel, 2).await;
        assert!(reason.contains("the node was low on memory"), "{reason}");
        assert_eq!(kernel.seen().last(1).unwrap().state, TaskState::Running);
        agent.stop(ShutdownMode::StopTasks).await;
    });
    std::fs::write(format!("{home}/cgroup.procs"), pid.to_string()).unwrap();
    block_on(crate::support::wait_for("the cgroup is empty", || {
        std::fs::remove_dir(&group).ok()
    }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_file_in_a_volume_counts_against_the_volume() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    let fill = "exec 3>data/file; rm data/file; head -c 2M /dev/zero >&3; exec sleep 1000";
    crate::volumes::run(&kernel, 1, fill, 1 << 20, true);
    kernel
        .wait("the overuse", |seen| {
            seen.last(1)?
                .message
                .contains("declared size")
                .then_some(())
        })
        .await;
    agent.stop(ShutdownMode::StopTasks).await;
}
