//! Rebalances agent sessions across members.
//!
//! Agents leave a failed member and would never return. After a few restarts all would be on one
//! member, whose loss would make the whole fleet reattach simultaneously.

use std::collections::BTreeMap;
use std::time::Duration;

use kelson_proto::v1;
use tokio::time::Instant;

use kelson_kernel_raft::{MAX_CAUGHT_UP_LAG, MemberView, Role};

/// A member may exceed its share by one part in this many, plus `TOLERANCE_AGENTS`.
const TOLERANCE_DIVISOR: usize = 20;
const TOLERANCE_AGENTS: usize = 2;
/// Maximum agents moved per reply.
const MAX_MOVES: usize = 100;
/// Each reply moves one in this many of the movable agents, since earlier moves may be in flight.
const STEP_DIVISOR: usize = 8;

/// The leader's state for rebalancing.
#[derive(Debug, Default)]
pub(crate) struct SessionRebalancer {
    /// When each member was last seen as a non-voter, unreachable or lagging.
    unhealthy: BTreeMap<u64, Instant>,
}

impl SessionRebalancer {
    /// The members that may receive agents. They must have been healthy for a whole lease, so that
    /// a flapping member is not refilled.
    pub(crate) fn stable<'a>(
        &mut self,
        members: &'a [MemberView],
        lease: Duration,
        now: Instant,
    ) -> Vec<&'a MemberView> {
        let last = members.iter().filter_map(|one| one.matched).max();
        let is_healthy = |one: &MemberView| {
            let lag = last.zip(one.matched).map(|(last, at)| last - at);
            one.role == Role::Voter
                && one.is_reachable == Some(true)
                && lag.is_some_and(|lag| lag <= MAX_CAUGHT_UP_LAG)
        };
        self.unhealthy.retain(|_, at| now - *at < lease);
        let unhealthy = members.iter().filter(|one| !is_healthy(one));
        self.unhealthy.extend(unhealthy.map(|one| (one.id, now)));
        let is_stable = |one: &&MemberView| !self.unhealthy.contains_key(&one.id);
        members.iter().filter(is_stable).collect()
    }
}

/// Chooses a target for a member's agents if it has more than its share of `all`.
///
/// *Guarantees:* underloaded members are chosen round-robin by the report's `number`, since agents
/// may be unable to reach one. The target never ends up with more agents than the source, so moves
/// do not oscillate.
pub(crate) fn plan_move(
    member: u64,
    number: u64,
    stable: &[&MemberView],
    all: usize,
    count: impl Fn(u64) -> usize,
) -> Option<v1::MoveAgents> {
    let share = all.div_ceil(stable.len().max(1));
    let own = count(member);
    if own <= share + share / TOLERANCE_DIVISOR + TOLERANCE_AGENTS {
        return None;
    }
    let mut targets = stable.iter().filter(|one| count(one.id) < share);
    let turn = usize::try_from(number).unwrap_or_default();
    let target = targets.nth(turn.checked_rem(targets.clone().count())?)?;
    let capacity = (own - count(target.id)) / 2;
    let narrow = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    Some(v1::MoveAgents {
        to: Some(v1::Elsewhere {
            address: target.address.clone(),
            room: narrow(capacity),
        }),
        count: narrow(capacity.div_ceil(STEP_DIVISOR).min(MAX_MOVES)),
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

    /// Moves multiplexed groups of this size as requested, until none would move.
    fn settle(members: &[MemberView], mut counts: [usize; 3], group: usize) -> [usize; 3] {
        let all = counts.iter().sum();
        let stable = SessionRebalancer::default().stable(members, LEASE, Instant::now());
        for _ in 0..1_000 {
            let before = counts;
            for (from, number) in (0..6).map(|turn| (turn / 2, turn as u64)) {
                let count = |id| counts[id as usize];
                let Some(asked) = plan_move(from as u64, number, &stable, all, count) else {
                    continue;
                };
                let to = asked.to.unwrap();
                assert!(asked.count as usize <= MAX_MOVES);
                if group <= to.room as usize {
                    let moved = (asked.count as usize).next_multiple_of(group);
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
    fn agents_converge_to_within_five_percent_of_an_even_share() {
        for group in [1, 20] {
            let counts = settle(&three(), [40_000, 0, 0], group);
            assert!(counts.iter().all(|count| *count <= 14_002), "{counts:?}");
        }
    }

    #[test]
    fn a_small_surplus_or_a_group_that_would_overload_the_target_stays() {
        assert_eq!(settle(&three(), [4, 0, 0], 1), [4, 0, 0]);
        assert_eq!(settle(&three(), [500, 0, 0], 500), [500, 0, 0]);
    }

    #[test]
    fn unreachable_lagging_and_non_voting_members_receive_no_agents() {
        let faults: [fn(&mut MemberView); 3] = [
            |one| one.is_reachable = Some(false),
            |one| one.matched = Some(5_000 - MAX_CAUGHT_UP_LAG - 1),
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
    fn the_first_member_to_report_to_a_new_leader_keeps_its_share() {
        let count = |id| if id == 1 { 1_000 } else { 0 };
        let members = three();
        let stable = Vec::from_iter(&members);
        assert_eq!(plan_move(1, 1, &stable, 3_000, count), None);
    }

    #[test]
    fn underloaded_members_are_chosen_round_robin() {
        let (members, count) = (three(), |id| [1, 2, 30][id as usize]);
        let stable = Vec::from_iter(&members);
        let named = |number| plan_move(2, number, &stable, 33, count).unwrap().to;
        assert_eq!([1, 2].map(|it| named(it).unwrap().address), ["1", "0"]);
    }

    #[test]
    fn a_member_that_was_silent_gets_agents_again_after_a_lease() {
        let (mut rebalancer, mut members, begun) =
            (SessionRebalancer::default(), three(), Instant::now());
        members[1].is_reachable = Some(false);
        rebalancer.stable(&members, LEASE, begun);
        let stable =
            [LEASE / 2, LEASE].map(|it| rebalancer.stable(&three(), LEASE, begun + it).len());
        assert_eq!(stable, [2, 3]);
    }
}
