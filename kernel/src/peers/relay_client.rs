//! The relay's client. It forwards all proposals to the leader over one stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kelson_proto::v1;
use kelson_proto::v1::relay_client::RelayClient;
use kelson_proto::v1::relayed_failure::Kind;
use kelson_proto::v1::relayed_outcome::Outcome;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use super::channels::PeerChannels;
use kelson_kernel_raft::ProposeError;

/// The metadata key for the ID of the target cluster.
pub(crate) const CLUSTER_HEADER: &str = "kelson-cluster";
/// Maximum entries in flight on one stream.
pub(crate) const MAX_IN_FLIGHT: usize = 256;

/// Timeout for opening the stream and for a heartbeat report.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// A forwarded entry's log index and encoded reply.
type ForwardResult = Result<(u64, Bytes), ProposeError>;

struct Proposal {
    entry: Bytes,
    responder: oneshot::Sender<ForwardResult>,
}

/// The stream to each leader, by its id and address.
type Streams = BTreeMap<(u64, String), mpsc::Sender<Proposal>>;

/// A shared client for relay calls to other members.
#[derive(Clone)]
pub(crate) struct Relays {
    links: PeerChannels,
    cluster: String,
    streams: Arc<Mutex<Streams>>,
}

impl Relays {
    pub(crate) fn new(links: PeerChannels, cluster: String) -> Self {
        Self {
            links,
            cluster,
            streams: Arc::default(),
        }
    }

    /// Forwards an entry and waits until the leader has applied it.
    ///
    /// # Errors
    /// As `Member::propose`. Only after `Unknown` may the entry be in the log.
    pub(crate) async fn propose(
        &self,
        leader: u64,
        address: &str,
        entry: Bytes,
        deadline: Instant,
    ) -> ForwardResult {
        let unknown = |reason: &str| ProposeError::Unknown {
            reason: format!("{reason} (member {leader})"),
        };
        let proposals = self.stream(leader, address)?;
        let (responder, outcome) = oneshot::channel();
        let proposal = Proposal { entry, responder };
        if !matches!(
            timeout_at(deadline, proposals.send(proposal)).await,
            Ok(Ok(()))
        ) {
            return Err(ProposeError::NotLeader {
                leader: Some(leader),
                address: None,
            });
        }
        match timeout_at(deadline, outcome).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(unknown("the connection to the leader is lost")),
            Err(_) => Err(unknown("the leader has not answered in time")),
        }
    }

    /// Sends a heartbeat report to the leader.
    ///
    /// # Errors
    /// The member is unreachable or is not the leader.
    pub(crate) async fn report_heartbeats(
        &self,
        leader: u64,
        address: &str,
        report: v1::HeardAgents,
    ) -> Result<v1::HeardReply, Status> {
        let channel = self.links.channel(leader, address);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = cluster_request(&self.cluster, report)?;
        let answered = timeout(CALL_TIMEOUT, client(channel).hear(request)).await;
        let answer = answered.map_err(|_| Status::deadline_exceeded("the request timed out"))??;
        Ok(answer.into_inner())
    }

    /// Has another member fetch a blob and store it durably.
    ///
    /// # Errors
    /// The member is unreachable or could not store it.
    pub(crate) async fn hold_blob(
        &self,
        member: u64,
        address: &str,
        hold: v1::HoldBlob,
    ) -> Result<(), Status> {
        let channel = self.links.channel(member, address);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = cluster_request(&self.cluster, hold)?;
        client(channel).hold(request).await?;
        Ok(())
    }

    /// Requests another member's state hash at a checkpoint.
    ///
    /// # Errors
    /// The member is unreachable or lacks the checkpoint.
    pub(crate) async fn hashes(
        &self,
        member: u64,
        address: &str,
        number: u64,
    ) -> Result<v1::StateHashes, Status> {
        let channel = self.links.channel(member, address);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = cluster_request(&self.cluster, v1::Checkpoint { number })?;
        Ok(client(channel).hashes(request).await?.into_inner())
    }

    /// Requests another member's row hashes at a checkpoint.
    ///
    /// # Errors
    /// The member is unreachable or lacks the checkpoint.
    pub(crate) async fn rows(
        &self,
        member: u64,
        address: &str,
        number: u64,
    ) -> Result<Streaming<v1::RowHashes>, Status> {
        let channel = self.links.channel(member, address);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = cluster_request(&self.cluster, v1::Checkpoint { number })?;
        Ok(client(channel).rows(request).await?.into_inner())
    }

    fn stream(&self, leader: u64, address: &str) -> Result<mpsc::Sender<Proposal>, ProposeError> {
        let mut by_leader = self.streams.lock();
        by_leader.retain(|_, proposals| !proposals.is_closed());
        let key = (leader, address.to_owned());
        if let Some(proposals) = by_leader.get(&key) {
            return Ok(proposals.clone());
        }
        let channel = self.links.channel(leader, address).map_err(|error| {
            tracing::warn!(leader, %error, "the leader cannot be called");
            ProposeError::NotLeader {
                leader: Some(leader),
                address: None,
            }
        })?;
        let (proposals, inbox) = mpsc::channel(MAX_IN_FLIGHT);
        by_leader.insert(key, proposals.clone());
        drop(by_leader);
        // The task exits when the stream breaks or this client is dropped.
        tokio::spawn(run_stream(channel, self.cluster.clone(), inbox));
        Ok(proposals)
    }
}

