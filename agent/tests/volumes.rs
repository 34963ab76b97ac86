//! Volumes, with real programs: bind-mounted into the task's directory if the host allows that, and
//! linked there.
#![expect(clippy::unwrap_used, reason = "tests")]

use crate::support;

use std::path::Path;

use kelson_agent::{Agent, ShutdownMode};
use kelson_model::task::TaskState;
use kelson_proto::v1::{self, assignment, kernel_message};
use support::{FakeKernel, config, script, start, wait_for};

/// The volume vol_4, as the kernel names it.
fn volume(size: u64) -> v1::Volume {
    v1::Volume {
        volume: 4,
        kind: "Service".to_owned(),
        namespace: "default".to_owned(),
        workload: "test".to_owned(),
        slot: 0,
        name: "data".to_owned(),
        size_bytes: size,
        enforced: false,
    }
}

/// Runs a script as a task that has the volume vol_4 in `data`.
pub(crate) fn run(kernel: &FakeKernel, task: u64, text: &str, size: u64, is_new: bool) {
    let mut template = script(text);
    let object = template.as_object_mut().unwrap();
    let volumes = serde_json::json!([{"name": "data", "size": "1Gi", "path": "data"}]);
    object.insert("volumes".to_owned(), volumes);
    let check = serde_json::json!({"command": {"command": "test", "args": ["-s", "data/log"]}});
    object.insert("readiness".to_owned(), check);
    let order = assignment::Order::Run(v1::TaskSpec {
        name: format!("test.{task}"),
        namespace: "default".to_owned(),
        kind: "Service".to_owned(),
        workload: "test".to_owned(),
        template_json: template.to_string(),
        volumes: vec![v1::TaskVolume {
            volume: Some(volume(size)),
            new: is_new,
        }],
        ..v1::TaskSpec::default()
    });
    kernel.assign(task, 1, order);
}

/// Waits until the agent's latest report has these volumes.
async fn wait_volumes(kernel: &FakeKernel, volumes: &[u64]) {
    let is_reported = |seen: &support::Seen| {
        let last = seen.volumes.last();
        last.is_some_and(|last| last == volumes).then_some(())
    };
    kernel
        .wait(&format!("the volumes {volumes:?}"), is_reported)
        .await;
}

async fn begin(directory: &Path, kernel: &FakeKernel, use_cgroups: bool) -> Agent {
    let mut config = config(directory, kernel);
    config.use_cgroups = use_cgroups;
    Agent::start(config).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_outlives_its_tasks_until_the_kernel_wants_it_deleted_and_no_task_has_it() {
    for use_cgroups in [true, false] {
        let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
        let agent = begin(directory.path(), &kernel, use_cgroups).await;
        run(
            &kernel,
            1,
            "echo one > data/log; exec sleep 1000",
            1 << 30,
            true,
        );
        let ready = |seen: &support::Seen| seen.last(1)?.ready.then_some(());
        kernel.wait("a check inside the volume", ready).await;
        kernel.stop(1);
        kernel.wait_over(1).await;
        kernel.forget(1);
        let place = directory.path().join("tasks/tsk_1");
        wait_for("its deletion", || (!place.exists()).then_some(())).await;

        let second = "trap 'cat data/log > data/last && exit 3' TERM; [ -s data/log ] || exit 1; \
                      echo up > up; while :; do sleep 0.05; done";
        run(&kernel, 2, second, 1 << 30, false);
        let up = directory.path().join("tasks/tsk_2/work/up");
        wait_for("the second task", || up.exists().then_some(())).await;
        let volumes = vec![volume(1 << 30)];
        kernel.send(kernel_message::Message::DeleteVolumes(v1::DeleteVolumes {
            volumes,
        }));
        kernel.stop(2);
        let over = kernel.wait_over(2).await.exit.unwrap();
        assert_eq!(
            over.code,
            Some(3),
            "it was deleted under its task: {over:?}"
        );
        let place = directory.path().join("volumes/vol_4");
        wait_for("the end of the volume", || (!place.exists()).then_some(())).await;
        wait_volumes(&kernel, &[]).await;
        agent.stop(ShutdownMode::StopTasks).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_whose_volume_is_in_use_names_the_other_task() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    run(&kernel, 1, "exec sleep 1000", 1 << 30, true);
    kernel.wait_state(1, TaskState::Running).await;
    run(&kernel, 2, "exec sleep 1000", 1 << 30, false);
    let reason = kernel.wait_over(2).await.exit.unwrap().reason;
    let message = "tsk_1 still uses its volume vol_4; stop it with `kelson stop tsk_1`";
    assert!(reason.contains(message), "{reason}");
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_or_missing_volume_is_reported() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    run(
        &kernel,
        1,
        "seq 1 50000 > data/log; exec sleep 1000",
        10,
        true,
    );
    let full = |seen: &support::Seen| {
        let message = &seen.last(1)?.message;
        message
            .contains("exceed their declared size: data")
            .then_some(())
    };
    kernel.wait("a word of its size", full).await;
    agent.stop(ShutdownMode::StopTasks).await;

    let agent = start(directory.path(), &kernel).await;
    wait_volumes(&kernel, &[4]).await;
    std::fs::remove_dir_all(directory.path().join("volumes/vol_4")).unwrap();
    run(&kernel, 2, "exec sleep 1000", 10, false);
    let over = kernel.wait_over(2).await;
    let reason = over.exit.unwrap().reason;
    assert_eq!(over.state, TaskState::Failed);
    assert!(
        reason.ends_with("vol_4 (data) no longer exists on this agent"),
        "{reason}"
    );
    wait_volumes(&kernel, &[]).await;
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_keep_running_while_the_disk_of_the_volumes_hangs() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    // Opening it for reading blocks until there is a writer.
    let place = directory.path().join("volumes/vol_9");
    std::fs::create_dir_all(place.join("data")).unwrap();
    let label = place.join("volume.json");
    let made = std::process::Command::new("mkfifo").arg(&label).status();
    assert!(made.unwrap().success());
    let agent = start(directory.path(), &kernel).await;
    kernel.run(1, &script("exec sleep 1000"));
    kernel.wait_state(1, TaskState::Running).await;
    kernel.stop(1);
    kernel.wait_over(1).await;
    assert!(kernel.seen().volumes.is_empty(), "nobody knows them yet");
    agent.stop(ShutdownMode::StopTasks).await;
    let writer = std::fs::OpenOptions::new().write(true).open(&label);
    drop(writer.unwrap());
}
