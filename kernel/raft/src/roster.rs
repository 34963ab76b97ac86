//! The applied membership and the IDs of removed members.
//!
//! Member IDs are never reused, so a departed ID can be rejected permanently.

use std::collections::BTreeSet;

use kelson_proto::v1::Standing;

use super::types::{LogId, Membership, StoredMembership};

/// The current and former members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Roster {
    members: StoredMembership,
    departed: BTreeSet<u64>,
}

impl Roster {
    /// Applies a membership entry and records the members that it removes.
    pub(crate) fn apply(&mut self, at: LogId, membership: Membership) {
        for (member, _) in self.members.nodes() {
            if membership.get_node(member).is_none() {
                self.departed.insert(*member);
            }
        }
        self.members = StoredMembership::new(Some(at), membership);
    }

    /// Adopts a snapshot's membership and departed IDs.
    pub(crate) fn restore(&mut self, members: StoredMembership, departed: BTreeSet<u64>) {
        for (member, _) in self.members.nodes() {
            if members.membership().get_node(member).is_none() {
                self.departed.insert(*member);
            }
        }
        self.departed.extend(departed);
        self.members = members;
    }

    /// The membership and the log ID of its entry.
    pub(crate) fn stored(&self) -> &StoredMembership {
        &self.members
    }

    /// The members.
    pub(crate) fn membership(&self) -> &Membership {
        self.members.membership()
    }

    /// The ids that are never used again.
    pub(crate) fn departed(&self) -> &BTreeSet<u64> {
        &self.departed
    }

    /// Whether the ID belonged to a removed member.
    pub(crate) fn has_departed(&self, member: u64) -> bool {
        self.departed.contains(&member)
    }

    /// Whether the ID belongs to a current member.
    pub(crate) fn has(&self, member: u64) -> bool {
        self.members.membership().get_node(&member).is_some()
    }

    /// A member's role.
    pub(crate) fn standing(&self, member: u64) -> Standing {
        if self.members.voter_ids().any(|voter| voter == member) {
            Standing::Voter
        } else if self.has(member) {
            Standing::Learner
        } else {
            Standing::Unknown
        }
    }

    /// Whether `member` is the only voter.
    pub(crate) fn is_sole_voter(&self, member: u64) -> bool {
        self.members.voter_ids().eq([member])
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::types::{Peer, log_id};

    fn membership(voters: &[u64], learners: &[u64]) -> Membership {
        let peers = voters
            .iter()
            .chain(learners)
            .map(|id| (*id, Peer::default()));
        Membership::new(
            vec![voters.iter().copied().collect()],
            peers.collect::<std::collections::BTreeMap<_, _>>(),
        )
        .unwrap()
    }

    #[test]
    fn a_removed_member_has_departed_and_a_demoted_voter_has_not() {
        let mut roster = Roster::default();
        roster.apply(log_id(0, 0), membership(&[1], &[]));
        roster.apply(log_id(1, 1), membership(&[1], &[2, 3]));
        assert_eq!(roster.standing(2), Standing::Learner);
        roster.apply(log_id(1, 2), membership(&[1, 2], &[3]));
        assert_eq!(roster.standing(2), Standing::Voter);
        roster.apply(log_id(1, 3), membership(&[2], &[1]));
        assert!(roster.is_sole_voter(2) && roster.has(1) && !roster.has_departed(1));
        assert!(roster.has_departed(3) && !roster.has(3));
        roster.apply(log_id(1, 4), membership(&[2], &[]));
        assert_eq!(roster.departed(), &BTreeSet::from([1, 3]));
    }
}