pub(crate) fn client(channel: Channel) -> RelayClient<Channel> {
    RelayClient::new(channel)
        .max_decoding_message_size(kelson_proto::MAX_MESSAGE)
        .max_encoding_message_size(kelson_proto::MAX_MESSAGE)
}

pub(crate) fn cluster_request<T>(cluster: &str, message: T) -> Result<Request<T>, Status> {
    let mut request = Request::new(message);
    let cluster: MetadataValue<_> = cluster
        .parse()
        .map_err(|_| Status::internal("the cluster ID is not valid request metadata"))?;
    request.metadata_mut().insert(CLUSTER_HEADER, cluster);
    Ok(request)
}

/// Forwards entries until the stream breaks. Pending proposals then fail with an unknown outcome.
async fn run_stream(channel: Channel, cluster: String, mut inbox: mpsc::Receiver<Proposal>) {
    let Some(first) = inbox.recv().await else {
        return;
    };
    let (entries, outgoing) = mpsc::channel(MAX_IN_FLIGHT);
    let mut stream = Stream {
        entries,
        waiting: BTreeMap::new(),
        number: 0,
    };
    // Queue the first entry before the call, so that the server has something to read.
    stream.send(first).await;
    let opening = async {
        let request = cluster_request(&cluster, ReceiverStream::new(outgoing))?;
        client(channel).propose(request).await
    };
    let mut outcomes = match timeout(CALL_TIMEOUT, opening).await {
        Ok(Ok(outcomes)) => outcomes.into_inner(),
        Ok(Err(status)) => return stream.fail(status.message()),
        Err(_) => return stream.fail("the leader did not answer in time"),
    };
    let reason = stream.run(&mut inbox, &mut outcomes).await;
    stream.fail(&reason);
}

struct Stream {
    entries: mpsc::Sender<v1::RelayedEntry>,
    waiting: BTreeMap<u64, oneshot::Sender<ForwardResult>>,
    number: u64,
}

impl Stream {
    /// Never waits for the peer, because the channel's capacity equals the in-flight limit.
    async fn send(&mut self, proposal: Proposal) {
        self.number += 1;
        let number = self.number;
        self.waiting.insert(number, proposal.responder);
        let entry = v1::RelayedEntry {
            number,
            entry: proposal.entry,
        };
        // The reader of the outcomes detects a closed stream.
        let _ = self.entries.send(entry).await;
    }

    /// Exchanges entries and outcomes until the stream ends, and returns the reason.
    async fn run(
        &mut self,
        inbox: &mut mpsc::Receiver<Proposal>,
        outcomes: &mut Streaming<v1::RelayedOutcome>,
    ) -> String {
        loop {
            tokio::select! {
                proposal = inbox.recv(), if self.waiting.len() < MAX_IN_FLIGHT => match proposal {
                    Some(proposal) => self.send(proposal).await,
                    None => return "this member is shutting down".to_owned(),
                },
                outcome = outcomes.message() => match outcome {
                    Ok(Some(outcome)) => self.complete(outcome),
                    Ok(None) => return "the leader has ended the stream".to_owned(),
                    Err(status) => return status.message().to_owned(),
                },
            }
        }
    }

    fn complete(&mut self, outcome: v1::RelayedOutcome) {
        let Some(responder) = self.waiting.remove(&outcome.number) else {
            return;
        };
        let result = match outcome.outcome {
            Some(Outcome::Reply(reply)) => Ok((reply.index, reply.reply)),
            Some(Outcome::Failure(failure)) => Err(failed(failure)),
            None => Err(ProposeError::Unknown {
                reason: "the leader's reply has no result for this request".to_owned(),
            }),
        };
        // The caller may have been cancelled.
        let _ = responder.send(result);
    }

    fn fail(self, reason: &str) {
        for responder in self.waiting.into_values() {
            let _ = responder.send(Err(ProposeError::Unknown {
                reason: format!("the stream to the leader ended: {reason}"),
            }));
        }
    }
}

fn failed(failure: v1::RelayedFailure) -> ProposeError {
    match failure.kind() {
        Kind::NotLeader => ProposeError::NotLeader {
            leader: None,
            address: None,
        },
        Kind::TooLarge => ProposeError::TooLarge {
            bytes: usize::try_from(failure.bytes).unwrap_or(usize::MAX),
        },
        Kind::DiskFull => ProposeError::DiskFull,
        Kind::Unknown | Kind::Refused => ProposeError::Unknown {
            reason: failure.message,
        },
    }
}
