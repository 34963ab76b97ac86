//! The session: what is resent, what is not repeated, and what ends it.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use crate::support;

use kelson_agent::{Agent, ShutdownMode, run_agent};
use kelson_model::id::Index;
use kelson_model::task::TaskState;
use kelson_proto::v1::{Goodbye, LogRequest, LogWindow, SessionEnd, kernel_message};
use support::{FakeKernel, Seen, config, is_alive, script, start, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn unacknowledged_updates_are_resent_and_nothing_is_restarted() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    kernel.acknowledge(false);
    let agent = start(directory.path(), &kernel).await;
    kernel.run(1, &script("echo started >> times; exit 3"));
    let first = kernel.wait_over(1).await;
    kernel.acknowledge(true);
    let reported = kernel.seen().statuses.len();
    kernel.break_session();
    kernel.wait_attached(2).await;
    let again = kernel
        .wait("the end of tsk_1 again", |seen| {
            seen.statuses
                .get(reported..)?
                .iter()
                .find(|one| one.task.0 == 1)
                .cloned()
        })
        .await;
    assert_eq!(again, first, "the same status with the same sequence");
    kernel.break_session();
    kernel.wait_attached(3).await;
    // The update of a new task arrives after anything that would be resent.
    kernel.run(2, &script("exit 0"));
    kernel.wait_over(2).await;
    let ends = kernel
        .seen()
        .statuses
        .iter()
        .filter(|one| one.task.0 == 1 && one.state.is_terminal())
        .count();
    assert_eq!(ends, 2, "what is acknowledged is not told again");
    assert_eq!(
        std::fs::read_to_string(directory.path().join("tasks/tsk_1/work/times")).unwrap(),
        "started\n"
    );
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_keep_running_without_a_session_and_the_id_stays() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    kernel.run(1, &script("until [ -e go ]; do sleep 0.02; done; exit 4"));
    let pid = kernel.wait_state(1, TaskState::Running).await.pid.unwrap();
    kernel.refuse(SessionEnd::Unavailable, "the kernel shuts down");
    kernel.break_session();
    kernel.wait_attached(2).await;
    assert!(is_alive(pid));
    let attaches = kernel.seen().attaches;
    assert_eq!((attaches[0].agent, attaches[1].agent), (0, 1));
    assert_eq!((attaches[0].incarnation, attaches[1].incarnation), (1, 1));
    assert_eq!(attaches[1].token, attaches[0].token);
    std::fs::write(directory.path().join("tasks/tsk_1/work/go"), "").unwrap();
    assert_eq!(kernel.wait_over(1).await.exit.unwrap().code, Some(4));
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_full_list_omits_is_stopped_and_its_directory_goes() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    kernel.run(1, &script("exec sleep 1000"));
    kernel.run(2, &script("exec sleep 1000"));
    let one = kernel.wait_state(1, TaskState::Running).await.pid.unwrap();
    let two = kernel.wait_state(2, TaskState::Running).await.pid.unwrap();
    kernel.omit(1);
    kernel.break_session();
    assert_eq!(kernel.wait_over(1).await.state, TaskState::Killed);
    assert!(!is_alive(one) && is_alive(two));
    let task = directory.path().join("tasks/tsk_1");
    wait_for("the directory to go", || (!task.exists()).then_some(())).await;
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_the_agent_does_not_have_is_lost() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    kernel.wait_attached(1).await;
    kernel.stop(9);
    assert_eq!(kernel.wait_over(9).await.state, TaskState::Lost);
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_whose_place_another_incarnation_has_taken_ends_and_leaves_its_tasks() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let mut agent = start(directory.path(), &kernel).await;
    kernel.run(1, &script("exec sleep 1000"));
    let pid = kernel.wait_state(1, TaskState::Running).await.pid.unwrap();
    kernel.refuse(SessionEnd::Superseded, "a newer one has taken over");
    kernel.break_session();
    assert!(
        agent
            .wait_for_failure()
            .await
            .to_string()
            .contains("a newer one")
    );
    drop(agent);
    assert!(is_alive(pid));
    // The lock is free immediately: the next agent cleans up.
    let agent = wait_start(directory.path(), &kernel).await;
    agent.stop(ShutdownMode::StopTasks).await;
    assert!(!is_alive(pid));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disconnected_agent_stops_its_tasks_if_configured_to() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    kernel.run(1, &script("exec sleep 1000"));
    let pid = kernel.wait_state(1, TaskState::Running).await.pid.unwrap();
    agent.stop(ShutdownMode::LeaveTasks).await;
    for (end, dismissed, continues) in [
        (SessionEnd::OtherCluster, ShutdownMode::LeaveTasks, true),
        (SessionEnd::Superseded, ShutdownMode::StopTasks, true),
        (SessionEnd::OtherCluster, ShutdownMode::StopTasks, false),
    ] {
        kernel.refuse(end, "it is another one");
        let mut config = config(directory.path(), &kernel);
        config.on_rejection = dismissed;
        let ended = run_agent(config, std::future::pending()).await;
        assert!(ended.unwrap_err().to_string().contains("another one"));
        assert_eq!(is_alive(pid), continues, "{end:?}, {dismissed:?}");
    }
}

