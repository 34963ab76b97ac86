//! Opens a request stream to an agent from any member.
//!
//! *Flow:* only the leader knows where each agent is attached, so a stream takes at most two
//! relays. *Guarantees:* each relay has its own credits and always reads its connection, so a
//! stalled client cannot fill the HTTP/2 window that also carries leases and proposals.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use kelson_model::id::{AgentId, MemberId};
use kelson_proto::v1::{StreamFrame, StreamRequest, stream_request};
use kelson_proto::{Stream, StreamError, Streams};
use tonic::{Request, Status, Streaming};

use crate::handle::kernel::Kernel;
use crate::peers::relay_client::{client, cluster_request};

const AGENT: &str = "kelson-agent";
const HOPS: &str = "kelson-hops";
const MAX_HOPS: u64 = 2;
/// How long an agent may take to accept a request.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The frames that a relay sends back.
pub(crate) type Replies = BoxStream<'static, Result<StreamFrame, Status>>;

/// The error for an agent that serves no request streams.
pub(crate) fn too_old(agent: AgentId) -> StreamError {
    StreamError::unsupported(format!(
        "{agent} does not support this request: it runs an older version of Kelson, or is simulated"
    ))
}

impl Kernel {
    /// Opens a stream and waits until the agent accepts it. The caller authorizes the request.
    ///
    /// # Errors
    /// The agent cannot be reached, is too old, or refuses.
    pub(crate) async fn open_stream(
        &self,
        agent: AgentId,
        request: stream_request::Request,
    ) -> Result<Stream, StreamError> {
        let request = StreamRequest {
            request: Some(request),
        };
        let opening = async {
            let stream = route(self, agent, request, 0).await?;
            stream.accepted().await?;
            Ok(stream)
        };
        let opened = tokio::time::timeout(ACCEPT_TIMEOUT, opening).await;
        opened.map_err(|_| {
            StreamError::unavailable(format!("{agent} did not answer within {ACCEPT_TIMEOUT:?}"))
        })?
    }

    /// The next member on the way to an agent, unless the agent is attached here or nowhere.
    pub(crate) fn attached_elsewhere(&self, agent: AgentId) -> Option<(u64, String)> {
        if self.sessions().find(agent).is_some() {
            return None;
        }
        let known = self
            .liveness()
            .as_ref()
            .and_then(|table| table.member_of(agent));
        let Some(member) = known else {
            return self.remote_leader();
        };
        let mut members = self.member().members().into_iter();
        let found = members.find(|known| known.id == member)?;
        Some((member, found.address))
    }
}

async fn route(
    kernel: &Kernel,
    agent: AgentId,
    request: StreamRequest,
    hops: u64,
) -> Result<Stream, StreamError> {
    if let Some(session) = kernel.sessions().find(agent) {
        let streams = session.streams.get().ok_or_else(|| too_old(agent))?;
        return Ok(streams.open(request));
    }
    let next = kernel.attached_elsewhere(agent);
    let Some((member, address)) = next.filter(|it| hops < MAX_HOPS && it.0 != kernel.member().id())
    else {
        return Err(StreamError::unavailable(format!(
            "{agent} is not connected"
        )));
    };
    let (streams, frames) = Streams::new();
    let stream = streams.open(request);
    let call = async {
        let channel = kernel.links().channel(member, &address);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut call = cluster_request(&kernel.member().cluster().to_string(), frames)?;
        call.metadata_mut().insert(AGENT, agent.0.into());
        call.metadata_mut().insert(HOPS, (hops + 1).into());
        client(channel).tunnel(call).await
    };
    let replies = call.await.map_err(|status| {
        let route = format!("cannot reach {agent} through {}", MemberId(member));
        StreamError::unavailable(format!("{route}: {}", status.message()))
    })?;
    // The other member ends the call when either side has closed the stream.
    tokio::spawn(async move { deliver(&mut replies.into_inner(), &streams).await });
    Ok(stream)
}

/// Delivers frames until the call ends.
async fn deliver(frames: &mut Streaming<StreamFrame>, streams: &Streams) {
    loop {
        match frames.message().await {
            Ok(Some(frame)) => drop(streams.receive(frame)),
            Ok(None) => return,
            Err(status) => return tracing::debug!(%status, "a relayed stream was interrupted"),
        }
    }
}

/// Relays the one stream that another member opens.
pub(crate) fn serve(
    kernel: Kernel,
    call: Request<Streaming<StreamFrame>>,
) -> Result<Replies, Status> {
    let number = |name: &str| {
        call.metadata()
            .get(name)?
            .to_str()
            .ok()?
            .parse::<u64>()
            .ok()
    };
    let Some((agent, hops)) = number(AGENT).zip(number(HOPS)) else {
        return Err(Status::invalid_argument(format!(
            "{AGENT} and {HOPS} must be numbers"
        )));
    };
    let mut frames = call.into_inner();
    let (streams, replies) = Streams::new();
    tokio::spawn(async move {
        let first = frames.message().await.ok().flatten();
        let Some((request, caller)) = first.and_then(|frame| streams.receive(frame)) else {
            return tracing::debug!("a relayed stream ended before its request");
        };
        let splice = async {
            let callee = route(&kernel, AgentId(agent), request, hops).await?;
            tokio::select! {
                outcome = copy(&caller, &callee) => outcome,
                outcome = copy(&callee, &caller) => outcome,
            }
        };
        tokio::select! {
            outcome = splice => caller.close(outcome),
            _ = caller.closed() => {}
            () = deliver(&mut frames, &streams) => {}
        }
        // Ends the response. An unread request would reset the call and lose the last frames.
        drop((caller, streams));
        while let Ok(Some(_)) = frames.message().await {}
    });
    Ok(replies.map(Ok).boxed())
}

async fn copy(from: &Stream, to: &Stream) -> Result<(), StreamError> {
    while let Some(message) = from.recv().await? {
        // If `to` is closed, the opposite direction still has to deliver its last messages.
        let _ = to.send(message).await;
    }
    Ok(())
}
