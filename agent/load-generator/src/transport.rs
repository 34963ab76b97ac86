//! Carries a session's messages on its own stream, like a real agent, or multiplexed on its rack's.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::agents_client::AgentsClient;
use kelson_proto::{MAX_MESSAGE, v1};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

/// The number of messages buffered per agent of a rack, beyond which reading pauses.
const INCOMING_CAPACITY: usize = 32;

/// How sessions reach a member.
#[derive(Debug, Clone)]
pub(crate) enum SessionTransport {
    /// Each session is a separate gRPC call.
    Own(Channel),
    /// All sessions share one call.
    Shared(Arc<Shared>),
}

/// The stream of a rack.
#[derive(Debug)]
pub(crate) struct Shared {
    up: mpsc::UnboundedSender<v1::RackUp>,
    tags: Mutex<Tags>,
}

#[derive(Debug, Default)]
struct Tags {
    newest: u64,
    open: HashMap<u64, mpsc::Sender<v1::KernelMessage>>,
}

/// The agent's side of a session, which closes on drop.
///
/// Sending never blocks. The lease bounds the backlog: a member that reads nothing answers no
/// heartbeat, and is abandoned.
pub(crate) enum SessionStream {
    Own(
        mpsc::UnboundedSender<v1::AgentMessage>,
        Box<Streaming<v1::KernelMessage>>,
    ),
    Shared(Arc<Shared>, u64, mpsc::Receiver<v1::KernelMessage>),
}

fn client(channel: Channel) -> AgentsClient<Channel> {
    AgentsClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

fn message(up: Up) -> v1::AgentMessage {
    v1::AgentMessage { message: Some(up) }
}

impl Shared {
    fn tags(&self) -> MutexGuard<'_, Tags> {
        self.tags.lock()
    }

    fn send(&self, tag: u64, up: Option<Up>) {
        let message = up.map(message);
        // The reader detects a closed stream.
        let _ = self.up.send(v1::RackUp { tag, message });
    }
}

impl SessionTransport {
    /// The transport for a connection, and the future that drives it. It is unusable once that
    /// completes.
    pub(crate) fn over(
        channel: Channel,
        is_shared: bool,
    ) -> (Self, impl Future<Output = Result<(), Status>>) {
        let (up, outgoing) = mpsc::unbounded_channel();
        let tags = Mutex::default();
        let shared = Arc::new(Shared { up, tags });
        let transport = match is_shared {
            true => Self::Shared(Arc::clone(&shared)),
            false => Self::Own(channel.clone()),
        };
        let carry = async move {
            if !is_shared {
                return std::future::pending().await;
            }
            let outgoing = UnboundedReceiverStream::new(outgoing);
            let mut down = client(channel).rack(outgoing).await?.into_inner();
            while let Some(v1::RackDown { tag, message }) = down.message().await? {
                let agent = shared.tags().open.get(&tag).cloned();
                if let Some((agent, message)) = agent.zip(message) {
                    // It may just have left.
                    let _ = agent.send(message).await;
                }
            }
            Ok(())
        };
        (transport, carry)
    }

    /// Begins a session.
    pub(crate) async fn attach(self, attach: v1::Attach) -> Result<SessionStream, Status> {
        match self {
            Self::Own(channel) => {
                let (up, outgoing) = mpsc::unbounded_channel();
                let _ = up.send(message(Up::Attach(attach)));
                let outgoing = UnboundedReceiverStream::new(outgoing);
                let down = Box::pin(client(channel).session(outgoing)).await?;
                Ok(SessionStream::Own(up, Box::new(down.into_inner())))
            }
            Self::Shared(shared) => {
                let (agent, down) = mpsc::channel(INCOMING_CAPACITY);
                // Sent under the lock, because tags must increase.
                let mut tags = shared.tags();
                tags.newest += 1;
                let tag = tags.newest;
                tags.open.insert(tag, agent);
                shared.send(tag, Some(Up::Attach(attach)));
                drop(tags);
                Ok(SessionStream::Shared(shared, tag, down))
            }
        }
    }
}

impl SessionStream {
    /// Sends a message. The receiving side detects a closed session.
    pub(crate) fn send(&self, up: Up) {
        match self {
            Self::Own(own, _) => drop(own.send(message(up))),
            Self::Shared(shared, tag, _) => shared.send(*tag, Some(up)),
        }
    }

    /// The kernel's next message; `None` at the end.
    pub(crate) async fn receive(&mut self) -> Option<v1::KernelMessage> {
        match self {
            Self::Own(_, down) => down.message().await.ok()?,
            Self::Shared(_, _, down) => down.recv().await,
        }
    }
}

impl Drop for SessionStream {
    fn drop(&mut self) {
        if let Self::Shared(shared, tag, _) = self {
            shared.tags().open.remove(tag);
            shared.send(*tag, None);
        }
    }
}

/// Simulated latency, which delays the kernel's messages in order.
pub(crate) struct Delay {
    latency: Duration,
    /// The delayed messages with their arrival times; `None` marks the end.
    in_flight: VecDeque<(Instant, Option<v1::KernelMessage>)>,
}

impl Delay {
    pub(crate) fn new(latency: Duration) -> Self {
        Self {
            latency,
            in_flight: VecDeque::new(),
        }
    }

    /// Like [`SessionStream::receive`]. It is cancel-safe.
    pub(crate) async fn receive(&mut self, wire: &mut SessionStream) -> Option<v1::KernelMessage> {
        if self.latency.is_zero() {
            return wire.receive().await;
        }
        loop {
            let due = self.in_flight.front().map(|(at, _)| *at);
            let is_open = self
                .in_flight
                .back()
                .is_none_or(|(_, received)| received.is_some());
            tokio::select! {
                biased;
                () = until(due) => return self.in_flight.pop_front()?.1,
                received = wire.receive(), if is_open => {
                    self.in_flight.push_back((Instant::now() + self.latency, received));
                }
            }
        }
    }
}

/// Sleeps until `moment`, or forever for `None`.
pub(crate) async fn until(moment: Option<Instant>) {
    match moment {
        Some(moment) => sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_proto::v1::kernel_message::Message as Down;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_arrives_in_order_after_one_latency_followed_by_the_end() {
        let (up, _outgoing) = mpsc::unbounded_channel();
        let tags = Mutex::default();
        let (kernel, down) = mpsc::channel(INCOMING_CAPACITY);
        let mut wire = SessionStream::Shared(Arc::new(Shared { up, tags }), 1, down);
        let received = [1, 2].map(|number| v1::KernelMessage {
            message: Some(Down::Renewed(v1::Renewed {
                number,
                ..v1::Renewed::default()
            })),
        });
        for one in &received {
            kernel.try_send(one.clone()).unwrap();
        }
        drop(kernel);
        let (mut delay, begun) = (Delay::new(Duration::from_secs(3)), Instant::now());
        for one in received.map(Some).into_iter().chain([None]) {
            assert_eq!(delay.receive(&mut wire).await, one);
            assert_eq!(begun.elapsed().as_secs(), 3);
        }
    }
}
