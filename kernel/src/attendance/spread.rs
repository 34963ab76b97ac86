//! Spreading: which member has too many agents, and where some of them are to go.
//!
//! Agents leave a member that fails, and would never come back: after a few restarts all are on
//! one, and its loss has the whole fleet attach at once.

use kelson_proto::v1;

use crate::raft::{CAUGHT_UP, MemberView, Role};

/// A member keeps this part of its share on top of it, and `FEW` more.
const TOLERATED: usize = 20;
const FEW: usize = 2;
/// Agents that one answer of the leader asks to go, at most.
const MOST_ASKED: usize = 100;
/// It asks for this part of those that could go: the last ones may still be on their way.
const STEP: usize = 8;

/// Says where agents of a member are to go, if it has more than its share of `all`.
///
/// *Guarantees:* the target is the voter with the fewest agents of those that answer the leader and
/// keep up with it; whoever goes there leaves it with no more than this member keeps, so nobody
/// goes back and forth.
pub(super) fn plan_move(
    member: u64,
    members: &[MemberView],
    all: usize,
    count: impl Fn(u64) -> usize,
) -> Option<v1::MoveAgents> {
    let last = members.iter().filter_map(|one| one.matched).max()?;
    let is_fit = |one: &&MemberView| {
        one.role == Role::Voter
            && one.is_reachable == Some(true)
            && one.matched.is_some_and(|at| last - at <= CAUGHT_UP)
    };
    let fit = members.iter().filter(is_fit);
    let target = fit.clone().min_by_key(|one| count(one.id))?;
    let share = all.div_ceil(fit.count());
    let own = count(member);
    if own <= share + share / TOLERATED + FEW {
        return None;
    }
    let room = (own - count(target.id)) / 2;
    let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    Some(v1::MoveAgents {
        to: Some(v1::Elsewhere {
            address: target.address.clone(),
            room: number(room),
        }),
        count: number(room.div_ceil(STEP).min(MOST_ASKED)),
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use super::*;

    fn three() -> Vec<MemberView> {
        let view = |id| MemberView {
            id,
            address: id.to_string(),
            role: Role::Voter,
            matched: Some(5_000),
            is_leader: id == 0,
            is_reachable: Some(true),
            clock_ahead: None,
        };
        (0..3).map(view).collect()
    }

    /// Lets racks of this size go where they are asked to, until nobody is asked who would.
    fn settle(members: &[MemberView], mut counts: [usize; 3], rack: usize) -> [usize; 3] {
        let all = counts.iter().sum();
        for _ in 0..1_000 {
            let before = counts;
            for from in 0..3 {
                let Some(asked) = plan_move(from as u64, members, all, |id| counts[id as usize])
                else {
                    continue;
                };
                let to = asked.to.unwrap();
                assert!(asked.count as usize <= MOST_ASKED);
                if rack <= to.room as usize {
                    let moved = (asked.count as usize).next_multiple_of(rack);
                    counts[from] -= moved;
                    counts[to.address.parse::<usize>().unwrap()] += moved;
                }
            }
            if counts == before {
                return counts;
            }
        }
        unreachable!("they go back and forth: {counts:?}")
    }

    #[test]
    fn agents_of_one_member_come_to_rest_on_all_within_a_twentieth_of_their_share() {
        for rack in [1, 20] {
            let counts = settle(&three(), [40_000, 0, 0], rack);
            assert!(counts.iter().all(|count| *count <= 14_002), "{counts:?}");
        }
    }

    #[test]
    fn a_few_agents_stay_and_so_does_a_rack_that_would_crowd_the_next_member() {
        assert_eq!(settle(&three(), [4, 0, 0], 1), [4, 0, 0]);
        assert_eq!(settle(&three(), [500, 0, 0], 500), [500, 0, 0]);
    }

    #[test]
    fn nobody_is_sent_to_a_member_that_is_silent_or_behind_or_has_no_vote() {
        let faults: [fn(&mut MemberView); 3] = [
            |one| one.is_reachable = Some(false),
            |one| one.matched = Some(5_000 - CAUGHT_UP - 1),
            |one| one.role = Role::Learner,
        ];
        for fault in faults {
            let mut members = three();
            fault(&mut members[1]);
            let counts = settle(&members, [1_000, 0, 0], 1);
            assert!(counts[1] == 0 && counts[2] > 470, "{counts:?}");
        }
    }

    #[test]
    fn the_first_member_that_tells_a_new_leader_of_its_share_keeps_it() {
        let count = |id| if id == 1 { 1_000 } else { 0 };
        assert_eq!(plan_move(1, &three(), 3_000, count), None);
    }
}
