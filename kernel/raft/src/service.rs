//! The gRPC service that handles Raft RPCs. It shares a listener with the rest of the API.
//!
//! *Guarantees*: a message is rejected with a specific reason and no effect if it is for another
//! cluster or member, uses a newer protocol, or comes from a removed member, a different history or
//! a sender other than the authenticated peer. Messages are also rejected while this member's data
//! is lost. openraft's work runs on its own runtime, whichever thread polls the response.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{Stream, StreamExt, stream};
use kelson_proto::v1;
use kelson_proto::v1::hand_over_reply::Outcome as HandOverOutcome;
use kelson_proto::v1::member_refusal::Reason;
use kelson_proto::v1::members_server::{Members, MembersServer};
use kelson_proto::v1::read_index_reply::Outcome as ReadOutcome;
use openraft::Raft;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, StreamAppendError, TransferLeaderError,
    TransferLeaderRequest,
};
use prost::Message as _;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tonic::{Code, Request, Response, Status, Streaming};

use super::ClusterId;
use super::error::ReadError;
use super::idle_time::IdleTime;
use super::message::{
    InvalidMessage, PROTOCOL, decode_append, decode_last, decode_vote, decode_vote_request,
    encode_append_result, encode_matched, encode_vote, encode_vote_reply,
};
use super::peers::Peers;
use super::read_index::Reads;
use super::replica::Replica;
use super::roster::Roster;
use super::snapshot_receiver::SnapshotReceiver;
use super::types::TypeConfig;
use kelson_kernel_runtime::wall_clock::WallClock;

/// A streaming response.
type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The service that other members call; see [`Member::service`](super::Member::service).
#[derive(Clone)]
pub struct MemberService {
    pub(super) inner: Arc<ServiceState>,
    /// The authenticated peer, if any.
    peer_id: Option<u64>,
}

/// The state that all connections share.
pub(crate) struct ServiceState {
    /// This member's openraft.
    pub(crate) raft: Raft<TypeConfig, Replica>,
    /// The Raft runtime.
    pub(crate) runtime: Handle,
    /// The cluster.
    pub(crate) cluster: ClusterId,
    /// This member.
    pub(crate) member: u64,
    /// The advertised address, or empty.
    pub(crate) address: String,
    /// The others.
    pub(crate) peers: Peers,
    /// The applied membership.
    pub(crate) roster: watch::Receiver<Roster>,
    /// Barriers for the reads of followers.
    pub(crate) reads: Reads,
    /// Receives snapshots.
    pub(crate) snapshot_receiver: SnapshotReceiver,
    /// Whether nothing was ever stored here.
    pub(crate) is_empty: AtomicBool,
    /// The node's wall clock.
    pub(crate) wall: WallClock,
    /// Set when this member turns out to have lost acknowledged entries.
    pub(crate) is_lost: watch::Sender<bool>,
    /// Records each leader contact.
    pub(crate) idle: Arc<IdleTime>,
}

/// Wraps the service for a server, or for one authenticated connection.
pub(crate) fn server(
    inner: Arc<ServiceState>,
    peer_id: Option<u64>,
) -> MembersServer<MemberService> {
    MembersServer::new(MemberService { inner, peer_id })
        .max_decoding_message_size(kelson_proto::MAX_MESSAGE)
        .max_encoding_message_size(kelson_proto::MAX_MESSAGE)
}

/// Builds a refusal with a machine-readable reason.
fn refusal(reason: Reason, text: String) -> Status {
    let details = v1::MemberRefusal {
        reason: reason.into(),
    };
    Status::with_details(
        Code::FailedPrecondition,
        text,
        details.encode_to_vec().into(),
    )
}

pub(super) fn invalid_message(error: &InvalidMessage) -> Status {
    Status::invalid_argument(error.to_string())
}

pub(super) fn stopped(error: &dyn std::fmt::Display) -> Status {
    Status::unavailable(format!("the member stopped: {error}"))
}

