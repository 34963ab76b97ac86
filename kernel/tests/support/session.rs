//! An agent's end of a session, for agents that only speak.

use std::time::Duration;

use futures_util::FutureExt as _;
use kelson_proto::v1;
use kelson_proto::v1::agents_client::AgentsClient;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use super::trio::DEADLINE;

/// What an agent attaches with.
pub(crate) fn attach(agent: u64) -> v1::Attach {
    v1::Attach {
        agent,
        incarnation: 1,
        token: "directory".to_owned(),
        reads_kin: true,
        description: Some(v1::AgentDescription {
            name: "machine".to_owned(),
            address: "10.0.0.9".to_owned(),
            milli_cpus: 1000,
            memory_bytes: 1 << 30,
            first_port: 20_000,
            last_port: 20_010,
            ..v1::AgentDescription::default()
        }),
        ..v1::Attach::default()
    }
}

/// An agent's end of a session.
pub(crate) struct Session {
    pub(crate) up: mpsc::Sender<v1::AgentMessage>,
    down: tonic::Streaming<v1::KernelMessage>,
}

impl Session {
    pub(crate) async fn attach(address: &str, agent: u64) -> (Self, v1::Attached) {
        Self::attach_as(address, attach(agent)).await
    }

    pub(crate) async fn attach_as(address: &str, attach: v1::Attach) -> (Self, v1::Attached) {
        let address = format!("http://{address}");
        let connection = tonic::transport::Endpoint::from_shared(address).unwrap();
        Self::attach_over(connection.connect().await.unwrap(), attach).await
    }

    pub(crate) async fn attach_over(
        connection: tonic::transport::Channel,
        attach: v1::Attach,
    ) -> (Self, v1::Attached) {
        let (up, outgoing) = mpsc::channel(32);
        up.send(v1::AgentMessage {
            message: Some(v1::agent_message::Message::Attach(attach)),
        })
        .await
        .unwrap();
        let mut client = AgentsClient::new(connection);
        let mut down = client
            .session(ReceiverStream::new(outgoing))
            .await
            .unwrap()
            .into_inner();
        let first = down.next().await.unwrap().unwrap().message;
        let Some(v1::kernel_message::Message::Attached(attached)) = first else {
            panic!("{first:?}")
        };
        (Self { up, down }, attached)
    }

    /// Speaks for as long as its member listens.
    pub(crate) async fn beat(mut self) {
        let mut ticks = tokio::time::interval(Duration::from_millis(200));
        loop {
            tokio::select! {
                _ = ticks.tick() => if !self.send_heartbeat(1).await { return },
                down = self.down.next() => if !matches!(down, Some(Ok(_))) { return },
            }
        }
    }

    /// Answers each request stream with the next CPU usage of task 1.
    pub(crate) async fn serve_cpu_usage(mut self, mut usages: impl Iterator<Item = u64>) {
        let (streams, mut frames) = kelson_proto::Streams::new();
        while let Some(Ok(down)) = self.down.next().await {
            if let Some(v1::kernel_message::Message::Stream(frame)) = down.message
                && let Some((_, stream)) = streams.receive(frame)
            {
                let tasks = vec![v1::TaskUsage {
                    task: 1,
                    milli_cpus: usages.next().unwrap(),
                    ..v1::TaskUsage::default()
                }];
                let report = v1::UsageReport { tasks }.encode_to_vec();
                stream.accept().await.unwrap();
                stream.send(report.into()).await.unwrap();
                stream.close(Ok(()));
            }
            while let Some(Some(frame)) = frames.next().now_or_never() {
                let message = Some(v1::agent_message::Message::Stream(frame));
                self.up.send(v1::AgentMessage { message }).await.unwrap();
            }
        }
    }

    pub(crate) async fn send_heartbeat(&self, number: u64) -> bool {
        let beat = v1::agent_message::Message::Heartbeat(v1::Heartbeat { number });
        let beat = v1::AgentMessage {
            message: Some(beat),
        };
        self.up.send(beat).await.is_ok()
    }

    /// Waits for the final message, before which no lease is renewed.
    pub(crate) async fn goodbye(mut self) -> v1::Goodbye {
        loop {
            let down = tokio::time::timeout(DEADLINE, self.down.next()).await;
            match down.unwrap().unwrap().unwrap().message.unwrap() {
                v1::kernel_message::Message::Renewed(renewed) => panic!("{renewed:?}"),
                v1::kernel_message::Message::Goodbye(goodbye) => return goodbye,
                _ => {}
            }
        }
    }

    /// Waits for a message about the lease: the answered heartbeat, or why the session ends.
    pub(crate) async fn lease(&mut self) -> Result<u64, v1::SessionEnd> {
        loop {
            let down = tokio::time::timeout(DEADLINE, self.down.next()).await;
            match down.unwrap().unwrap().unwrap().message.unwrap() {
                v1::kernel_message::Message::Renewed(renewed) => return Ok(renewed.number),
                v1::kernel_message::Message::Goodbye(goodbye) => return Err(goodbye.end()),
                _ => {}
            }
        }
    }
}
