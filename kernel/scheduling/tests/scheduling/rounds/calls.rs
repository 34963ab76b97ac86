//! Scheduling with framework calls.

use kelson_model::code::Code;
use kelson_model::id::Index;
use kelson_scheduler_api::{CallAnswer, Op, RefusalRow, TurnOutcome};
use kelson_scheduling::explain::explain_object;
use kelson_scheduling::round::{PlannedTurn, RoundMemory, is_no_op, overlooked_seats};
use kelson_state::command::{CallFramework, Command};

use crate::leader::{Leader, trapped};
use crate::support::world::{alone, counted, ns, seat, service, spec, through_snapshot};

fn call(verb: &str) -> CallFramework {
    CallFramework {
        framework: "service".to_owned(),
        namespace: ns("default"),
        verb: verb.to_owned(),
        arguments: r#"{"n":1}"#.to_owned(),
    }
}

/// One whose cluster knows calls, and whose seat has nothing to do.
fn leader() -> Leader {
    let mut leader = Leader::new();
    leader.world.serve(&service("web"), spec("a", 1));
    leader.settle();
    leader
}

fn ask(leader: &mut Leader, verb: &str) -> Index {
    leader.world.done(Command::CallFramework(call(verb)));
    leader.world.state.index
}

fn reply(call: Index, text: &str) -> Op {
    let answer = CallAnswer {
        is_done: true,
        text: text.to_owned(),
    };
    Op::Reply { call, answer }
}

/// Commits a turn as a leader does.
fn commit(leader: &mut Leader, turn: &PlannedTurn, ops: Vec<Op>) -> Vec<RefusalRow> {
    let outcome = TurnOutcome {
        operations: ops.into_iter().map(alone).collect(),
        ..TurnOutcome::default()
    };
    let seat = &turn.request.seat;
    assert!(!is_no_op(
        &leader.world.state,
        seat,
        &outcome,
        leader.world.now
    ));
    let refusals = counted(leader.world.apply(turn.commit(outcome, &leader.memory)));
    leader.memory.turn_succeeded(turn, &leader.world.state);
    refusals
}

fn shown(turn: &PlannedTurn) -> Vec<Index> {
    turn.request.calls.iter().map(|call| call.id).collect()
}

