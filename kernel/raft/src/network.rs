//! Implements openraft's network traits, which send RPCs to other members.
//!
//! *Flow*: openraft opens separate connections to a member for entries, heartbeats and snapshots,
//! which share a [`Link`]. Appends are pipelined on one stream and answered in order. *Guarantees*:
//! sending pauses at [`WINDOW`] unacknowledged bytes. A stalled stream fails, and openraft opens
//! another. A reply is never attributed to a later request. *Assumes*: the log returns batches well
//! below the message size limit.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use kelson_model::time::WallTime;
use kelson_proto::v1;
use kelson_proto::v1::hand_over_reply::Outcome as HandOverOutcome;
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential,
};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError,
    TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::dialer::Lane;
use super::message::{
    AppendResult, InvalidMessage, decode_append_result, decode_matched, decode_vote,
    decode_vote_reply, encode_append, encode_last, encode_vote, encode_vote_request,
};
use super::peers::{Client, Link, Peers, RpcFailure};
use super::snapshot::{Snapshot, SnapshotFile};
use super::snapshot_sender::{RateLimit, send_snapshot};
use super::types::{Peer, TypeConfig, Vote};
use kelson_kernel_runtime::faults::{Bug, has_bug};
use kelson_kernel_runtime::wall_clock::ClockSample;

/// Maximum unacknowledged bytes of entries per member.
const WINDOW: usize = 8 << 20;
/// How long a stream may take to begin.
const SETUP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the oldest request of a stream may go without a reply: a disk may be slow.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The initial and maximum backoff for an unreachable member.
const BACKOFF: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(500)];

type Replies<'s> = BoxStream<'s, Result<AppendResult, RPCError<TypeConfig>>>;

/// Makes connections to other members.
#[derive(Clone)]
pub(crate) struct Network {
    peers: Peers,
    rate_limit: RateLimit,
}

impl Network {
    /// Uses the links of `peers` and sends snapshots at `rate_limit`.
    pub(crate) fn new(peers: Peers, rate_limit: RateLimit) -> Self {
        Self { peers, rate_limit }
    }

    fn connect(&self, target: u64, peer: &Peer, is_for_heartbeats: bool) -> Connection {
        Connection {
            target,
            is_for_heartbeats,
            link: self.peers.link(target, &peer.address),
            peers: self.peers.clone(),
            rate_limit: self.rate_limit,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, peer: &Peer) -> Connection {
        self.connect(target, peer, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, peer: &Peer) -> Connection {
        self.connect(target, peer, true)
    }
}

/// A connection to one other member, for one of openraft's tasks.
pub(crate) struct Connection {
    target: u64,
    /// Whether it carries only heartbeats, which are unary calls and never queue behind entries.
    is_for_heartbeats: bool,
    link: Arc<Link>,
    peers: Peers,
    rate_limit: RateLimit,
}

/// Maps a failure to openraft's error, which decides whether it backs off.
fn rpc_error(failure: &RpcFailure) -> RPCError<TypeConfig> {
    match failure {
        RpcFailure::Unreachable(_) | RpcFailure::Refused(..) => {
            Unreachable::from_string(failure).into()
        }
        RpcFailure::Timeout | RpcFailure::Broken(_) => NetworkError::from_string(failure).into(),
    }
}

fn invalid_message(error: &InvalidMessage) -> RPCError<TypeConfig> {
    NetworkError::new(error).into()
}

impl Connection {
    fn envelope(&self) -> v1::Envelope {
        self.peers.envelope(self.target)
    }

    /// Makes one call on the urgent lane.
    async fn call<T, Call>(
        &self,
        client: Result<Client, RpcFailure>,
        call: impl FnOnce(Client) -> Call,
    ) -> Result<T, RPCError<TypeConfig>>
    where
        Call: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let client = client.map_err(|failure| rpc_error(&failure))?;
        let attempt = self.link.attempt(Lane::Urgent);
        attempt
            .finish(call(client).await)
            .map(tonic::Response::into_inner)
            .map_err(|failure| rpc_error(&failure))
    }

    async fn stream<Requests>(
        &self,
        requests: Requests,
    ) -> Result<Replies<'static>, RPCError<TypeConfig>>
    where
        Requests: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let mut client = self
            .link
            .client_after_backoff(Lane::Bulk)
            .await
            .map_err(|failure| rpc_error(&failure))?;
        let (up, messages) = mpsc::unbounded_channel();
        let messages = UnboundedReceiverStream::new(messages);
        let attempt = self.link.attempt(Lane::Bulk);
        let response = match timeout(SETUP_TIMEOUT, client.append(messages)).await {
            Ok(response) => attempt
                .finish(response)
                .map_err(|failure| rpc_error(&failure))?,
            Err(_) => {
                drop(attempt);
                return Err(rpc_error(&RpcFailure::Timeout));
            }
        };
        let append = AppendStream {
            requests,
            up: Some(up),
            down: response.into_inner(),
            in_flight: VecDeque::new(),
            bytes: 0,
            link: Arc::clone(&self.link),
            peers: self.peers.clone(),
            target: self.target,
        };
        Ok(stream::unfold(Some(append), |append| async move {
            let mut append = append?;
            let reply = append.next().await?;
            let continues = matches!(reply, Ok(Ok(_)));
            Some((reply, continues.then_some(append)))
        })
        .boxed())
    }
}

