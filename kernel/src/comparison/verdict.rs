//! Who is wrong, where members hold different states.

use kelson_state::codec::StateHash;

/// What one member holds at a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Opinion {
    pub(super) member: u64,
    pub(super) is_voter: bool,
    pub(super) hash: StateHash,
}

/// What follows for the member that judges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// All that answered hold the same.
    Same,
    /// These hold something else, and it is theirs to stop.
    Others(Vec<u64>),
    /// These hold something else, and nobody can say yet who is right.
    Open(Vec<u64>),
    /// This member is wrong; that one holds what the cluster holds.
    Wrong(u64),
}

/// Judges the opinion of a member beside those of the others that answered, of so many voters.
///
/// A majority of all voters is right. Where there can be none, since all have answered and are of
/// too many opinions, whoever leads counts as right: what it decided has been carried out. As long
/// as a voter that is away could decide, nobody stops: a cluster that stands still for a doubt is
/// worse off.
pub(super) fn judge(
    own: Opinion,
    others: &[Opinion],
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
        Some(right) if right.hash == own.hash => Verdict::Others(differ),
        Some(right) => Verdict::Wrong(right.member),
        None => Verdict::Open(differ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What each member says, given what each of them holds; `None` is away. The last may be a
    /// learner.
    fn verdicts(held: &[Option<u128>], voters: usize, leader: u64) -> Vec<Option<Verdict>> {
        let opinion = |(member, hash): (u64, &Option<u128>)| {
            Some(Opinion {
                member,
                is_voter: usize::try_from(member).is_ok_and(|member| member <= voters),
                hash: StateHash((*hash)?),
            })
        };
        let all: Vec<Option<Opinion>> = (1..).zip(held).map(opinion).collect();
        let judged = all.iter().map(|own| {
            let own = (*own)?;
            let others = all.iter().flatten().copied();
            let others: Vec<_> = others.filter(|one| one.member != own.member).collect();
            Some(judge(own, &others, voters, Some(leader)))
        });
        judged.collect()
    }

    #[test]
    fn whoever_differs_from_a_majority_stops_even_if_it_leads() {
        use Verdict::{Others, Same, Wrong};
        let same = verdicts(&[Some(7), Some(7), Some(7)], 3, 1);
        assert_eq!(same, [Some(Same), Some(Same), Some(Same)]);
        let leader = verdicts(&[Some(1), Some(7), Some(7)], 3, 1);
        let others = Some(Others(vec![1]));
        assert_eq!(leader, [Some(Wrong(2)), others.clone(), others]);
        let learner = verdicts(&[Some(7), Some(1)], 1, 1);
        assert_eq!(learner, [Some(Others(vec![2])), Some(Wrong(1))]);
    }

    #[test]
    fn without_a_majority_the_leader_stays_once_all_have_answered() {
        use Verdict::{Open, Others, Wrong};
        let two = verdicts(&[Some(1), Some(7)], 2, 2);
        assert_eq!(two, [Some(Wrong(2)), Some(Others(vec![1]))]);
        let away = verdicts(&[Some(1), Some(7), None], 3, 2);
        assert_eq!(away, [Some(Open(vec![2])), Some(Open(vec![1])), None]);
        let all_differ = verdicts(&[Some(1), Some(2), Some(3)], 3, 3);
        assert_eq!(
            all_differ,
            [Some(Wrong(3)), Some(Wrong(3)), Some(Others(vec![1, 2]))]
        );
    }
}