#[test]
fn a_call_asks_its_seat_once_and_is_there_until_its_one_answer() {
    let mut leader = leader();
    let first = ask(&mut leader, "feed");
    let turn = leader.one();
    let reported = turn.request.calls.first().unwrap();
    assert_eq!((reported.id, reported.verb.as_str()), (first, "feed"));
    assert_eq!(&*reported.arguments, r#"{"n":1}"#);
    commit(&mut leader, &turn, Vec::new());
    assert!(leader.is_quiet(), "it may take its time");
    let second = ask(&mut leader, "sing");
    let turn = leader.one();
    assert_eq!(shown(&turn), [first, second]);
    let answers = vec![reply(first, "1"), reply(first, "2"), reply(Index(1), "3")];
    let refusals = commit(&mut leader, &turn, answers);
    let refused: Vec<u64> = refusals.iter().map(|row| row.subject).collect();
    assert_eq!(refused, [first.0, 1]);
    let state = &leader.world.state;
    let answers = state.seats[&seat("default")].calls.values();
    let answers: Vec<Option<&str>> = answers
        .map(|call| Some(call.answer.as_ref()?.text.as_str()))
        .collect();
    assert_eq!(answers, [Some("1"), None]);
    assert!(through_snapshot(state) == *state);
    let turn = leader.one();
    assert_eq!(shown(&turn), [second]);
}

#[test]
fn a_call_that_aborts_turns_backs_off_and_blocks_nothing_else() {
    let mut leader = leader();
    ask(&mut leader, "trap");
    let (mut reported, mut others) = (Vec::new(), Vec::new());
    for second in 0..20 {
        if let Some(turn) = leader.plan().turns.first() {
            if turn.request.calls.is_empty() {
                commit(&mut leader, turn, Vec::new());
                others.push(second);
            } else {
                let now = leader.world.now;
                leader.memory.turn_aborted(turn, &trapped(), now);
                reported.push(second);
            }
        }
        leader.world.wait(1000);
    }
    assert_eq!(reported, [0, 2, 5, 10, 19]);
    assert_eq!(others, [1, 3, 6, 11]);
}

/// What a scheduler does with the calls that a turn is shown: it answers these, or traps.
type Answers = Option<Vec<Index>>;

/// Plays the turns of so many seconds. Gives the second and the calls of each that was shown some.
fn play(
    leader: &mut Leader,
    seconds: u64,
    scheduler: impl Fn(&[Index]) -> Answers,
) -> Vec<(u64, Vec<Index>)> {
    let mut all = Vec::new();
    for second in 0..seconds {
        while let Some(turn) = leader.plan().turns.first() {
            let (calls, now) = (shown(turn), leader.world.now);
            if let Some(answers) = scheduler(&calls) {
                let answers = answers.iter().map(|call| alone(reply(*call, "1")));
                let outcome = TurnOutcome {
                    operations: answers.collect(),
                    ..TurnOutcome::default()
                };
                counted(leader.world.apply(turn.commit(outcome, &leader.memory)));
                leader.memory.turn_succeeded(turn, &leader.world.state);
            } else {
                leader.memory.turn_aborted(turn, &trapped(), now);
            }
            all.extend(calls.first().map(|_| (second, calls.clone())));
        }
        let (round, world) = (leader.plan(), &leader.world);
        let overlooked = overlooked_seats(&world.state, &leader.memory, &round, world.now);
        assert!(overlooked.is_empty(), "{overlooked:?}");
        leader.world.wait(1000);
    }
    all
}

/// A scheduler that traps over one call, and answers all others.
fn tripping(trap: Index) -> impl Fn(&[Index]) -> Answers {
    move |calls| (!calls.contains(&trap)).then(|| calls.to_vec())
}

#[test]
fn a_call_that_aborts_turns_blocks_no_simultaneous_or_later_call() {
    let mut leader = leader();
    let [before, trap, after] = ["feed", "trap", "sing"].map(|verb| ask(&mut leader, verb));
    let reported = [
        (0, vec![before, trap, after]),
        (1, vec![before]),
        (1, vec![trap]),
        (2, vec![after]),
        (3, vec![trap]),
    ];
    assert_eq!(play(&mut leader, 5, tripping(trap)), reported);
    let later = ask(&mut leader, "feed");
    assert_eq!(play(&mut leader, 1, tripping(trap)), [(0, vec![later])]);
    // Once the call has expired, all is as before.
    play(&mut leader, 700, tripping(trap));
    let state = &leader.world.state;
    assert_eq!(leader.memory.failing(state, &seat("default")), None);
    assert_eq!(leader.plan().wake_at, None);
}

#[test]
fn calls_that_abort_turns_only_together_back_off() {
    let mut leader = leader();
    ask(&mut leader, "feed");
    ask(&mut leader, "sing");
    let reported = play(&mut leader, 20, |calls| (calls.len() < 2).then(Vec::new));
    let together = reported.iter().filter(|(_, calls)| calls.len() == 2);
    let seconds: Vec<u64> = together.map(|(second, _)| *second).collect();
    assert_eq!(seconds, [0, 2, 5, 10, 19]);
    let failing = leader
        .memory
        .delivery_failure(&leader.world.state, &seat("default"));
    assert_eq!(failing.unwrap().strikes, 5);
}

#[test]
fn a_call_whose_turn_aborted_for_another_cause_is_not_tied_to_one_that_traps() {
    let mut leader = leader();
    let trap = ask(&mut leader, "trap");
    play(&mut leader, 40, tripping(trap));
    let unlucky = ask(&mut leader, "feed");
    assert_eq!(play(&mut leader, 1, |_| None), [(0, vec![unlucky])]);
    assert_eq!(play(&mut leader, 1, tripping(trap)), [(0, vec![unlucky])]);
}

#[test]
fn a_slow_call_is_shown_again_after_turns_without_it() {
    let mut leader = leader();
    let slow = ask(&mut leader, "feed");
    play(&mut leader, 1, |_| Some(Vec::new()));
    let trap = ask(&mut leader, "trap");
    let never = |calls: &[Index]| (!calls.contains(&trap)).then(Vec::new);
    play(&mut leader, 5, never);
    assert_eq!(
        play(&mut leader, 4, never),
        [(1, vec![trap]), (2, vec![slow])]
    );
}

#[test]
fn a_call_that_was_overtaken_is_shown_after_a_reset_and_by_the_next_leader() {
    let mut leader = leader();
    let trap = ask(&mut leader, "trap");
    for is_reset in [true, false] {
        ask(&mut leader, "feed");
        play(&mut leader, 30, tripping(trap));
        match is_reset {
            true => leader.memory.reset(&seat("default")),
            false => leader.memory = RoundMemory::default(),
        }
        assert_eq!(play(&mut leader, 1, tripping(trap)), [(0, vec![trap])]);
    }
}

#[test]
fn why_reports_a_call_that_aborts_turns_until_one_is_answered() {
    let mut leader = leader();
    let is_reported = |leader: &Leader| {
        let world = &leader.world;
        let lines = explain_object(&world.state, &leader.memory, &service("web"), world.now);
        let mut lines = lines.unwrap().into_iter();
        lines.any(|line| line.reason == "SchedulerDoesNotHear")
    };
    let call = ask(&mut leader, "trap");
    let (turn, now) = (leader.one(), leader.world.now);
    leader.memory.turn_aborted(&turn, &trapped(), now);
    leader.world.wait(1000);
    let without_it = leader.one();
    commit(&mut leader, &without_it, Vec::new());
    assert!(is_reported(&leader));
    leader.world.wait(1000);
    let turn = leader.one();
    commit(&mut leader, &turn, vec![reply(call, "1")]);
    assert!(!is_reported(&leader));
}

#[test]
fn pending_calls_are_limited_and_expire_after_ten_minutes() {
    let mut leader = leader();
    for _ in 0..64 {
        ask(&mut leader, "feed");
    }
    let one_more = Command::CallFramework(call("feed"));
    let refusal = leader.world.refused(one_more);
    assert_eq!(refusal.code, Code::RequestLimitExceeded);
    leader.world.wait(600_000);
    let newest = ask(&mut leader, "feed");
    assert_eq!(shown(&leader.one()), [newest]);
}

#[test]
fn a_call_that_is_too_long_or_has_no_framework_or_namespace_is_refused() {
    let mut leader = leader();
    let arguments = "1".repeat((64 << 10) + 1);
    let long = CallFramework {
        arguments,
        ..call("feed")
    };
    let framework = "nobody".to_owned();
    let unknown = CallFramework {
        framework,
        ..call("feed")
    };
    let nowhere = CallFramework {
        namespace: ns("nowhere"),
        ..call("feed")
    };
    for (call, code) in [
        (long, Code::RequestLimitExceeded),
        (unknown, Code::NoSuchObject),
        (nowhere, Code::NoSuchObject),
    ] {
        let refusal = leader.world.refused(Command::CallFramework(call));
        assert_eq!(refusal.code, code);
    }
}
