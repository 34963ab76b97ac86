//! Many sessions on one stream.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

use std::collections::BTreeSet;
use std::time::Duration;

use kelson_kernel::Kernel;
use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::agents_client::AgentsClient;
use kelson_proto::v1::kernel_message::Message as Down;
use kelson_proto::{MAX_MULTIPLEXED_SESSIONS, v1};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

use crate::sessions::{launch, serve, tasks, template};
use crate::support::trio::DEADLINE;
use crate::support::{self, session};

/// A rack's end of its stream.
pub(crate) struct Rack {
    up: mpsc::UnboundedSender<v1::RackUp>,
    down: Streaming<v1::RackDown>,
}

impl Rack {
    async fn at(kernel: &Kernel) -> Self {
        tokio::spawn(kelson_kernel::run_heartbeats(kernel.clone()));
        let endpoint = Endpoint::from_shared(serve(kernel).await).unwrap();
        Self::over(endpoint.connect_lazy()).await
    }

    pub(crate) async fn over(connection: Channel) -> Self {
        let (up, outgoing) = mpsc::unbounded_channel();
        let mut client = AgentsClient::new(connection);
        let down = client.rack(UnboundedReceiverStream::new(outgoing)).await;
        let down = down.unwrap().into_inner();
        Self { up, down }
    }

    fn send_message(&self, tag: u64, up: Option<Up>) {
        let message = up.map(|up| v1::AgentMessage { message: Some(up) });
        // Its end is read.
        drop(self.up.send(v1::RackUp { tag, message }));
    }

    pub(crate) fn attach(&self, tag: u64, agent: u64) {
        let attach = v1::Attach {
            token: format!("directory-{tag}"),
            ..session::attach(agent)
        };
        self.send_message(tag, Some(Up::Attach(attach)));
    }

    pub(crate) async fn next(&mut self) -> Result<(u64, Down), Status> {
        let next = timeout(DEADLINE, self.down.message()).await.unwrap()?;
        let v1::RackDown { tag, message } = next.unwrap();
        Ok((tag, message.unwrap().message.unwrap()))
    }

    /// Why it ends.
    pub(crate) async fn end(mut self) -> Code {
        loop {
            if let Err(status) = self.next().await {
                return status.code();
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_agent_of_a_rack_gets_its_own_messages_and_ends_separately() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start_with_lease(folder.path(), DEADLINE).await;
    let mut rack = Rack::at(&kernel).await;
    for tag in [10, 20] {
        rack.attach(tag, 0);
        assert!(matches!(rack.next().await, Ok((it, Down::Attached(_))) if it == tag));
        while !matches!(rack.next().await.unwrap(), (_, Down::ListEnd(_))) {}
    }
    rack.attach(30, 4711);
    assert!(matches!(rack.next().await, Ok((30, Down::Goodbye(_)))));
    launch(&kernel, template(json!({})), AgentId(2), 3).await;
    match rack.next().await.unwrap() {
        (20, Down::Assignments(page)) => assert_eq!(tasks(&[page]), BTreeSet::from([1, 2, 3])),
        other => panic!("{other:?}"),
    }
    rack.send_message(10, None);
    assert!(matches!(rack.next().await, Ok((10, Down::Goodbye(_)))));
    for tag in [10, 30, 20] {
        rack.send_message(tag, Some(Up::Heartbeat(v1::Heartbeat { number: 1 })));
    }
    assert!(matches!(rack.next().await, Ok((20, Down::Renewed(_)))));
    rack.attach(10, 1);
    assert_eq!(rack.end().await, Code::InvalidArgument, "a tag serves once");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_of_twice_as_many_sessions_as_it_may_carry_is_ended() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start_with_lease(folder.path(), DEADLINE).await;
    let rack = Rack::at(&kernel).await;
    (1..)
        .take(2 * MAX_MULTIPLEXED_SESSIONS)
        .for_each(|tag| rack.attach(tag, 4711));
    assert_eq!(rack.end().await, Code::ResourceExhausted);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_rack_is_disconnected() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start_with_lease(folder.path(), Duration::from_millis(300)).await;
    assert_eq!(Rack::at(&kernel).await.end().await, Code::DeadlineExceeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_ends_sends_a_rack_away_and_ends_its_stream() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start_with_lease(folder.path(), DEADLINE * 2).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let (end, ends) = tokio::sync::oneshot::channel::<()>();
    let ends = async { ends.await.unwrap() };
    tokio::spawn(kelson_kernel::api::run_api(kernel, listener, ends));
    let mut rack = Rack::over(Endpoint::from_shared(address).unwrap().connect_lazy()).await;
    rack.attach(1, 0);
    while !matches!(rack.next().await.unwrap(), (_, Down::ListEnd(_))) {}
    end.send(()).unwrap();
    let last = rack.next().await.unwrap().1;
    assert!(matches!(last, Down::Goodbye(it) if it.end() == v1::SessionEnd::Unavailable));
    let next = timeout(DEADLINE, rack.down.message()).await;
    assert!(matches!(next, Ok(Ok(None))), "{next:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_that_leave_and_close_immediately_are_no_longer_offered() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start_with_lease(folder.path(), DEADLINE * 2).await;
    let mut rack = Rack::at(&kernel).await;
    for tag in 1..=20 {
        rack.attach(tag, 0);
        while !matches!(rack.next().await.unwrap(), (_, Down::Attached(_))) {}
        rack.send_message(tag, Some(Up::Leaving(v1::Leaving {})));
        rack.send_message(tag, None);
    }
    let mut view = kernel.watch();
    let gone = view.wait_for(|state| {
        state
            .agents
            .values()
            .all(|it| it.state != AgentState::Ready)
    });
    drop(timeout(DEADLINE, gone).await.unwrap().unwrap());
}
