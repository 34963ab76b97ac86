//! Converts Raft messages between protobuf and openraft's types. An invalid message is rejected
//! with a specific error, never repaired.

use std::collections::{BTreeMap, BTreeSet};

use kelson_proto::v1;
use kelson_proto::v1::append_reply::Outcome as AppendOutcome;
use kelson_proto::v1::log_entry::Content;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, StreamAppendError, VoteRequest, VoteResponse};

use super::ClusterId;
use super::types::{
    Entry, LogId, MAX_ADDRESS, Membership, Payload, Peer, TypeConfig, Vote, log_id, vote,
};

/// The protocol version that this binary sends, and the newest that it accepts.
pub(crate) const PROTOCOL: u32 = 1;
/// Maximum members in a message, far above any real cluster.
const MAX_MEMBERS: usize = 1_000;

/// The result of an append, in openraft's types.
pub(crate) type AppendResult = Result<Option<LogId>, StreamAppendError<TypeConfig>>;

/// Names the invalid part of a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid message: {0}")]
pub(crate) struct InvalidMessage(pub(crate) &'static str);

/// Builds a message header.
pub(crate) fn envelope(
    cluster: ClusterId,
    from: u64,
    to: u64,
    standing: v1::Standing,
) -> v1::Envelope {
    v1::Envelope {
        protocol: PROTOCOL,
        cluster: cluster.to_bytes().to_vec().into(),
        from,
        to,
        standing: standing.into(),
    }
}

pub(crate) fn encode_position(id: &LogId) -> v1::LogPosition {
    v1::LogPosition {
        term: id.leader_id.term,
        index: id.index,
    }
}

pub(crate) fn decode_position(position: &v1::LogPosition) -> LogId {
    log_id(position.term, position.index)
}

fn encode_optional(id: Option<&LogId>) -> Option<v1::LogPosition> {
    id.map(encode_position)
}

fn decode_optional(position: Option<&v1::LogPosition>) -> Option<LogId> {
    position.map(decode_position)
}

pub(crate) fn encode_vote(vote: &Vote) -> v1::Ballot {
    v1::Ballot {
        term: vote.leader_id.term,
        member: vote.leader_id.voted_for,
        is_won: vote.committed,
    }
}

pub(crate) fn decode_vote(ballot: Option<&v1::Ballot>) -> Result<Vote, InvalidMessage> {
    let ballot = ballot.ok_or(InvalidMessage("the ballot is missing"))?;
    Ok(vote(ballot.term, ballot.member, ballot.is_won))
}

fn encode_members(membership: &Membership) -> v1::MemberSets {
    v1::MemberSets {
        voters: membership
            .get_joint_config()
            .iter()
            .map(|set| v1::VoterSet {
                members: set.iter().copied().collect(),
            })
            .collect(),
        members: membership
            .nodes()
            .map(|(member, peer)| v1::MemberAddress {
                member: *member,
                address: peer.address.clone(),
            })
            .collect(),
    }
}

fn decode_members(sets: v1::MemberSets) -> Result<Membership, InvalidMessage> {
    let is_long = sets.members.len() > MAX_MEMBERS
        || sets.voters.len() > 2
        || sets
            .voters
            .iter()
            .any(|set| set.members.len() > MAX_MEMBERS);
    if is_long {
        return Err(InvalidMessage("it names too many members"));
    }
    let mut peers = BTreeMap::new();
    for member in sets.members {
        if member.address.len() > MAX_ADDRESS {
            return Err(InvalidMessage("the address of a member is too long"));
        }
        let peer = Peer {
            address: member.address,
        };
        peers.insert(member.member, peer);
    }
    let voters: Vec<BTreeSet<u64>> = sets
        .voters
        .into_iter()
        .map(|set| set.members.into_iter().collect())
        .collect();
    Membership::new(voters, peers).map_err(|_| InvalidMessage("its voters are not members"))
}

fn encode_entry(entry: Entry) -> v1::LogEntry {
    let content = match entry.payload {
        EntryPayload::Blank => Content::Blank(v1::Blank {}),
        EntryPayload::Normal(Payload(bytes)) => Content::Payload(bytes),
        EntryPayload::Membership(membership) => Content::Members(encode_members(&membership)),
    };
    v1::LogEntry {
        term: entry.log_id.leader_id.term,
        content: Some(content),
    }
}

fn decode_entry(index: u64, entry: v1::LogEntry) -> Result<Entry, InvalidMessage> {
    let payload = match entry.content {
        // Skipping it would make members diverge.
        None => {
            return Err(InvalidMessage("unknown entry type"));
        }
        Some(Content::Blank(_)) => EntryPayload::Blank,
        Some(Content::Payload(bytes)) => EntryPayload::Normal(Payload(bytes)),
        Some(Content::Members(sets)) => EntryPayload::Membership(decode_members(sets)?),
    };
    Ok(Entry {
        log_id: log_id(entry.term, index),
        payload,
    })
}

/// Encodes an AppendEntries request.
pub(crate) fn encode_append(
    envelope: v1::Envelope,
    request: AppendEntriesRequest<TypeConfig>,
) -> v1::AppendRequest {
    v1::AppendRequest {
        envelope: Some(envelope),
        leader: Some(encode_vote(&request.vote)),
        previous: encode_optional(request.prev_log_id.as_ref()),
        committed: encode_optional(request.leader_commit.as_ref()),
        entries: request.entries.into_iter().map(encode_entry).collect(),
    }
}

/// Reads what [`encode_append`] wrote.
pub(crate) fn decode_append(
    request: v1::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, InvalidMessage> {
    let previous = decode_optional(request.previous.as_ref());
    let first = previous.map_or(0, |previous| previous.index.saturating_add(1));
    let entries = (first..)
        .zip(request.entries)
        .map(|(index, entry)| decode_entry(index, entry))
        .collect::<Result<_, _>>()?;
    Ok(AppendEntriesRequest {
        vote: decode_vote(request.leader.as_ref())?,
        prev_log_id: previous,
        entries,
        leader_commit: decode_optional(request.committed.as_ref()),
    })
}

/// Encodes the result of an append.
pub(crate) fn encode_append_result(result: &AppendResult) -> v1::AppendReply {
    let outcome = match result {
        Ok(upto) => AppendOutcome::Matched(v1::Matched {
            upto: encode_optional(upto.as_ref()),
        }),
        Err(StreamAppendError::Conflict(at)) => AppendOutcome::Conflict(encode_position(at)),
        Err(StreamAppendError::HigherVote(vote)) => AppendOutcome::Newer(encode_vote(vote)),
    };
    v1::AppendReply {
        outcome: Some(outcome),
        wall_ms: 0,
    }
}

/// Reads what [`encode_append_result`] wrote.
pub(crate) fn decode_append_result(reply: v1::AppendReply) -> Result<AppendResult, InvalidMessage> {
    match reply.outcome {
        None => Err(InvalidMessage("unknown outcome type")),
        Some(AppendOutcome::Matched(matched)) => Ok(Ok(decode_optional(matched.upto.as_ref()))),
        Some(AppendOutcome::Conflict(at)) => {
            Ok(Err(StreamAppendError::Conflict(decode_position(&at))))
        }
        Some(AppendOutcome::Newer(ballot)) => Ok(Err(StreamAppendError::HigherVote(decode_vote(
            Some(&ballot),
        )?))),
    }
}

/// Writes a request for a vote.
pub(crate) fn encode_vote_request(
    envelope: v1::Envelope,
    request: &VoteRequest<TypeConfig>,
) -> v1::VoteRequest {
    v1::VoteRequest {
        envelope: Some(envelope),
        candidate: Some(encode_vote(&request.vote)),
        last: encode_optional(request.last_log_id.as_ref()),
        is_hand_over: request.leadership_transfer,
    }
}

/// Reads what [`encode_vote_request`] wrote.
pub(crate) fn decode_vote_request(
    request: &v1::VoteRequest,
) -> Result<VoteRequest<TypeConfig>, InvalidMessage> {
    let mut decoded = VoteRequest::new(
        decode_vote(request.candidate.as_ref())?,
        decode_optional(request.last.as_ref()),
    );
    decoded.leadership_transfer = request.is_hand_over;
    Ok(decoded)
}

/// Writes an answer to a request for a vote.
pub(crate) fn encode_vote_reply(reply: &VoteResponse<TypeConfig>) -> v1::VoteReply {
    v1::VoteReply {
        ballot: Some(encode_vote(&reply.vote)),
        is_granted: reply.vote_granted,
        last: encode_optional(reply.last_log_id.as_ref()),
    }
}

/// Reads what [`encode_vote_reply`] wrote.
pub(crate) fn decode_vote_reply(
    reply: &v1::VoteReply,
) -> Result<VoteResponse<TypeConfig>, InvalidMessage> {
    Ok(VoteResponse::new(
        decode_vote(reply.ballot.as_ref())?,
        decode_optional(reply.last.as_ref()),
        reply.is_granted,
    ))
}

/// Writes what the receiver of a snapshot must have, or has.
pub(crate) fn encode_matched(upto: Option<&LogId>) -> v1::Matched {
    v1::Matched {
        upto: encode_optional(upto),
    }
}

/// Reads what [`encode_matched`] wrote.
pub(crate) fn decode_matched(matched: &v1::Matched) -> Option<LogId> {
    decode_optional(matched.upto.as_ref())
}

/// Reads an optional position.
pub(crate) fn decode_last(position: Option<&v1::LogPosition>) -> Option<LogId> {
    decode_optional(position)
}

/// Writes an optional position.
pub(crate) fn encode_last(id: Option<&LogId>) -> Option<v1::LogPosition> {
    encode_optional(id)
}
