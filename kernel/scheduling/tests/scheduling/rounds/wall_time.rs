//! Wall time: what turns are told of it, and when somebody is woken who waits for it, while clocks
//! are set forth and back.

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

/// Says what the clock of whoever leads shows now.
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
    leader.count(&turn, |wish| wish.wake_at_wall = Some(WallTime(TWO)));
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
fn who_waits_for_a_wall_time_is_woken_once_when_clocks_show_it_however_they_are_set() {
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
fn whoever_leads_next_tells_the_same_wall_time_and_wakes_at_the_same_moment() {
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
fn a_wish_for_a_wall_time_is_written_when_it_is_new_and_when_it_is_over_early() {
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
fn of_two_wishes_the_earlier_one_counts_and_one_for_the_past_is_soon() {
    let mut leader = waiting();
    let mut wish = |at: u64, wall: u64| {
        let now = leader.world.now;
        let turn = CommitTurn {
            wake_at: Some(now.after(Millis(at))),
            wake_at_wall: Some(WallTime(wall)),
            ..leader.world.turn(&seat("default"))
        };
        counted(leader.world.apply(Command::CommitTurn(turn)));
        rest(&mut leader)
    };
    assert_eq!(wish(5000, TWO), Some(Millis(5000)));
    assert_eq!(wish(2 * HOUR, TWO), Some(Millis(HOUR)));
    assert_eq!(wish(5000, TWO - 2 * HOUR), Some(Millis(10)));
}

#[test]
fn people_are_told_when_wall_time_was_set_again() {
    let mut leader = waiting();
    let told = |leader: &Leader| {
        let events = leader.world.state.events.iter();
        let told = events.filter(|event| event.reason == "ClockSet");
        told.map(|event| event.message.clone()).collect::<Vec<_>>()
    };
    assert!(told(&leader).is_empty(), "it was set for the first time");
    set(&mut leader, TWO);
    let message =
        "the schedulers' clock was set to 2023-11-15T02:00:00Z (was 2023-11-15T01:00:00Z)";
    assert_eq!(told(&leader), [message]);
}