impl ServiceState {
    /// Validates a message header and returns the sender.
    fn check(&self, envelope: Option<&v1::Envelope>) -> Result<u64, Status> {
        let envelope =
            envelope.ok_or_else(|| invalid_message(&InvalidMessage("its header is missing")))?;
        let (own, from) = (self.member, envelope.from);
        if envelope.protocol > PROTOCOL {
            return Err(refusal(
                Reason::NewerProtocol,
                format!(
                    "member {from} uses version {} of the member protocol; member {own} supports up to {PROTOCOL}",
                    envelope.protocol
                ),
            ));
        }
        let cluster = <[u8; 16]>::try_from(envelope.cluster.as_ref())
            .map(ClusterId::from_bytes)
            .map_err(|_| invalid_message(&InvalidMessage("its cluster ID is invalid")))?;
        if cluster != self.cluster {
            return Err(refusal(
                Reason::OtherCluster,
                format!(
                    "this is member {own} of cluster {}; the message is for cluster {cluster}",
                    self.cluster
                ),
            ));
        }
        if envelope.to != own {
            return Err(refusal(
                Reason::OtherMember,
                format!(
                    "this is member {own}; the message is for member {}",
                    envelope.to
                ),
            ));
        }
        let roster = self.roster.borrow();
        if roster.has_departed(from) {
            return Err(refusal(
                Reason::SenderRemoved,
                format!("member {from} was removed from cluster {cluster}"),
            ));
        }
        // An unknown peer of a sole voter belongs to a different history of the same cluster.
        if roster.is_sole_voter(own) && !roster.has(from) {
            return Err(refusal(
                Reason::Stranger,
                format!("member {own} is the only voter of its cluster and knows no member {from}"),
            ));
        }
        drop(roster);
        if envelope.standing() == v1::Standing::Voter && self.is_empty.load(Ordering::Acquire) {
            return Err(self.data_lost());
        }
        self.peers.record_contact(from);
        Ok(from)
    }

    /// Records that this member's directory lacks data that the cluster expects it to have.
    fn data_lost(&self) -> Status {
        self.is_lost.send_replace(true);
        refusal(
            Reason::DataLost,
            format!(
                "the data directory of member {} has lost entries: remove it, and add a new member",
                self.member
            ),
        )
    }

    pub(super) fn note_stored(&self) {
        self.is_empty.store(false, Ordering::Release);
    }
}

impl MemberService {
    /// Validates a message header and that its sender is the authenticated peer.
    pub(super) fn check(&self, envelope: Option<&v1::Envelope>) -> Result<u64, Status> {
        if let (Some(peer_id), Some(envelope)) = (self.peer_id, envelope)
            && envelope.from != peer_id
        {
            return Err(Status::permission_denied(format!(
                "this connection is authenticated as member {peer_id}, which cannot act for member {}",
                envelope.from
            )));
        }
        self.inner.check(envelope)
    }

    fn accept_append(
        &self,
        request: v1::AppendRequest,
    ) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
        self.check(request.envelope.as_ref())?;
        let request = decode_append(request).map_err(|error| invalid_message(&error))?;
        self.inner.idle.note_leader();
        Ok(request)
    }
}

#[tonic::async_trait]
impl Members for MemberService {
    type AppendStream = ResponseStream<v1::AppendReply>;
    type SendSnapshotStream = ResponseStream<v1::SnapshotDown>;

    async fn append(
        &self,
        request: Request<Streaming<v1::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (error_sender, failure) = oneshot::channel();
        // The stream ends at the first invalid message and reports the error.
        let requests = stream::unfold(
            (request.into_inner(), Some(error_sender), self.clone()),
            |(mut incoming, mut error_sender, service)| async move {
                let decoded = match incoming.message().await {
                    Ok(None) => return None,
                    Ok(Some(message)) => service.accept_append(message),
                    Err(status) => Err(status),
                };
                match decoded {
                    Ok(request) => Some((request, (incoming, error_sender, service))),
                    Err(status) => {
                        let _ = error_sender.take()?.send(status);
                        None
                    }
                }
            },
        );
        let inner = Arc::clone(&self.inner);
        let results = {
            let _on_its_runtime = inner.runtime.enter();
            inner.raft.stream_append(requests)
        };
        let replies = results.map(move |result| match result {
            Ok(result) => {
                if matches!(result, Ok(Some(_))) {
                    inner.note_stored();
                }
                Ok(encode_append_result(&result))
            }
            Err(error) => Err(stopped(&error)),
        });
        let failure =
            stream::once(failure).filter_map(|failure| std::future::ready(failure.ok().map(Err)));
        Ok(Response::new(replies.chain(failure).boxed()))
    }

