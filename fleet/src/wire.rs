//! How the messages of a session travel: on a stream of its own, as those of a real agent do, or
//! on one that a rack shares.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::agents_client::AgentsClient;
use kelson_proto::{MAX_MESSAGE, v1};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

/// Messages that wait for an agent of a rack; of more nothing is read.
const INCOMING: usize = 32;

/// The way to a member.
#[derive(Debug, Clone)]
pub(crate) enum Way {
    /// Each session is a call.
    Own(Channel),
    /// All are one.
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

/// One session's end; the session is closed when this is dropped.
///
/// *Caveats:* saying never waits. What piles up is bounded by the lease: a member that reads
/// nothing answers no heartbeat, and is left.
pub(crate) enum Wire {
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
        self.tags.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn send(&self, tag: u64, up: Option<Up>) {
        let message = up.map(message);
        // Whoever reads finds out that it is over.
        let _ = self.up.send(v1::RackUp { tag, message });
    }
}

impl Way {
    /// The way over a connection, and what has to run for it; it is of no use once that has ended.
    pub(crate) fn over(
        channel: Channel,
        is_shared: bool,
    ) -> (Self, impl Future<Output = Result<(), Status>>) {
        let (up, outgoing) = mpsc::unbounded_channel();
        let tags = Mutex::default();
        let shared = Arc::new(Shared { up, tags });
        let way = match is_shared {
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
        (way, carry)
    }

    /// Begins a session.
    pub(crate) async fn attach(self, attach: v1::Attach) -> Result<Wire, Status> {
        match self {
            Self::Own(channel) => {
                let (up, outgoing) = mpsc::unbounded_channel();
                let _ = up.send(message(Up::Attach(attach)));
                let outgoing = UnboundedReceiverStream::new(outgoing);
                let down = Box::pin(client(channel).session(outgoing)).await?;
                Ok(Wire::Own(up, Box::new(down.into_inner())))
            }
            Self::Shared(shared) => {
                let (agent, down) = mpsc::channel(INCOMING);
                // Sent under the lock: tags have to grow.
                let mut tags = shared.tags();
                tags.newest += 1;
                let tag = tags.newest;
                tags.open.insert(tag, agent);
                shared.send(tag, Some(Up::Attach(attach)));
                drop(tags);
                Ok(Wire::Shared(shared, tag, down))
            }
        }
    }
}

impl Wire {
    /// Says something; whoever listens finds out where the session is over.
    pub(crate) fn say(&self, up: Up) {
        match self {
            Self::Own(own, _) => drop(own.send(message(up))),
            Self::Shared(shared, tag, _) => shared.send(*tag, Some(up)),
        }
    }

    /// What the kernel says next; `None` at the end.
    pub(crate) async fn listen(&mut self) -> Option<v1::KernelMessage> {
        match self {
            Self::Own(_, down) => down.message().await.ok()?,
            Self::Shared(_, _, down) => down.recv().await,
        }
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        if let Self::Shared(shared, tag, _) = self {
            shared.tags().open.remove(tag);
            shared.send(*tag, None);
        }
    }
}

/// A network that takes time: what the kernel says is heard so much later, in its order.
pub(crate) struct Delay {
    latency: Duration,
    /// What is under way, and when it is there; `None`: the end.
    coming: VecDeque<(Instant, Option<v1::KernelMessage>)>,
}

impl Delay {
    pub(crate) fn new(latency: Duration) -> Self {
        Self {
            latency,
            coming: VecDeque::new(),
        }
    }

    /// As [`Wire::listen`]. Nothing is lost where it is given up.
    pub(crate) async fn listen(&mut self, wire: &mut Wire) -> Option<v1::KernelMessage> {
        if self.latency.is_zero() {
            return wire.listen().await;
        }
        loop {
            let due = self.coming.front().map(|(at, _)| *at);
            let is_open = self.coming.back().is_none_or(|(_, said)| said.is_some());
            tokio::select! {
                biased;
                () = until(due) => return self.coming.pop_front()?.1,
                said = wire.listen(), if is_open => {
                    self.coming.push_back((Instant::now() + self.latency, said));
                }
            }
        }
    }
}

/// Waits until then; without a moment, for ever.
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
    async fn what_is_said_at_once_is_heard_one_latency_later_in_its_order_and_then_the_end() {
        let (up, _outgoing) = mpsc::unbounded_channel();
        let tags = Mutex::default();
        let (kernel, down) = mpsc::channel(INCOMING);
        let mut wire = Wire::Shared(Arc::new(Shared { up, tags }), 1, down);
        let said = [1, 2].map(|number| v1::KernelMessage {
            message: Some(Down::Renewed(v1::Renewed {
                number,
                ..v1::Renewed::default()
            })),
        });
        for one in &said {
            kernel.try_send(one.clone()).unwrap();
        }
        drop(kernel);
        let (mut delay, begun) = (Delay::new(Duration::from_secs(3)), Instant::now());
        for one in said.map(Some).into_iter().chain([None]) {
            assert_eq!(delay.listen(&mut wire).await, one);
            assert_eq!(begun.elapsed().as_secs(), 3);
        }
    }
}
