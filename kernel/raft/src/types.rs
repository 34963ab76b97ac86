//! openraft's type configuration, and the on-disk encoding of those types.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use openraft::alias::{LogIdOf, StoredMembershipOf, VoteOf};
use openraft::impls::leader_id_std;

use super::field_reader::FieldReader;
use super::state_machine::Position;

#[cfg(not(feature = "testing"))]
type Runtime = openraft::TokioRuntime;
#[cfg(feature = "testing")]
type Runtime = super::seeded_runtime::Runtime;

openraft::declare_raft_types!(
    /// How Kelson uses openraft: at most one leader per term (so that a term alone fences a
    /// leader), opaque payloads, addresses as members.
    pub(crate) TypeConfig:
        D = Payload,
        R = Reply,
        NodeId = u64,
        Node = Peer,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        AsyncRuntime = Runtime,
);

/// An entry as openraft hands it to the log.
pub(crate) type Entry = <TypeConfig as openraft::RaftTypeConfig>::Entry;
/// An entry's term and index.
pub(crate) type LogId = LogIdOf<TypeConfig>;
/// A vote, granted or committed.
pub(crate) type Vote = VoteOf<TypeConfig>;
/// A membership with the log ID of its entry.
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;
/// A membership.
pub(crate) type Membership = openraft::Membership<u64, Peer>;

/// Builds a log ID.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId {
        leader_id: term.into(),
        index,
    }
}

/// Converts a log ID to a position.
pub(crate) fn position(id: &LogId) -> Position {
    Position {
        term: id.leader_id.term,
        index: id.index,
    }
}

/// Builds a vote.
pub(crate) fn vote(term: u64, member: u64, committed: bool) -> Vote {
    Vote {
        leader_id: leader_id_std::LeaderId {
            term,
            voted_for: member,
        },
        committed,
    }
}

/// A proposal's bytes, which only the state machine interprets.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Payload(pub(crate) Bytes);

/// The state machine's reply. Empty for entries that never reach it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Reply(pub(crate) Bytes);

/// A member as the others know it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Peer {
    /// The member's API address as `host:port`, or empty if unknown.
    pub(crate) address: String,
}

// Payloads may hold environment values, so neither of these ever shows its content.
impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// Longest address that is stored or read, in bytes.
pub(crate) const MAX_ADDRESS: usize = 1024;

/// Appends a log id: term, index.
pub(crate) fn encode_log_id(out: &mut Vec<u8>, id: &LogId) {
    out.extend(id.leader_id.term.to_le_bytes());
    out.extend(id.index.to_le_bytes());
}

/// Reads what [`encode_log_id`] wrote.
pub(crate) fn decode_log_id(fields: &mut FieldReader<'_>) -> Option<LogId> {
    let term = fields.u64()?;
    Some(log_id(term, fields.u64()?))
}

/// Appends an optional log id: one byte that says whether it is there, then the id.
pub(crate) fn encode_optional_log_id(out: &mut Vec<u8>, id: Option<&LogId>) {
    match id {
        None => out.push(0),
        Some(id) => {
            out.push(1);
            encode_log_id(out, id);
        }
    }
}

/// Reads what [`encode_optional_log_id`] wrote; the outer `None` means that the bytes are wrong.
pub(crate) fn decode_optional_log_id(fields: &mut FieldReader<'_>) -> Option<Option<LogId>> {
    match fields.u8()? {
        0 => Some(None),
        1 => decode_log_id(fields).map(Some),
        _ => None,
    }
}

/// Appends a membership: the voter sets (two during joint consensus), then every member with its
/// address.
pub(crate) fn encode_membership(out: &mut Vec<u8>, membership: &Membership) {
    let put_count = |out: &mut Vec<u8>, count: usize| {
        out.extend(u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes())
    };
    let sets = membership.get_joint_config();
    put_count(out, sets.len());
    for set in sets {
        put_count(out, set.len());
        for member in set {
            out.extend(member.to_le_bytes());
        }
    }
    put_count(out, membership.nodes().count());
    for (member, peer) in membership.nodes() {
        out.extend(member.to_le_bytes());
        let address = peer.address.as_bytes();
        let address = address.get(..MAX_ADDRESS).unwrap_or(address);
        out.extend(
            u16::try_from(address.len())
                .unwrap_or(u16::MAX)
                .to_le_bytes(),
        );
        out.extend(address);
    }
}

/// Reads what [`encode_membership`] wrote.
pub(crate) fn decode_membership(fields: &mut FieldReader<'_>) -> Option<Membership> {
    let mut sets = Vec::new();
    for _ in 0..fields.u32()? {
        let mut set = BTreeSet::new();
        for _ in 0..fields.u32()? {
            set.insert(fields.u64()?);
        }
        sets.push(set);
    }
    let mut peers = BTreeMap::new();
    for _ in 0..fields.u32()? {
        let member = fields.u64()?;
        let length = usize::from(fields.u16()?);
        if length > MAX_ADDRESS {
            return None;
        }
        let address = str::from_utf8(fields.bytes(length)?).ok()?.to_owned();
        peers.insert(member, Peer { address });
    }
    if sets.is_empty() && peers.is_empty() {
        return Some(Membership::default());
    }
    Membership::new(sets, peers).ok()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn a_joint_membership_round_trips() {
        let membership = Membership::new(
            vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3, 4])],
            BTreeMap::from([1, 2, 3, 4, 9].map(|id| {
                (
                    id,
                    Peer {
                        address: format!("10.0.0.{id}:7780"),
                    },
                )
            })),
        )
        .unwrap();
        let mut bytes = Vec::new();
        encode_membership(&mut bytes, &membership);
        let mut fields = FieldReader::new(&bytes);
        assert_eq!(decode_membership(&mut fields), Some(membership));
        assert!(fields.is_empty());
    }

    #[test]
    fn a_truncated_membership_is_rejected() {
        let membership = Membership::new(
            vec![BTreeSet::from([1])],
            BTreeMap::from([(
                1,
                Peer {
                    address: "a:1".into(),
                },
            )]),
        )
        .unwrap();
        let mut bytes = Vec::new();
        encode_membership(&mut bytes, &membership);
        for cut in 0..bytes.len() {
            assert_eq!(
                decode_membership(&mut FieldReader::new(bytes.get(..cut).unwrap())),
                None,
                "cut at {cut}"
            );
        }
    }

    #[test]
    fn payloads_and_replies_never_print_their_content() {
        let secret = Payload(Bytes::from_static(b"hunter2"));
        assert_eq!(
            format!(
                "{secret} {secret:?} {:?}",
                Reply(Bytes::from_static(b"hunter2"))
            ),
            "7 bytes 7 bytes 7 bytes"
        );
    }
}
