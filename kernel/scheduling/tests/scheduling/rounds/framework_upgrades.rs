//! Scheduling with framework upgrades.

use kelson_model::request::SkipWorkload;
use kelson_scheduler_api::{SeatView, TurnError, TurnOutcome};
use kelson_scheduling::round::{RoundMemory, is_no_op, plan_round};
use kelson_scheduling::view::StateView;
use kelson_state::Reply;
use kelson_state::command::{CallFramework, Command};
use kelson_state::record::MAX_STRIKES;

use crate::support::framework_upgrades::{PROBATION, end, flock, on_probation, seat, turn};
use crate::support::world::{counted, desired, ns, spec};

#[test]
fn a_probation_lasts_its_time_and_until_each_seat_has_had_a_turn() {
    let (mut world, _) = on_probation(0);
    let silence = TurnOutcome::default();
    assert!(!is_no_op(&world.state, &seat(), &silence, world.now));
    world.wait(PROBATION);
    world.refused(end(&world, None));
    counted(turn(&mut world, Vec::new(), &[]));
    assert!(is_no_op(&world.state, &seat(), &silence, world.now));
    world.done(end(&world, None));
    assert!(world.state.seats[&seat()].pairs_before.is_empty());
    let (mut world, _) = on_probation(0);
    counted(turn(&mut world, Vec::new(), &[]));
    world.wait(PROBATION - 1);
    world.refused(end(&world, None));
}

#[test]
fn turns_that_fail_on_messages_are_strikes_although_others_commit_in_between() {
    let (mut world, _) = on_probation(0);
    world.done(Command::CallFramework(CallFramework {
        framework: "birds".to_owned(),
        namespace: ns("shop"),
        verb: "feed".to_owned(),
        arguments: "null".into(),
    }));
    let mut memory = RoundMemory::default();
    for _ in 0..60 {
        let turns = plan_round(&world.state, &mut memory, world.now).turns;
        for turn in turns {
            match turn.request.calls.is_empty() {
                true => memory.turn_succeeded(&turn, &world.state),
                false => {
                    memory.turn_aborted(&turn, &TurnError::OutOfFuel { call: "turn" }, world.now)
                }
            }
        }
        world.wait(500);
    }
    assert_eq!(
        memory.failing(&world.state, &seat()).unwrap().strikes,
        MAX_STRIKES
    );
}

#[test]
fn a_guard_that_is_tripped_is_no_strike() {
    let (mut world, _) = on_probation(0);
    let mut memory = RoundMemory::default();
    let call = "turn";
    for fault in [TurnError::OutOfFuel { call }, TurnError::TimedOut { call }] {
        let round = plan_round(&world.state, &mut memory, world.now);
        let own = round.turns.iter().find(|it| it.request.seat == seat());
        memory.turn_aborted(own.unwrap(), &fault, world.now);
        world.wait(10_000);
    }
    let pause = &memory.pauses()[&seat()];
    assert_eq!((pause.failures, pause.strikes), (2, 1));
}

#[test]
fn a_workload_that_is_skipped_has_rows_and_no_specification_until_it_changes() {
    let (mut world, _) = on_probation(0);
    let skip = |name: &str| {
        Command::SkipWorkload(SkipWorkload {
            object: flock(name),
            skips: true,
        })
    };
    let mut memory = RoundMemory::default();
    plan_round(&world.state, &mut memory, world.now);
    world.done(skip("tits"));
    assert_eq!(
        plan_round(&world.state, &mut memory, world.now).stale_instances,
        [seat()]
    );
    let (view, workload) = (
        StateView::new(&world.state, &seat()),
        world.workload(&flock("tits")),
    );
    assert_eq!(
        (view.spec(workload, 1), view.all_rows().tasks.len()),
        (None, 2)
    );
    world.serve(&flock("tits"), spec("b", 2));
    assert!(
        StateView::new(&world.state, &seat())
            .spec(workload, 2)
            .is_some()
    );
    let names: Vec<String> = (0..200).map(|number| format!("f{number}")).collect();
    let flocks = names.iter().map(|name| desired(&flock(name), spec("a", 0)));
    world.commit(flocks.collect(), Vec::new());
    let is_done = |name: &&String| matches!(world.apply(skip(name)), Reply::Done { .. });
    assert_eq!(names.iter().filter(is_done).count(), 100);
}
