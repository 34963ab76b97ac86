//! Spreading: which member has too many agents, and where some of them are to go.
//!
//! Agents leave a member that fails, and would never come back: after a few restarts all are on
//! one, and its loss has the whole fleet attach at once.

use std::collections::BTreeMap;
use std::time::Duration;

use kelson_proto::v1;
use tokio::time::Instant;

use kelson_kernel_raft::{CAUGHT_UP, MemberView, Role};

/// A member keeps this part of its share on top of it, and `FEW` more.
const TOLERATED: usize = 20;
const FEW: usize = 2;
/// Agents that one answer of the leader asks to go, at most.
const MOST_ASKED: usize = 100;
/// It asks for this part of those that could go: the last ones may still be on their way.
const STEP: usize = 8;

/// What the leader remembers for it.
#[derive(Debug, Default)]
pub(super) struct Spread {
    /// Members that have no vote, do not answer or do not keep up, and when that was last so.
    unfit: BTreeMap<u64, Instant>,
}

impl Spread {
    /// The members that may get agents: those that have been fit for a whole lease, so that one
    /// which hangs again and again is not filled in between.
    pub(super) fn steady<'a>(
        &mut self,
        members: &'a [MemberView],
        lease: Duration,
        now: Instant,
    ) -> Vec<&'a MemberView> {
        let last = members.iter().filter_map(|one| one.matched).max();
        let is_fit = |one: &MemberView| {
            let lag = last.zip(one.matched).map(|(last, at)| last - at);
            one.role == Role::Voter
                && one.is_reachable == Some(true)
                && lag.is_some_and(|lag| lag <= CAUGHT_UP)
        };
        self.unfit.retain(|_, at| now - *at < lease);
        let unfit = members.iter().filter(|one| !is_fit(one));
        self.unfit.extend(unfit.map(|one| (one.id, now)));
        let is_steady = |one: &&MemberView| !self.unfit.contains_key(&one.id);
        members.iter().filter(is_steady).collect()
    }
}

/// Says where agents of a member are to go, if it has more than its share of `all`.
///
/// *Guarantees:* those of `steady` that have less than their share take turns, by the `number` of
/// the answer: agents may be unable to reach one. Whoever goes leaves the target with no more than
/// this member keeps, so nobody goes back and forth.
pub(super) fn plan_move(
    member: u64,
    number: u64,
    steady: &[&MemberView],
    all: usize,
    count: impl Fn(u64) -> usize,
) -> Option<v1::MoveAgents> {
    let share = all.div_ceil(steady.len().max(1));
    let own = count(member);
    if own <= share + share / TOLERATED + FEW {
        return None;
    }
    let mut targets = steady.iter().filter(|one| count(one.id) < share);
    let turn = usize::try_from(number).unwrap_or_default();
    let target = targets.nth(turn.checked_rem(targets.clone().count())?)?;
    let room = (own - count(target.id)) / 2;
    let narrow = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    Some(v1::MoveAgents {
        to: Some(v1::Elsewhere {
            address: target.address.clone(),
            room: narrow(room),
        }),
        count: narrow(room.div_ceil(STEP).min(MOST_ASKED)),
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use super::*;

    const LEASE: Duration = Duration::from_secs(10);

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
        let steady = Spread::default().steady(members, LEASE, Instant::now());
        for _ in 0..1_000 {
            let before = counts;
            for (from, number) in (0..6).map(|turn| (turn / 2, turn as u64)) {
                let count = |id| counts[id as usize];
                let Some(asked) = plan_move(from as u64, number, &steady, all, count) else {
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
        let members = three();
        let steady = Vec::from_iter(&members);
        assert_eq!(plan_move(1, 1, &steady, 3_000, count), None);
    }

    #[test]
    fn members_with_few_agents_are_named_in_turns_since_one_may_be_out_of_their_reach() {
        let (members, count) = (three(), |id| [1, 2, 30][id as usize]);
        let steady = Vec::from_iter(&members);
        let named = |number| plan_move(2, number, &steady, 33, count).unwrap().to;
        assert_eq!([1, 2].map(|it| named(it).unwrap().address), ["1", "0"]);
    }

    #[test]
    fn a_member_that_was_silent_gets_agents_again_after_a_lease() {
        let (mut spread, mut members, begun) = (Spread::default(), three(), Instant::now());
        members[1].is_reachable = Some(false);
        spread.steady(&members, LEASE, begun);
        let steady = [LEASE / 2, LEASE].map(|it| spread.steady(&three(), LEASE, begun + it).len());
        assert_eq!(steady, [2, 3]);
    }
}
