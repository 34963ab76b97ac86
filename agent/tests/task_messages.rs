//! Messages between a shell script and its scheduler.
#![expect(clippy::unwrap_used, reason = "tests")]

use crate::support;

use kelson_agent::ShutdownMode;
use kelson_model::task::{TaskState, TaskStatus};
use kelson_proto::v1::{self, kernel_message};
use support::{FakeKernel, script, shim_exe, start, wait_for};

/// Sends a message, waits for one, and acknowledges that with its last message.
const SCRIPT: &str = r#"
say() { printf '%s\n' "$1" | TALK; }
say '{"body": {"done": 1}}' > said
until say '' > told && [ -s told ]; do sleep 0.02; done
say '{"ack": 5, "body": "bye"}'
"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_a_script_outlive_the_agent_and_it_receives_those_sent_to_it() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    kernel.acknowledge(false);
    let agent = start(directory.path(), &kernel).await;
    let talk = format!("{} talk", shim_exe().display());
    kernel.run(1, &script(&SCRIPT.replace("TALK", &talk)));
    let reported = kernel.wait("what it says", |seen| seen.words.first().cloned());
    let reported = reported.await;
    let expected = (1, 1, vec![r#"{"done":1}"#.to_owned()]);
    assert_eq!(
        (reported.task, reported.first, reported.said.clone()),
        expected
    );
    let work = directory.path().join("tasks/tsk_1/work");
    let read = |name: &str| std::fs::read_to_string(work.join(name)).unwrap_or_default();
    wait_for("the acknowledgement", || {
        (read("said") == "{\"ack\":1}\n").then_some(())
    })
    .await;

    agent.stop(ShutdownMode::LeaveTasks).await;
    kernel.acknowledge(true);
    let agent = start(directory.path(), &kernel).await;
    let again = kernel.wait("it once more", |seen| seen.words.get(1).cloned());
    assert_eq!(again.await, reported);
    let received = v1::Told {
        task: 1,
        first: 5,
        messages: vec![r#"{"go": true}"#.to_owned()],
    };
    kernel.send(kernel_message::Message::Assignments(v1::Assignments {
        told: vec![received],
        ..v1::Assignments::default()
    }));
    assert_eq!(kernel.wait_over(1).await.state, TaskState::Finished);
    assert_eq!(read("told"), "{\"seq\":5,\"body\":{\"go\":true}}\n");
    // Its last message arrived before its exit.
    let seen = kernel.seen();
    let last = seen.words.last().unwrap();
    assert_eq!((last.first, last.taken), (2, 5));
    assert_eq!(last.said, ["\"bye\""]);
    kernel.forget(1);
    let words = directory.path().join("words");
    wait_for("nothing to be left of it", || {
        let left = std::fs::read_dir(&words).unwrap().count();
        (left == 0).then_some(())
    })
    .await;
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_exit_of_a_task_is_reported_after_its_last_messages() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    kernel.acknowledge(false);
    let agent = start(directory.path(), &kernel).await;
    let talk = format!("{} talk", shim_exe().display());
    kernel.run(1, &script(&format!("echo '{{\"body\": 1}}' | {talk}")));
    let reported = kernel.wait("what it says", |seen| seen.words.first().cloned());
    reported.await;
    // Another one starts after that, and its exit is reported.
    kernel.run(2, &script("true"));
    kernel.wait_over(2).await;
    let is_over = |status: &TaskStatus| status.task.0 == 1 && status.state.is_terminal();
    assert!(!kernel.seen().statuses.iter().any(is_over));
    agent.stop(ShutdownMode::LeaveTasks).await;
    kernel.acknowledge(true);
    let agent = start(directory.path(), &kernel).await;
    assert_eq!(kernel.wait_over(1).await.state, TaskState::Finished);
    agent.stop(ShutdownMode::StopTasks).await;
}
