//! What was refused is shown in the next turn, and a scheduler that never learns does not fill the
//! log.

use kelson_model::id::TaskId;
use kelson_scheduler_api::Op;

use crate::leader::Leader;
use crate::support::world::{alone, service, spec};

fn illegal() -> Op {
    Op::Forget { task: TaskId(99) }
}

#[test]
fn a_refusal_is_shown_immediately() {
    let mut leader = Leader::new();
    leader.world.serve(&service("web"), spec("a", 1));
    let turn = leader.one();
    leader.count(&turn, |request| request.operations = vec![alone(illegal())]);
    let turn = leader.one();
    assert_eq!(turn.request.refusals.len(), 1);
    leader.count(&turn, |_| {});
    assert!(leader.is_quiet());
}

#[test]
fn turns_that_are_refused_again_and_again_come_ever_later() {
    let mut leader = Leader::new();
    leader.world.serve(&service("web"), spec("a", 1));
    let turn = leader.one();
    leader.count(&turn, |request| request.operations = vec![alone(illegal())]);
    for pause in [0, 1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000] {
        if pause > 0 {
            let due = leader.world.now.0 + pause;
            let round = leader.plan();
            assert!(round.turns.is_empty());
            assert_eq!(round.wake_at.map(|at| at.0), Some(due));
            leader.world.wait(pause);
        }
        let turn = leader.one();
        leader.count(&turn, |request| request.operations = vec![alone(illegal())]);
    }
    assert!(leader.is_quiet());
    leader.world.wait(60_000);
    let turn = leader.one();
    leader.count(&turn, |_| {});
    assert!(leader.is_quiet());
}

#[test]
fn the_same_refusal_comes_ever_later_though_other_turns_are_in_between() {
    let mut leader = Leader::new();
    leader.world.serve(&service("web"), spec("a", 1));
    let mut turn = leader.one();
    let mut count = 1;
    // How long it takes until a refusal is shown to a turn that asks for nothing.
    let mut refuse = |leader: &mut Leader, task: u64| {
        let op = Op::Forget { task: TaskId(task) };
        leader.count(&turn, |request| request.operations = vec![alone(op)]);
        let (round, now) = (leader.plan(), leader.world.now);
        let (pause, shown) = match round.turns.first() {
            Some(shown) => (0, shown.clone()),
            None => {
                let pause = round.wake_at.unwrap().0 - now.0;
                leader.world.wait(pause);
                (pause, leader.one())
            }
        };
        leader.count(&shown, |_| {});
        count += 1;
        leader.world.serve(&service("web"), spec("a", count));
        turn = leader.one();
        pause
    };
    let pauses = [99; 11].map(|task| refuse(&mut leader, task));
    assert_eq!(pauses, [0, 0, 0, 0, 0, 0, 0, 0, 1000, 2000, 4000]);
    leader.world.wait(100_000);
    assert_eq!(refuse(&mut leader, 99), 8000);
    leader.world.wait(120_001);
    assert_eq!(refuse(&mut leader, 99), 0);
    let others: Vec<u64> = (100..120).map(|task| refuse(&mut leader, task)).collect();
    assert_eq!(others, [0; 20]);
}

#[test]
fn a_change_brings_refusals_along_before_their_time() {
    let mut leader = Leader::new();
    leader.world.serve(&service("web"), spec("a", 1));
    for _ in 0..2 {
        let turn = leader.one();
        leader.count(&turn, |request| request.operations = vec![alone(illegal())]);
    }
    assert!(leader.is_quiet());
    leader.world.serve(&service("web"), spec("a", 2));
    assert_eq!(leader.one().request.refusals.len(), 1);
}
