//! An agent whose cluster was replaced by another, with tasks that the new one does not know.
#![expect(clippy::unwrap_used, reason = "tests")]

use crate::support;

use kelson_agent::{ShutdownMode, prepare_takeover};
use kelson_model::task::TaskState;
use kelson_proto::v1::{TaskSpec, assignment};
use support::{FakeKernel, is_alive, script, start, wait_gone};

#[tokio::test(flavor = "multi_thread")]
async fn a_task_unknown_to_the_new_cluster_keeps_running_until_it_is_stopped_by_name() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    kernel.run(1, &script("exec sleep 1000"));
    kernel.run(2, &script("exec sleep 1000"));
    let one = kernel.wait_state(1, TaskState::Running).await.pid.unwrap();
    let two = kernel.wait_state(2, TaskState::Running).await.pid.unwrap();
    agent.stop(ShutdownMode::LeaveTasks).await;

    prepare_takeover(directory.path()).unwrap();
    kernel.become_cluster("another");
    kernel.omit(1);
    let reported = async |times: usize| {
        let reported = kernel.wait("strangers", |seen| seen.strangers.get(times - 1).cloned());
        let tasks = reported.await.tasks.into_iter();
        tasks.map(|task| task.task).collect::<Vec<u64>>()
    };
    let agent = start(directory.path(), &kernel).await;
    assert_eq!(reported(1).await, [1]);
    // It is known after a restart too.
    agent.stop(ShutdownMode::LeaveTasks).await;
    let agent = start(directory.path(), &kernel).await;
    assert_eq!(reported(2).await, [1]);
    assert!(is_alive(one) && is_alive(two));
    kernel.stop(1);
    wait_gone(one).await;
    assert_eq!(reported(3).await, [0_u64; 0]);
    assert!(is_alive(two));
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_does_not_start_beside_an_unmanaged_task_of_its_slot() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let order = assignment::Order::Run(TaskSpec {
        name: "solo.0".to_owned(),
        namespace: "default".to_owned(),
        kind: "Service".to_owned(),
        workload: "solo".to_owned(),
        template_json: script("exec sleep 1000").to_string(),
        ..TaskSpec::default()
    });
    let agent = start(directory.path(), &kernel).await;
    kernel.assign(3, 1, order.clone());
    let successor = kernel.wait_state(3, TaskState::Running).await.pid.unwrap();
    agent.stop(ShutdownMode::LeaveTasks).await;

    prepare_takeover(directory.path()).unwrap();
    kernel.become_cluster("restored");
    kernel.omit(3);
    kernel.assign(1, 1, order.clone());
    kernel.assign(2, 1, order);
    let agent = start(directory.path(), &kernel).await;
    let deferred = kernel.wait("a deferral", |seen| {
        seen.last(2)
            .filter(|it| it.message.contains("kelson stop tsk_3"))
            .cloned()
    });
    assert_eq!(deferred.await.pid, None);
    kernel.stop(1);
    assert_eq!(kernel.wait_over(1).await.pid, None);
    assert!(is_alive(successor));
    kernel.stop(3);
    kernel.wait_state(2, TaskState::Running).await;
    assert!(!is_alive(successor));
    agent.stop(ShutdownMode::StopTasks).await;
}
