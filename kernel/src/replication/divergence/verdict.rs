//! Decides which members have diverged when state hashes differ.

use kelson_state::codec::StateHash;

/// One member's hash at a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MemberHash {
    pub(super) member: u64,
    pub(super) is_voter: bool,
    pub(super) hash: StateHash,
}

/// The outcome for the local member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// All responding members agree.
    Same,
    /// These members have diverged and must stop themselves.
    OthersDiverged(Vec<u64>),
    /// These members differ, but the correct state is not known yet.
    Undecided(Vec<u64>),
    /// This member has diverged. The given member has the correct state.
    Diverged(u64),
}

/// Compares a member's hash with those of the responding members.
///
/// A majority of all voters decides. If all have responded and there is no majority, the leader's
/// state wins, because its decisions have been acted on. While an absent voter could still decide,
/// no member stops: an outage would be worse than the uncertainty.
pub(super) fn judge(
    own: MemberHash,
    others: &[MemberHash],
    voters: usize,
    leader: Option<u64>,
) -> Verdict {
    let differ = others.iter().filter(|other| other.hash != own.hash);
    let differ: Vec<u64> = differ.map(|other| other.member).collect();
    if differ.is_empty() {
        return Verdict::Same;
    }
    let all = || others.iter().chain([&own]).filter(|one| one.is_voter);
    let is_majority = |hash: StateHash| all().filter(|one| one.hash == hash).count() > voters / 2;
    let right = all()
        .find(|one| is_majority(one.hash))
        .or_else(|| all().find(|one| all().count() >= voters && Some(one.member) == leader));
    match right {
        Some(right) if right.hash == own.hash => Verdict::OthersDiverged(differ),
        Some(right) => Verdict::Diverged(right.member),
        None => Verdict::Undecided(differ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each member's verdict for the given hashes. `None` is an absent member, and the last may be
    /// a learner.
    fn verdicts(held: &[Option<u128>], voters: usize, leader: u64) -> Vec<Option<Verdict>> {
        let opinion = |(member, hash): (u64, &Option<u128>)| {
            Some(MemberHash {
                member,
                is_voter: usize::try_from(member).is_ok_and(|member| member <= voters),
                hash: StateHash((*hash)?),
            })
        };
        let all: Vec<Option<MemberHash>> = (1..).zip(held).map(opinion).collect();
        let judged = all.iter().map(|own| {
            let own = (*own)?;
            let others = all.iter().flatten().copied();
            let others: Vec<_> = others.filter(|one| one.member != own.member).collect();
            Some(judge(own, &others, voters, Some(leader)))
        });
        judged.collect()
    }

    #[test]
    fn a_member_that_differs_from_the_majority_stops_even_as_leader() {
        use Verdict::{Diverged, OthersDiverged, Same};
        let same = verdicts(&[Some(7), Some(7), Some(7)], 3, 1);
        assert_eq!(same, [Some(Same), Some(Same), Some(Same)]);
        let leader = verdicts(&[Some(1), Some(7), Some(7)], 3, 1);
        let others = Some(OthersDiverged(vec![1]));
        assert_eq!(leader, [Some(Diverged(2)), others.clone(), others]);
        let learner = verdicts(&[Some(7), Some(1)], 1, 1);
        assert_eq!(learner, [Some(OthersDiverged(vec![2])), Some(Diverged(1))]);
    }

    #[test]
    fn without_a_majority_the_leader_stays_once_all_have_answered() {
        use Verdict::{Diverged, OthersDiverged, Undecided};
        let two = verdicts(&[Some(1), Some(7)], 2, 2);
        assert_eq!(two, [Some(Diverged(2)), Some(OthersDiverged(vec![1]))]);
        let away = verdicts(&[Some(1), Some(7), None], 3, 2);
        assert_eq!(
            away,
            [Some(Undecided(vec![2])), Some(Undecided(vec![1])), None]
        );
        let all_differ = verdicts(&[Some(1), Some(2), Some(3)], 3, 3);
        assert_eq!(
            all_differ,
            [
                Some(Diverged(3)),
                Some(Diverged(3)),
                Some(OthersDiverged(vec![1, 2]))
            ]
        );
    }
}