/// One append stream. It polls openraft for requests only while openraft awaits a reply, so the
/// outstanding requests are known whenever a reply is delivered.
struct AppendStream<Requests> {
    requests: Requests,
    /// `None` once there is nothing more to send.
    up: Option<mpsc::UnboundedSender<v1::AppendRequest>>,
    down: tonic::Streaming<v1::AppendReply>,
    /// Unacknowledged requests, in order.
    in_flight: VecDeque<Sent>,
    /// Their total size.
    bytes: usize,
    link: Arc<Link>,
    peers: Peers,
    target: u64,
}

/// A request that waits for its reply.
struct Sent {
    bytes: usize,
    at: Instant,
    /// Whether it is without entries, and so ends where the one before it does.
    is_empty: bool,
}

impl<Requests> AppendStream<Requests>
where
    Requests: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
{
    async fn next(&mut self) -> Option<Result<AppendResult, RPCError<TypeConfig>>> {
        loop {
            let may_send = self.up.is_some() && self.bytes < WINDOW;
            let stalls = self.in_flight.front().map(|sent| sent.at + STALL_TIMEOUT);
            let (peers, requests) = (&self.peers, &mut self.requests);
            let message = tokio::select! {
                biased;
                message = self.down.message() => message,
                () = until(stalls) => {
                    self.link.failed(Lane::Bulk, &RpcFailure::Timeout);
                    return Some(Err(rpc_error(&RpcFailure::Timeout)));
                }
                request = async {
                    peers.wait_until_replicating().await;
                    requests.next().await
                }, if may_send => {
                    self.send(request);
                    continue;
                }
            };
            return match message {
                Ok(None) => None,
                Ok(Some(reply)) => {
                    self.link.succeeded(Lane::Bulk);
                    let answered = self.in_flight.pop_front();
                    self.bytes -= answered.map_or(0, |sent| sent.bytes);
                    let result = decode_append_result(reply);
                    // openraft would credit this reply to all requests that end at the same entry,
                    // and so treat leadership as confirmed at the time of the last one.
                    let is_early = self.in_flight.front().is_some_and(|next| next.is_empty);
                    if is_early && matches!(result, Ok(Ok(_))) && !has_bug(Bug::EarlyReply) {
                        continue;
                    }
                    Some(result.map_err(|error| invalid_message(&error)))
                }
                Err(status) => {
                    let failure = RpcFailure::from(status);
                    self.link.failed(Lane::Bulk, &failure);
                    Some(Err(rpc_error(&failure)))
                }
            };
        }
    }

    fn send(&mut self, request: Option<AppendEntriesRequest<TypeConfig>>) {
        let Some(request) = request else {
            self.up = None;
            return;
        };
        let is_empty = request.entries.is_empty();
        let message = encode_append(self.peers.envelope(self.target), request);
        let bytes = message.encoded_len();
        self.bytes += bytes;
        self.in_flight.push_back(Sent {
            bytes,
            at: Instant::now(),
            is_empty,
        });
        if let Some(up) = &self.up {
            // If the stream has closed, the reply side reports why.
            let _ = up.send(message);
        }
    }
}

