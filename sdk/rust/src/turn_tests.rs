#![expect(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::testing::{Asked, Stage};

/// The committed operations of a turn, and whether the key `it` exists afterwards. Task 13 can
/// receive no message.
fn after(ask: impl FnOnce(&mut Turn<'_>)) -> (Asked, bool) {
    let (mut stage, draft) = (Stage::default(), Draft::default());
    stage.deaf.insert(13);
    let mut turn = Turn::new(&stage, &draft, 0, 0, 1, Vec::new(), Vec::new());
    ask(&mut turn);
    turn.flush(&mut DemandSync::default()).unwrap();
    (stage.take(), stage.pair("it").is_some())
}

#[test]
fn what_is_written_alone_goes_over_an_earlier_group() {
    let (_, is_there) = after(|turn| {
        turn.together(|turn| turn.set_state("it", b"old"));
        turn.delete_state("it");
    });
    assert!(!is_there);
}

#[test]
fn what_is_written_alone_is_refused_with_an_earlier_group_only_where_that_is_a_call() {
    for calls in [0, 1] {
        let (_, is_there) = after(|turn| {
            turn.together(|turn| {
                turn.set_state("it", b"old");
                turn.send(13, &Value::Null);
            });
            turn.groups_of_calls = calls;
            turn.set_state("it", b"new");
        });
        assert_eq!(is_there, calls == 0);
    }
}

#[test]
fn a_group_writes_over_one_that_was_within_it() {
    let (_, is_there) = after(|turn| {
        turn.together(|turn| {
            turn.together(|turn| turn.delete_state("it"));
            turn.set_state("it", b"new");
        });
    });
    assert!(is_there);
}

#[test]
fn a_task_is_forgotten_behind_the_groups_that_have_named_it() {
    let (asked, _) = after(|turn| {
        turn.together(|turn| {
            turn.kill(1, KillReason::Replaced);
            turn.forget(2);
        });
        (1..=3).for_each(|task| turn.forget(task));
    });
    assert_eq!(asked.forgets, [3, 2, 1, 2]);
}
