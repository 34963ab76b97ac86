//! Wall time: what turns see of it, and when a seat that waits for it is woken, while clocks are
//! set forward and back.

use kelson_model::quantity::Millis;
use kelson_model::time::WallTime;
use kelson_scheduler_api::TurnOutcome;
use kelson_scheduling::round::{RoundMemory, is_no_op, overlooked_seats, plan_round};
use kelson_state::command::{Command, CommitTurn, SetClock};

use crate::leader::Leader;
use crate::support::world::{counted, seat, service, spec, through_snapshot};

const HOUR: u64 = 3_600_000;
/// Two o'clock of some night.
const TWO: u64 = 1_700_013_600_000;

/// Sets the leader's wall clock.
fn set(leader: &mut Leader, wall: u64) {
    let epoch = WallTime(wall - leader.world.now.0);
    leader.world.done(Command::SetClock(SetClock { epoch }));
}

/// A leader for whom it is one o'clock, with a seat that waits for two.
fn waiting() -> Leader {
    let mut leader = Leader::new();
    set(&mut leader, TWO - HOUR);
    leader.world.serve(&service("web"), spec("a", 1));
    let turn = leader.one();
    assert_eq!(turn.request.wall, WallTime(TWO - HOUR));
    leader.count(&turn, |request| request.wake_at_wall = Some(WallTime(TWO)));
    leader
}

/// How long the next round waits for.
fn rest(leader: &mut Leader) -> Option<Millis> {
    let round = leader.plan();
    let (world, memory) = (&leader.world, &leader.memory);
    let overlooked = overlooked_seats(&world.state, memory, &round, world.now);
    assert_eq!(overlooked, [] as [String; 0]);
    assert!(round.turns.is_empty());
    round.wake_at.map(|at| at.since(world.now))
}

#[test]
fn a_seat_waiting_for_a_wall_time_is_woken_once_however_clocks_are_set() {
    let mut leader = waiting();
    assert_eq!(rest(&mut leader), Some(Millis(HOUR)));
    leader.world.wait(HOUR / 2);
    assert_eq!(rest(&mut leader), Some(Millis(HOUR / 2)));
    set(&mut leader, TWO - HOUR);
    assert_eq!(rest(&mut leader), Some(Millis(HOUR)));
    set(&mut leader, TWO + HOUR);
    let turn = leader.one();
    assert_eq!(turn.request.wall, WallTime(TWO + HOUR));
    leader.nothing(&turn);
    set(&mut leader, TWO - HOUR);
    assert_eq!(rest(&mut leader), None);
    leader.world.wait(HOUR);
    assert!(leader.is_quiet(), "it is two o'clock for the second time");
}

#[test]
fn the_next_leader_has_the_same_wall_time_and_wakes_at_the_same_moment() {
    let mut leader = waiting();
    let state = through_snapshot(&leader.world.state);
    assert!(state == leader.world.state);
    leader.world.wait(HOUR);
    let [own, other] = [&leader.world.state, &state].map(|state| {
        let round = plan_round(state, &mut RoundMemory::default(), leader.world.now);
        let walls = round.turns.iter().map(|turn| turn.request.wall);
        walls.collect::<Vec<WallTime>>()
    });
    assert_eq!(own, [WallTime(TWO)]);
    assert_eq!(own, other);
}

#[test]
fn a_wall_time_request_is_written_when_it_is_new_and_when_it_ends_early() {
    let mut leader = waiting();
    let is_nothing = |leader: &Leader, wake_at_wall: Option<u64>| {
        let outcome = TurnOutcome {
            wake_at_wall: wake_at_wall.map(WallTime),
            ..TurnOutcome::default()
        };
        let world = &leader.world;
        is_no_op(&world.state, &seat("default"), &outcome, world.now)
    };
    assert!(is_nothing(&leader, Some(TWO)));
    assert!(!is_nothing(&leader, Some(TWO + 1)));
    assert!(!is_nothing(&leader, None));
    leader.world.wait(HOUR);
    assert!(is_nothing(&leader, None), "it was answered");
    assert!(!is_nothing(&leader, Some(TWO)), "once more at once");
}

#[test]
fn the_earlier_of_two_wake_ups_counts_and_one_in_the_past_is_soon() {
    let mut leader = waiting();
    let mut request_wake_up = |at: u64, wall: u64| {
        let now = leader.world.now;
        let turn = CommitTurn {
            wake_at: Some(now.after(Millis(at))),
            wake_at_wall: Some(WallTime(wall)),
            ..leader.world.turn(&seat("default"))
        };
        counted(leader.world.apply(Command::CommitTurn(turn)));
        rest(&mut leader)
    };
    assert_eq!(request_wake_up(5000, TWO), Some(Millis(5000)));
    assert_eq!(request_wake_up(2 * HOUR, TWO), Some(Millis(HOUR)));
    assert_eq!(request_wake_up(5000, TWO - 2 * HOUR), Some(Millis(10)));
}

#[test]
fn a_reset_of_wall_time_is_reported() {
    let mut leader = waiting();
    let reported = |leader: &Leader| {
        let events = leader.world.state.events.iter();
        let reported = events.filter(|event| event.reason == "ClockSet");
        reported
            .map(|event| event.message.clone())
            .collect::<Vec<_>>()
    };
    assert!(
        reported(&leader).is_empty(),
        "it was set for the first time"
    );
    set(&mut leader, TWO);
    let message =
        "the schedulers' clock was set to 2023-11-15T02:00:00Z (was 2023-11-15T01:00:00Z)";
    assert_eq!(reported(&leader), [message]);
}