async fn until(moment: Option<Instant>) {
    match moment {
        Some(moment) => sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        if !self.peers.may_replicate() {
            let silence = "this leader has paused heartbeats to trigger an election";
            return Err(rpc_error(&RpcFailure::Unreachable(silence.to_owned())));
        }
        let is_at_the_beginning = request.prev_log_id.is_none();
        let message = encode_append(self.envelope(), request);
        let sent_at = Instant::now();
        let reply = self
            .call(self.link.client(Lane::Urgent), |mut client| async move {
                client.beat(message).await
            })
            .await?;
        let sample = ClockSample::new(WallTime(reply.wall_ms), sent_at);
        self.link.note_clock(sample);
        let result = decode_append_result(reply).map_err(|error| invalid_message(&error))?;
        Ok(match result {
            Ok(_) => AppendEntriesResponse::Success,
            Err(StreamAppendError::Conflict(_)) if is_at_the_beginning => {
                return Err(invalid_message(&InvalidMessage(
                    "nothing can be missing before the beginning",
                )));
            }
            Err(StreamAppendError::Conflict(_)) => AppendEntriesResponse::Conflict,
            Err(StreamAppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
        })
    }

    fn stream_append<'s, Requests>(
        &'s mut self,
        requests: Requests,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Replies<'s>, RPCError<TypeConfig>>>
    where
        Requests: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.is_for_heartbeats {
            return stream_append_sequential(self, requests, option);
        }
        async move {
            let replies: Replies<'s> = self.stream(requests).await?;
            Ok(replies)
        }
        .boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = encode_vote_request(self.envelope(), &request);
        let client = self.link.urgent_client(Lane::Urgent);
        let reply = self
            .call(
                client,
                |mut client| async move { client.vote(message).await },
            )
            .await?;
        decode_vote_reply(&reply).map_err(|error| invalid_message(&error))
    }

    // The default implementation always grants, which would defeat pre-vote.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = encode_vote_request(self.envelope(), &request);
        let client = self.link.urgent_client(Lane::Urgent);
        let reply = self
            .call(client, |mut client| async move {
                client.pre_vote(message).await
            })
            .await?;
        decode_vote_reply(&reply).map_err(|error| invalid_message(&error))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let envelope = self.envelope();
        let sending = send_snapshot(&self.link, envelope, &vote, &snapshot, self.rate_limit);
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => sent.map_err(|failure| rpc_error(&failure).into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = v1::HandOverRequest {
            envelope: Some(self.envelope()),
            leader: Some(encode_vote(request.from_leader())),
            successor: *request.to_node_id(),
            last: encode_last(request.last_log_id()),
        };
        let client = self.link.urgent_client(Lane::Urgent);
        let reply = self
            .call(client, |mut client| async move {
                client.hand_over(message).await
            })
            .await?;
        match reply.outcome {
            Some(HandOverOutcome::Agreed(_)) => Ok(Ok(())),
            Some(HandOverOutcome::Newer(ballot)) => Ok(Err(TransferLeaderError::VoteChanged {
                expected: *request.from_leader(),
                actual: decode_vote(Some(&ballot)).map_err(|error| invalid_message(&error))?,
            })),
            Some(HandOverOutcome::Behind(matched)) => Ok(Err(TransferLeaderError::LogNotFlushed {
                expected: request.last_log_id().copied(),
                actual: decode_matched(&matched),
            })),
            None => Err(invalid_message(&InvalidMessage(
                "the outcome is not known here",
            ))),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let [first, longest] = BACKOFF;
        let mut delays = kelson_backoff::Backoff::new(first, longest);
        Some(Backoff::new(std::iter::repeat_with(move || {
            delays.next_delay()
        })))
    }
}