    async fn beat(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendReply>, Status> {
        let request = self.accept_append(request.into_inner())?;
        let known = request.prev_log_id;
        // A heartbeat carries this member's match index.
        if known.is_some() && self.inner.is_empty.load(Ordering::Acquire) {
            return Err(self.inner.data_lost());
        }
        let response = self
            .inner
            .raft
            .append_entries(request)
            .await
            .map_err(|error| stopped(&error))?;
        let result = match response {
            AppendEntriesResponse::Success => Ok(known),
            AppendEntriesResponse::PartialSuccess(upto) => Ok(upto),
            AppendEntriesResponse::HigherVote(vote) => Err(StreamAppendError::HigherVote(vote)),
            AppendEntriesResponse::Conflict => match known {
                // This member acknowledged that entry to the same leader.
                Some(_) => return Err(self.inner.data_lost()),
                None => return Err(Status::internal("nothing is missing before the beginning")),
            },
        };
        Ok(Response::new(v1::AppendReply {
            wall_ms: self.inner.wall.now().0,
            ..encode_append_result(&result)
        }))
    }

    async fn vote(
        &self,
        request: Request<v1::VoteRequest>,
    ) -> Result<Response<v1::VoteReply>, Status> {
        let request = request.into_inner();
        self.check(request.envelope.as_ref())?;
        let request = decode_vote_request(&request).map_err(|error| invalid_message(&error))?;
        let reply = self
            .inner
            .raft
            .vote(request)
            .await
            .map_err(|error| stopped(&error))?;
        Ok(Response::new(encode_vote_reply(&reply)))
    }

    async fn pre_vote(
        &self,
        request: Request<v1::VoteRequest>,
    ) -> Result<Response<v1::VoteReply>, Status> {
        let request = request.into_inner();
        self.check(request.envelope.as_ref())?;
        let request = decode_vote_request(&request).map_err(|error| invalid_message(&error))?;
        let reply = self
            .inner
            .raft
            .pre_vote(request)
            .await
            .map_err(|error| stopped(&error))?;
        Ok(Response::new(encode_vote_reply(&reply)))
    }

    async fn hand_over(
        &self,
        request: Request<v1::HandOverRequest>,
    ) -> Result<Response<v1::HandOverReply>, Status> {
        let request = request.into_inner();
        self.check(request.envelope.as_ref())?;
        let leader =
            decode_vote(request.leader.as_ref()).map_err(|error| invalid_message(&error))?;
        let last = decode_last(request.last.as_ref());
        let request = TransferLeaderRequest::new(leader, request.successor, last);
        let reply = self
            .inner
            .raft
            .handle_transfer_leader(request)
            .await
            .map_err(|error| stopped(&error))?;
        let outcome = match reply {
            Ok(()) => HandOverOutcome::Agreed(v1::Blank {}),
            Err(TransferLeaderError::VoteChanged { actual, .. }) => {
                HandOverOutcome::Newer(encode_vote(&actual))
            }
            Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
                HandOverOutcome::Behind(encode_matched(actual.as_ref()))
            }
        };
        Ok(Response::new(v1::HandOverReply {
            outcome: Some(outcome),
        }))
    }

    async fn read_index(
        &self,
        request: Request<v1::ReadIndexRequest>,
    ) -> Result<Response<v1::ReadIndexReply>, Status> {
        self.check(request.into_inner().envelope.as_ref())?;
        let outcome = match self.inner.reads.index_as_leader().await {
            Ok(index) => ReadOutcome::Index(index),
            Err(ReadError::NotLeader { leader }) => {
                ReadOutcome::OtherLeader(leader.unwrap_or_default())
            }
            Err(ReadError::NoQuorumInTime) => ReadOutcome::NoQuorum(v1::Blank {}),
            Err(ReadError::Stopped { reason }) => return Err(stopped(&reason)),
        };
        Ok(Response::new(v1::ReadIndexReply {
            outcome: Some(outcome),
        }))
    }

    async fn greet(
        &self,
        request: Request<v1::GreetRequest>,
    ) -> Result<Response<v1::GreetReply>, Status> {
        let greeting = request.into_inner();
        let from = self.check(greeting.envelope.as_ref())?;
        if !greeting.address.is_empty() {
            self.inner.peers.set_address(from, &greeting.address);
        }
        Ok(Response::new(v1::GreetReply {}))
    }

    async fn send_snapshot(
        &self,
        request: Request<Streaming<v1::SnapshotUp>>,
    ) -> Result<Response<Self::SendSnapshotStream>, Status> {
        let answers = super::snapshot_receiver::receive(self.clone(), request.into_inner());
        Ok(Response::new(answers.boxed()))
    }
}
