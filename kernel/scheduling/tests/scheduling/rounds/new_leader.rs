//! A new leader resumes from the cursors in the state.

use kelson_model::object::{Health, RolloutState};
use kelson_scheduler_api::Op;
use kelson_scheduling::round::{PlannedTurn, RoundMemory, overlooked_seats, plan_standby};

use crate::leader::{Leader, trapped};
use crate::support::world::{alone, seat, service_in, spec, through_snapshot};

/// Two seats that have seen their Service and set its status.
fn two() -> Leader {
    let mut leader = Leader::new();
    for namespace in ["a", "b"] {
        serve(&mut leader, namespace, "first");
    }
    let turns = leader.plan().turns;
    assert_eq!(turns.len(), 2);
    turns.iter().for_each(|turn| answer(&mut leader, turn));
    leader
}

/// Gives the Service of a namespace a new specification.
fn serve(leader: &mut Leader, namespace: &str, command: &str) {
    let web = service_in(namespace, "web");
    leader.world.serve(&web, spec(command, 1));
}

/// Ends a turn with a status, which its scheduler does not see itself.
fn answer(leader: &mut Leader, turn: &PlannedTurn) {
    let web = service_in(turn.request.seat.namespace.as_str(), "web");
    let reported = Op::SetStatus {
        workload: leader.world.workload(&web),
        generation: 1,
        health: Health::Progressing,
        rollout: RolloutState::Progressing,
        reason: String::new(),
        message: format!("as of turn {}", turn.request.turn_no),
    };
    leader.count(turn, |request| request.operations = vec![alone(reported)]);
}

/// Another member leads from here on, which has the state from a snapshot.
fn fail_over(leader: &mut Leader) {
    leader.world.state = through_snapshot(&leader.world.state);
    leader.memory = RoundMemory::default();
}

/// Whether the new leader correctly runs no turn.
fn is_at_rest(leader: &mut Leader) -> bool {
    let round = leader.plan();
    let (world, memory) = (&leader.world, &leader.memory);
    let overlooked = overlooked_seats(&world.state, memory, &round, world.now);
    assert_eq!(overlooked, [] as [String; 0]);
    round.turns.is_empty()
}

#[test]
fn a_seat_is_shown_its_changes_and_gets_no_turn_without_any() {
    let mut leader = two();
    fail_over(&mut leader);
    assert!(is_at_rest(&mut leader));
    let api = leader.world.serve(&service_in("b", "api"), spec("a", 1));
    fail_over(&mut leader);
    let turn = leader.one();
    assert_eq!(turn.request.seat, seat("b"));
    let shown = &turn.request.changed.workloads;
    assert_eq!((shown.len(), shown[0].id), (1, api));
}

#[test]
fn what_a_silent_turn_was_shown_is_shown_once_more_until_any_other_turn_counts() {
    let mut leader = two();
    let agent = leader.world.agent(4, 1024);
    let task = leader.world.launch(&service_in("a", "web"), 0, agent);
    for _ in 0..2 {
        let turn = leader.one();
        assert_eq!(turn.request.seat, seat("a"));
        let shown = &turn.request.changed;
        assert_eq!((shown.tasks.len(), shown.tasks[0].id), (1, task));
        assert!(shown.workloads.is_empty(), "its row is as it was");
        leader.nothing(&turn);
        assert!(leader.is_quiet());
        fail_over(&mut leader);
    }
    let turn = leader.one();
    leader.nothing(&turn);
    serve(&mut leader, "b", "second");
    let turn = leader.one();
    answer(&mut leader, &turn);
    fail_over(&mut leader);
    assert!(is_at_rest(&mut leader));
}

#[test]
fn what_a_turn_was_shown_that_has_not_ended_well_is_not_lost_with_its_leader() {
    for is_aborted in [false, true] {
        let mut leader = two();
        serve(&mut leader, "a", "second");
        let turn = leader.one();
        if is_aborted {
            let now = leader.world.now;
            leader.memory.turn_aborted(&turn, &trapped(), now);
        }
        for command in ["second", "third"] {
            serve(&mut leader, "b", command);
            let other = leader.one();
            answer(&mut leader, &other);
        }
        fail_over(&mut leader);
        let again = leader.one();
        assert_eq!(again.request.seat, seat("a"));
        assert_eq!(again.request.changed, turn.request.changed);
    }
}

#[test]
fn a_standby_instance_gets_what_the_old_leader_delivered_since_and_is_stale_after_a_commit() {
    let mut leader = two();
    let standbys = ["a", "b"].map(|it| {
        let (_, point) = plan_standby(&leader.world.state, &seat(it)).unwrap();
        (seat(it), point)
    });
    let api = leader.world.serve(&service_in("a", "api"), spec("a", 1));
    let turn = leader.one();
    leader.nothing(&turn);
    serve(&mut leader, "b", "second");
    let turn = leader.one();
    answer(&mut leader, &turn);
    fail_over(&mut leader);
    assert!(is_at_rest(&mut leader));

    leader.memory = RoundMemory::with_standbys(standbys);
    let round = leader.plan();
    assert_eq!(round.stale_instances, [seat("b")]);
    assert_eq!(round.turns.len(), 1);
    let shown = &round.turns[0].request.changed.workloads;
    assert_eq!((shown.len(), shown[0].id), (1, api));
}
