//! The watch: everything at first, then each change once, and a token to resume from.

#![expect(clippy::unwrap_used, reason = "tests")]

use crate::support;

use kelson_kernel::Kernel;
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::kernel_client::KernelClient;
use kelson_proto::v1::{Exit, StatusUpdates, TaskState, TaskStatus, WatchBatch, WatchRequest};
use tonic::Streaming;

use crate::sessions::with_task;

async fn serve(kernel: &Kernel) -> String {
    format!("http://{}", support::serve(kernel).await)
}

async fn watch(address: &str, resume: u64) -> Streaming<WatchBatch> {
    let mut client = KernelClient::connect(address.to_owned()).await.unwrap();
    let request = WatchRequest {
        kinds: vec!["event".to_owned()],
        resume,
        ..WatchRequest::default()
    };
    client.watch(request).await.unwrap().into_inner()
}

async fn next(stream: &mut Streaming<WatchBatch>) -> WatchBatch {
    stream.message().await.unwrap().unwrap()
}

#[tokio::test]
async fn a_watch_resumes_from_its_token_without_losing_or_repeating_a_row() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    support::write(&kernel, 1..4).await;
    let address = serve(&kernel).await;

    let mut first = watch(&address, 0).await;
    let all = next(&mut first).await;
    assert!(all.restart && all.current, "{all:?}");
    assert_eq!(all.rows.len(), 3);
    drop(first);

    support::write(&kernel, 4..6).await;
    let mut again = watch(&address, all.index).await;
    let tail = next(&mut again).await;
    assert!(!tail.restart, "what is known stays known");
    assert_eq!(tail.rows.len(), 2);
    let known: Vec<&String> = all.rows.iter().map(|row| &row.key).collect();
    assert!(tail.rows.iter().all(|row| !known.contains(&&row.key)));

    support::write(&kernel, 6..7).await;
    let news = next(&mut again).await;
    assert_eq!((news.restart, news.rows.len()), (false, 1));
}

#[tokio::test]
async fn a_token_of_another_life_begins_again() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    support::write(&kernel, 1..3).await;
    let address = serve(&kernel).await;
    let batch = next(&mut watch(&address, 1_000_000).await).await;
    assert!(batch.restart);
    assert_eq!(batch.rows.len(), 2);
}

#[tokio::test]
async fn a_token_of_another_cluster_begins_again_although_this_one_has_such_an_index() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    support::write(&kernel, 1..3).await;
    let mut client = KernelClient::connect(serve(&kernel).await).await.unwrap();
    let own = kernel.state().cluster.clone();
    for (cluster, reported) in [(own.clone(), (false, 0)), ("other".to_owned(), (true, 2))] {
        let request = WatchRequest {
            kinds: vec!["event".to_owned()],
            resume: kernel.state().index.0,
            cluster,
            ..WatchRequest::default()
        };
        let batch = next(&mut client.watch(request).await.unwrap().into_inner()).await;
        assert_eq!((batch.restart, batch.rows.len()), reported);
        assert_eq!(batch.cluster, own);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_brief_watch_reports_a_task_once_it_is_stopped() {
    let folder = tempfile::tempdir().unwrap();
    let (_kernel, address, agent) = with_task(folder.path()).await;
    let mut client = KernelClient::connect(address).await.unwrap();
    let request = WatchRequest {
        kinds: vec!["object".to_owned(), "task".to_owned()],
        brief: true,
        ..WatchRequest::default()
    };
    let kinds = |batch: WatchBatch| -> Vec<String> {
        let rows = batch.rows.into_iter();
        rows.map(|row| row.kind).collect()
    };
    let mut rows = client.watch(request.clone()).await.unwrap().into_inner();
    let all = next(&mut rows).await;
    assert!(all.restart && all.current, "{all:?}");
    let begun = all.index;
    assert_eq!(kinds(all), ["object"]);

    let killed = Exit {
        signal: Some(9),
        ..Exit::default()
    };
    let steps = [
        (TaskState::Running, None),
        (TaskState::Failed, Some(killed)),
    ];
    let mut reported: Vec<Vec<String>> = Vec::new();
    for (sequence, (state, exit)) in (1..).zip(steps) {
        let status = TaskStatus {
            task: 1,
            sequence,
            state: state.into(),
            exit,
            ..TaskStatus::default()
        };
        let statuses = vec![status];
        agent
            .send_message(Up::Statuses(StatusUpdates { statuses }))
            .await;
        let batch = next(&mut rows).await;
        assert!(batch.index > begun && !batch.restart, "{batch:?}");
        reported.push(batch.rows.into_iter().map(|row| row.key).collect());
    }
    // Its object counts it among those that run, and then no more: that is no row.
    assert_eq!(reported, [Vec::new(), vec!["tsk_1".to_owned()]]);
    // A watch that starts now gets it immediately.
    let mut restarted = client.watch(request).await.unwrap().into_inner();
    assert_eq!(kinds(next(&mut restarted).await), ["object", "task"]);
}
