//! The kernel's request streams.
#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_agent::{Agent, ShutdownMode};
use kelson_proto::v1::stream_frame::Frame;
use kelson_proto::v1::stream_request::Request;
use kelson_proto::v1::{self, StreamFault, kernel_message};
use prost::Message;

use crate::support::{FakeKernel, config, script, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn usage_is_measured_without_cgroups_and_unknown_or_excess_requests_are_refused() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let mut config = config(directory.path(), &kernel);
    config.use_cgroups = false;
    let agent = Agent::start(config).await.unwrap();
    kernel.wait_attached(1).await;
    kernel.run(1, &script("sleep 600 & sleep 600 & : >ready; wait"));
    let ready = directory.path().join("tasks/tsk_1/work/ready");
    wait_for("the children", || ready.exists().then_some(())).await;
    let open = |stream, request| {
        let frame = Some(Frame::Open(v1::StreamRequest { request }));
        kernel.send(kernel_message::Message::Stream(v1::StreamFrame {
            stream,
            frame,
        }));
    };

    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for stream in 1..=65 {
        let port = listener.local_addr().unwrap().port().to_string();
        open(
            stream,
            Some(Request::Forward(v1::ForwardRequest { task: 1, port })),
        );
    }
    open(66, None);
    open(
        67,
        Some(Request::Usage(v1::UsageRequest {
            tasks: vec![1, 2],
            interval_ms: 0,
        })),
    );
    let report = kernel.wait("the report", |seen| {
        seen.frames.iter().find_map(|frame| match frame {
            Frame::Data(data) if !data.is_empty() => v1::UsageReport::decode(data.clone()).ok(),
            _ => None,
        })
    });
    let tasks = report.await.tasks;
    assert!(
        matches!(
            tasks[..],
            [v1::TaskUsage {
                task: 1,
                processes: 3,
                memory_bytes: 1..,
                ..
            }]
        ),
        "{tasks:?}"
    );
    let faults = kernel
        .seen()
        .frames
        .into_iter()
        .filter_map(|frame| match frame {
            Frame::Close(close) if !close.message.is_empty() => Some(close.fault()),
            _ => None,
        });
    assert_eq!(
        faults.collect::<Vec<_>>(),
        [StreamFault::Unavailable, StreamFault::Unsupported]
    );
    agent.stop(ShutdownMode::StopTasks).await;
}
