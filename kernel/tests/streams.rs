//! Request streams: flow control, and agents that do not serve them.

#![expect(clippy::unwrap_used, reason = "tests")]

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use kelson_model::code::Code;
use kelson_proto::v1::stream_frame::Frame;
use kelson_proto::v1::{StreamFault, StreamFrame, StreamRequest};
use kelson_proto::{Frames, STREAM_WINDOW, Stream, StreamError, Streams};
use kelson_state::command::{Command, SetClusterVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::sessions::with_task;
use crate::support::get;

/// Delivers all queued frames, and returns the last stream that they open.
fn deliver(frames: &mut Frames, to: &Streams) -> Option<Stream> {
    let queued = std::iter::from_fn(|| frames.next().now_or_never().flatten());
    queued
        .filter_map(|frame| to.receive(frame))
        .last()
        .map(|(_, stream)| stream)
}

fn try_send(stream: &Stream) -> bool {
    stream.send(Bytes::from("x")).now_or_never() == Some(Ok(()))
}

#[test]
fn a_stream_stops_at_its_window_without_blocking_another_and_closes_after_its_data() {
    let ((kernel, mut down), (agent, mut up)) = (Streams::new(), Streams::new());
    let [(slow, flood), (other, answer)] = [(); 2].map(|()| {
        (
            kernel.open(StreamRequest::default()),
            deliver(&mut down, &agent).unwrap(),
        )
    });
    for _ in 0..STREAM_WINDOW {
        assert!(try_send(&flood));
        deliver(&mut up, &kernel);
    }
    assert!(!try_send(&flood));
    assert!(try_send(&answer));
    answer.close(Err(StreamError::failed("why")));
    deliver(&mut up, &kernel);
    assert_eq!(other.recv().now_or_never(), Some(Ok(Some("x".into()))));
    assert_eq!(
        other.recv().now_or_never(),
        Some(Err(StreamError::failed("why")))
    );

    while slow.recv().now_or_never().is_some() {}
    deliver(&mut down, &agent);
    assert!(try_send(&flood));
    drop(kernel);
    assert_eq!(
        slow.recv().now_or_never().unwrap().unwrap_err().fault,
        StreamFault::Unavailable
    );
    assert_eq!(
        down.next().now_or_never(),
        Some(None),
        "a stream does not keep its session open"
    );
}

#[test]
fn a_peer_that_ignores_the_window_loses_its_stream() {
    let (kernel, _frames) = Streams::new();
    let stream = kernel.open(StreamRequest::default());
    for _ in 0..=STREAM_WINDOW {
        assert_eq!(stream.closed().now_or_never(), None);
        kernel.receive(StreamFrame {
            stream: 1,
            frame: Some(Frame::Data("x".into())),
        });
    }
    assert!(stream.closed().now_or_never().unwrap().is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_without_streams_is_reported_as_too_old() {
    let folder = tempfile::tempdir().unwrap();
    let (kernel, address, _agent) = with_task(folder.path()).await;
    let version = Command::SetClusterVersion(SetClusterVersion { version: 3 });
    kernel.propose(version).await.unwrap();
    let address = address.trim_start_matches("http://");
    let logs = get(address, "/v1/logs?task=tsk_1&lines=5").await.json();
    assert_eq!(
        logs.pointer("/error/code").unwrap(),
        Code::AgentUnsupported.id()
    );
    let mut socket = TcpStream::connect(address).await.unwrap();
    let request = "GET /v1/port-forward?task=tsk_1&port=http HTTP/1.1\r\nHost: localhost\r\n\
                   Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                   Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\"}") {
        response.push(socket.read_u8().await.unwrap());
    }
    let response = String::from_utf8_lossy(&response);
    assert!(response.contains(Code::AgentUnsupported.id()), "{response}");
}