async fn wait_start(directory: &std::path::Path, kernel: &FakeKernel) -> kelson_agent::Agent {
    kelson_agent::Agent::start(config(directory, kernel))
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_is_kept_while_it_is_renewed_and_who_does_not_renew_it_is_left() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    let first = support::lease_end(directory.path(), 0).await;
    support::lease_end(directory.path(), first).await;
    assert_eq!(kernel.seen().attaches.len(), 1);
    kernel.renew(false);
    kernel.wait_attached(2).await;
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_hears_with_its_lease_that_the_cas_have_changed() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let config = config(directory.path(), &kernel);
    let authorities = config.ca_updates.subscribe();
    let agent = Agent::start(config).await.unwrap();
    for index in [7, 12] {
        kernel.change_authorities(index);
        let heard = || (*authorities.borrow() == Index(index)).then_some(());
        wait_for("the change of the CAs", heard).await;
    }
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_of_a_newer_kernel_does_not_end_the_session() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    kernel.wait_attached(1).await;
    kernel.send_unknown_message();
    kernel.run(1, &script("exit 0"));
    kernel.wait_over(1).await;
    assert_eq!(kernel.seen().attaches.len(), 1);
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_behind_ends_nothing() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    kernel.run(1, &script("exec sleep 1000"));
    let pid = kernel.wait_state(1, TaskState::Running).await.pid.unwrap();
    kernel.be_behind(true);
    kernel.break_session();
    // The agent leaves it each time, and it resends the members that the agent knows.
    kernel.wait_attached(4).await;
    let last = kernel.seen().attaches.last().cloned().unwrap();
    assert_eq!((last.index, last.session), (support::NEWEST, 4));
    kernel.be_behind(false);
    kernel.run(2, &script("exit 0"));
    kernel.wait_over(2).await;
    assert!(is_alive(pid));
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_configured_with_one_member_finds_the_others_when_that_one_is_lost() {
    let (first, second) = (FakeKernel::start().await, FakeKernel::start().await);
    let directory = tempfile::tempdir().unwrap();
    let agent = start(directory.path(), &first).await;
    first.wait_attached(1).await;
    // The agent learns of a new member with its lease.
    first.announce_members(&[&first, &second]);
    let beats = first.seen().heartbeats;
    let has_heard = |seen: &Seen| (seen.heartbeats > beats + 2).then_some(());
    first.wait("two answers", has_heard).await;
    first.break_session();
    second.wait_attached(1).await;
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_goes_to_a_member_with_fewer_agents_only_if_that_one_takes_it() {
    let (first, second) = (FakeKernel::start().await, FakeKernel::start().await);
    let directory = tempfile::tempdir().unwrap();
    let agent = start(directory.path(), &first).await;
    first.wait_attached(1).await;

    // That address has no listener: the session continues.
    first.ask_to_go("127.0.0.1:1");
    let beats = first.seen().heartbeats;
    let continues = |seen: &Seen| (seen.heartbeats > beats + 1).then_some(());
    first.wait("two heartbeats", continues).await;
    assert_eq!(first.seen().attaches.len(), 1);

    // This one accepts the connection, and never responds.
    let mute = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    first.ask_to_go(&mute.local_addr().unwrap().to_string());
    first.wait_attached(2).await;

    // This one attaches it, and renews no lease: it is only asked again by the first.
    second.renew(false);
    first.ask_to_go(&second.address);
    second.wait_attached(2).await;
    assert!(first.seen().attaches.len() > 2);

    second.renew(true);
    let stays = |seen: &Seen| (seen.heartbeats as usize > 3 * seen.attaches.len()).then_some(());
    second.wait("it stays there", stays).await;
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_goes_to_the_member_that_the_only_one_it_knew_names_as_it_ends() {
    let (first, second) = (FakeKernel::start().await, FakeKernel::start().await);
    let directory = tempfile::tempdir().unwrap();
    let agent = start(directory.path(), &first).await;
    first.wait_attached(1).await;
    first.send(kernel_message::Message::Goodbye(Goodbye {
        message: "this member is shutting down".to_owned(),
        end: SessionEnd::Unavailable.into(),
        members: vec![second.address.replace("http://", "")],
    }));
    second.wait_attached(1).await;
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn output_is_read_whole_by_its_tail_and_followed_to_its_end() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    kernel.run(1, &script("echo one; echo two; echo err >&2; touch up; until [ -e go ]; do sleep 0.02; done; echo three"));
    let work = directory.path().join("tasks/tsk_1/work");
    wait_for("the first lines", || work.join("up").exists().then_some(())).await;
    let ask = |request: u64, stream: &str, tail_bytes: u64, follow: bool| {
        kernel.send(kernel_message::Message::Log(LogRequest {
            request,
            task: if request == 5 { 99 } else { 1 },
            stream: stream.to_owned(),
            tail_bytes,
            follow,
            cancel: false,
            window: 100,
            from_end: false,
            filter: None,
        }));
    };
    ask(1, "stdout", 0, true);
    ask(2, "stderr", 0, true);
    let text = async |request: u64, wanted: &str| {
        let what = format!("the answer to request {request}");
        kernel
            .wait(&what, |seen| {
                (seen.logs.get(&request)?.0 == wanted.as_bytes()).then_some(())
            })
            .await;
    };
    text(1, "one\ntwo\n").await;
    text(2, "err\n").await;
    ask(3, "stdout", 4, false);
    text(3, "two\n").await;
    std::fs::write(work.join("go"), "").unwrap();
    text(1, "one\ntwo\nthree\n").await;
    ask(4, "nothing", 0, false);
    ask(5, "stdout", 0, false);
    let ended = |request: u64| {
        let kernel = kernel.clone();
        async move {
            let what = format!("the end of request {request}");
            kernel
                .wait(&what, |seen| {
                    seen.logs
                        .get(&request)
                        .filter(|log| log.1)
                        .map(|log| log.2.clone())
                })
                .await
        }
    };
    assert_eq!(ended(1).await, "");
    assert!(ended(4).await.contains("stdout or stderr"));
    assert!(ended(5).await.contains("tsk_99"));
    agent.stop(ShutdownMode::StopTasks).await;
}

fn read_all(request: u64, task: u64, window: u32) -> kernel_message::Message {
    kernel_message::Message::Log(LogRequest {
        request,
        task,
        stream: "stdout".to_owned(),
        tail_bytes: 0,
        follow: false,
        cancel: false,
        window,
        from_end: false,
        filter: None,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_output_of_an_ended_task_stays_readable_after_its_directory_is_gone() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    kernel.run(1, &script("echo last words; exit 3"));
    kernel.wait_over(1).await;
    kernel.forget(1);
    let task = directory.path().join("tasks/tsk_1");
    wait_for("the directory to go", || (!task.exists()).then_some(())).await;
    kernel.send(read_all(1, 1, 100));
    kernel.send(read_all(2, 77, 100));
    let ended = |seen: &support::Seen, request| {
        let log = seen.logs.get(&request).filter(|log| log.1)?;
        Some((log.0.clone(), log.2.clone()))
    };
    let (read, _) = kernel.wait("the output", |seen| ended(seen, 1)).await;
    assert_eq!(read, b"last words\n");
    let (read, message) = kernel.wait("an answer", |seen| ended(seen, 2)).await;
    assert!(
        read.is_empty() && message.contains("no longer retained"),
        "{message}"
    );
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_more_of_an_output_is_sent_than_the_client_takes() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    let size = 1 << 20;
    kernel.run(1, &script(&format!("head -c {size} /dev/zero; exit 0")));
    kernel.wait_over(1).await;
    kernel.send(read_all(1, 1, 2));
    let at_least = |bytes: usize| {
        move |seen: &support::Seen| {
            let log = seen.logs.get(&1)?;
            (log.0.len() >= bytes).then_some((log.0.len(), log.1))
        }
    };
    kernel.wait("the first chunks", at_least(1)).await;
    // A task of its own comes after whatever the reader would send.
    kernel.run(2, &script("exit 0"));
    kernel.wait_over(2).await;
    let (sent, is_over) = kernel.wait("the window", at_least(1)).await;
    assert!(sent <= 2 * (64 << 10) && !is_over, "{sent}");
    kernel.send(kernel_message::Message::Window(LogWindow {
        request: 1,
        chunks: 1000,
    }));
    kernel.wait("the rest", at_least(size)).await;
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_rotation_overtakes_sees_the_gap() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let mut config = config(directory.path(), &kernel);
    config.logs.bytes = 4;
    let agent = Agent::start(config).await.unwrap();
    kernel.wait_attached(1).await;
    let text = "printf aaaabbbbc; until [ -e go ]; do sleep 0.05; done; printf cccddddeeeeffffg";
    kernel.run(1, &script(text));
    let task = directory.path().join("tasks/tsk_1");
    let is_full = || {
        ["logs/stdout.log.2", "logs/stdout.log.1", "logs/stdout.log"]
            .iter()
            .all(|it| task.join(it).exists())
    };
    wait_for("three files", || is_full().then_some(())).await;
    assert!(!task.join("logs/stdout.lost").exists());
    kernel.send(read_all(1, 1, 1));
    let has_data = |seen: &Seen| seen.logs.get(&1)?.0.first().copied();
    kernel.wait("the first chunk", has_data).await;
    std::fs::write(task.join("work/go"), "").unwrap();
    kernel.wait_over(1).await;
    kernel.send(kernel_message::Message::Window(LogWindow {
        request: 1,
        chunks: 100,
    }));
    let whole = |seen: &Seen| seen.logs.get(&1).filter(|log| log.1).cloned();
    let read = String::from_utf8(kernel.wait("the rest", whole).await.0).unwrap();
    assert!(
        read.ends_with("rotated during the read]\neeeeffffg"),
        "{read}"
    );
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_span_rotated_files_and_a_log_without_an_index_has_no_timestamps() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let mut config = config(directory.path(), &kernel);
    config.logs.bytes = 5;
    let agent = Agent::start(config).await.unwrap();
    kernel.wait_attached(1).await;
    kernel.run(
        1,
        &script("seq 9; printf 'one\\ntw'; sleep 0.05; printf 'o\\n\\nend'"),
    );
    kernel.wait_over(1).await;
    let read = async |request, timestamps| {
        kernel.send(kernel_message::Message::Log(LogRequest {
            request,
            task: 1,
            stream: "stdout".to_owned(),
            window: 100,
            filter: Some(kelson_proto::v1::LogFilter {
                lines: Some(3),
                since_ms: None,
                timestamps,
            }),
            ..LogRequest::default()
        }));
        let whole = |seen: &Seen| seen.logs.get(&request).filter(|log| log.1).cloned();
        let (output, _, error) = kernel.wait("the log", whole).await;
        String::from_utf8(output).unwrap() + &error
    };
    let stamped = read(1, true).await;
    let lines: Vec<_> = stamped
        .lines()
        .map(|line| line.split_once("Z ").unwrap().1)
        .collect();
    assert_eq!(lines, ["two", "", "end"]);

    let files = std::fs::read_dir(directory.path().join("tasks/tsk_1/logs")).unwrap();
    let mut indexes: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    indexes.retain(|path| path.extension().is_some_and(|it| it == "times"));
    assert_eq!(indexes.len(), 3, "an index is deleted with its log file");
    for index in indexes {
        std::fs::remove_file(index).unwrap();
    }
    assert!(read(2, true).await.contains("has no timestamps"));
    assert_eq!(read(3, false).await, "two\n\nend");
    agent.stop(ShutdownMode::StopTasks).await;
}
