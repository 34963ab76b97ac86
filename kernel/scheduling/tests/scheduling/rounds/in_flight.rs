//! Turns in flight, changes that a seat causes itself, and that no seat is overlooked.

use std::sync::Arc;

use kelson_model::framework::Description;
use kelson_model::object::{Health, ObjectKey, RolloutState};
use kelson_model::task::TaskState;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Op, TurnOutcome};
use kelson_scheduling::round::{PlannedTurn, RoundMemory, TurnEligibility, overlooked_seats};
use kelson_state::command::{Command, CommitTurn, InstallFramework};
use serde_json::json;

use crate::allocator::namespaces::declare;
use crate::allocator::priorities::{allow, ranked};
use crate::leader::{Leader, offered, trapped, wake_up};
use crate::support::world::{
    alone, component, counted, demand, desired, install, kind, launch, ns, seat, service,
    service_in, spec,
};

/// What the round that is planned now overlooks.
fn overlooked(leader: &mut Leader) -> Vec<String> {
    let round = leader.plan();
    assert!(round.turns.is_empty());
    overlooked_seats(
        &leader.world.state,
        &leader.memory,
        &round,
        leader.world.now,
    )
}

#[test]
fn a_seat_with_a_running_turn_is_skipped_and_sees_the_changes_later() {
    let mut leader = Leader::new();
    leader.world.serve(&service("web"), spec("a", 1));
    let turn = leader.one();
    leader.world.serve(&service("web"), spec("b", 1));
    leader
        .world
        .serve(&service_in("other", "web"), spec("a", 1));
    let other = leader.one();
    assert_eq!(other.request.seat, seat("other"));
    leader.nothing(&other);
    assert!(leader.is_quiet());
    let standing =
        leader
            .memory
            .eligibility(&leader.world.state, &seat("default"), leader.world.now);
    assert!(matches!(standing, TurnEligibility::InFlight { .. }));
    leader.nothing(&turn);
    let turn = leader.one();
    assert_eq!(turn.request.changed.workloads[0].generation, 2);
    leader.nothing(&turn);
    assert_eq!(overlooked(&mut leader), [] as [String; 0]);
}

#[test]
fn a_component_that_is_still_being_loaded_keeps_its_own_seats_waiting_and_no_others() {
    let mut leader = Leader::new();
    let slow = InstallFramework {
        key: ObjectKey::new("Framework", ns("default"), "slow"),
        component: component("slow"),
        description: Description {
            name: "slow".to_owned(),
            version: "1".to_owned(),
            kinds: vec![kind("Snail", &[""])],
            config_schema: None,
        },
        ..install("1")
    };
    leader.world.done(Command::InstallFramework(Box::new(slow)));
    let snail = ObjectKey::new("Snail", ns("default"), "snail");
    leader.world.serve(&snail, spec("a", 1));
    leader.world.serve(&service("web"), spec("a", 1));
    let mut components = Arc::new([component("1")].into());
    leader.memory.set_loaded_components(Arc::clone(&components));
    let turn = leader.one();
    assert_eq!(turn.request.seat, seat("default"));
    leader.nothing(&turn);
    assert_eq!(overlooked(&mut leader), [] as [String; 0]);
    Arc::make_mut(&mut components).insert(component("slow"));
    leader.memory.set_loaded_components(components);
    assert_eq!(leader.one().request.component, component("slow"));
}

#[test]
fn capacity_offered_to_a_running_turn_is_reserved_for_it() {
    let mut leader = Leader::new();
    let agent = leader.world.agent(4, 1024);
    leader.wanting("a", 3);
    let first = leader.one();
    assert_eq!(offered(&first), [(agent, 3)]);
    leader.world.wait(200);
    leader.wanting("b", 3);
    let second = leader.one();
    assert_eq!(offered(&second), [(agent, 1)], "three of four are kept");
    // It takes one of three; what it leaves is free for the other.
    let workload = leader.world.workload(&service_in("a", "web"));
    leader.count(&first, |request| {
        request.operations = vec![alone(launch(workload, 1, 0, agent))];
        request.demand = Some(Vec::new());
    });
    let workload = leader.world.workload(&service_in("b", "web"));
    leader.count(&second, |request| {
        request.operations = vec![alone(launch(workload, 1, 0, agent))];
        request.demand = Some(vec![demand(1, workload, 1, 2)]);
    });
    let round = leader.plan();
    let again = round
        .turns
        .iter()
        .find(|turn| turn.request.seat == seat("b"))
        .unwrap();
    assert_eq!(offered(again), [(agent, 2)]);
}

#[test]
fn the_launches_of_a_turn_count_once_before_the_leader_sees_its_commit() {
    let mut leader = Leader::new();
    let agent = leader.world.agent(4, 1024);
    let busy = service_in("busy", "web");
    leader.world.serve(&busy, spec("a", 2));
    let tasks = [0, 1].map(|slot| leader.world.launch(&busy, slot, agent));
    leader.settle();
    leader.wanting("a", 2);
    let first = leader.one();
    leader.world.wait(200);
    leader.wanting("b", 2);
    leader.settle();
    leader.world.wait(1000);
    leader.settle();
    let workload = leader.world.workload(&service_in("a", "web"));
    let ops = [0, 1].map(|slot| alone(launch(workload, 1, slot, agent)));
    let turn = CommitTurn {
        operations: ops.into(),
        demand: Some(Vec::new()),
        ..leader.world.turn(&first.request.seat)
    };
    counted(leader.world.apply(Command::CommitTurn(turn)));
    for task in tasks {
        leader.world.report_state(task, TaskState::Finished);
    }
    let turns = leader.plan().turns;
    let offers: Vec<_> = turns.iter().flat_map(offered).collect();
    assert_eq!(offers, [(agent, 2)]);
}

#[test]
fn the_unused_part_of_an_offer_goes_to_waiting_seats() {
    let mut leader = Leader::new();
    let agent = leader.world.agent(2, 1024);
    leader.wanting("a", 2);
    let first = leader.one();
    assert_eq!(offered(&first), [(agent, 2)]);
    leader.world.wait(200);
    leader.wanting("b", 1);
    let second = leader.one();
    assert!(offered(&second).is_empty());
    leader.nothing(&second);
    let workload = leader.world.workload(&service_in("a", "web"));
    let small = |slot| {
        let mut op = launch(workload, 1, slot, agent);
        if let Op::Launch { resources, .. } = &mut op {
            resources.insert("cpus".to_owned(), 250);
        }
        alone(op)
    };
    let outcome = TurnOutcome {
        operations: vec![small(0), small(1)],
        demand: Some(Vec::new()),
        ..TurnOutcome::default()
    };
    leader.memory.record_outcome(&first, &outcome);
    leader.count(&first, |request| {
        request.operations = outcome.operations;
        request.demand = outcome.demand;
    });
    let round = leader.plan();
    let mut turns = round.turns.iter();
    let waiting = turns.find(|turn| turn.request.seat == seat("b")).unwrap();
    assert_eq!(offered(waiting), [(agent, 1)]);
}

/// Makes a turn that is shown a new workload demand this many tasks of it.
fn want(leader: &mut Leader, turn: &PlannedTurn, count: u32) {
    let workload = turn.request.changed.workloads[0].id;
    let wanted = demand(1, workload, 1, count);
    leader.count(turn, |request| request.demand = Some(vec![wanted]));
}

#[test]
fn the_first_seat_to_declare_demand_leaves_a_share_for_those_that_start_with_it() {
    for is_in_time in [true, false] {
        let mut leader = Leader::new();
        let agent = leader.world.agent(11, 4096);
        for namespace in ["a", "b"] {
            let key = service_in(namespace, "web");
            leader.world.serve(&key, spec("a", 20));
        }
        let turns = leader.plan().turns;
        let [quick, slow] = &turns[..] else {
            panic!("not two turns");
        };
        want(&mut leader, quick, 20);
        let until = ClusterTime(leader.world.now.0 + 200);
        assert_eq!(leader.plan().wake_at, Some(until));
        assert_eq!(overlooked(&mut leader), [] as [String; 0]);
        if is_in_time {
            want(&mut leader, slow, 20);
            let turns = leader.plan().turns;
            let offers = turns.iter().flat_map(offered);
            let mut counts: Vec<u32> = offers.map(|(_, count)| count).collect();
            counts.sort_unstable();
            assert_eq!(counts, [5, 6]);
        } else {
            leader.world.now = until;
            assert_eq!(offered(&leader.one()), [(agent, 11)]);
        }
    }
}

/// A leader with a hundred cpus, and the turns of a hundred seats that begin at the same moment.
fn hundred() -> (Leader, Vec<PlannedTurn>) {
    let mut leader = Leader::new();
    leader.world.agent(100, 65_536);
    let keys = (0..100).map(|number| service_in(&format!("n{number}"), "web"));
    let objects = keys.map(|key| desired(&key, spec("a", 3))).collect();
    leader.world.commit(objects, Vec::new());
    let turns = leader.plan().turns;
    assert_eq!(turns.len(), 100);
    (leader, turns)
}

#[test]
fn the_last_of_a_hundred_seats_to_declare_demand_gets_its_share_too() {
    for hangs in [false, true] {
        let (mut leader, mut turns) = hundred();
        let hanging = hangs.then(|| turns.remove(0));
        for turn in &turns {
            assert!(leader.is_quiet());
            leader.world.wait(20);
            want(&mut leader, turn, 3);
        }
        if hanging.is_some() {
            let until = ClusterTime(leader.world.now.0 + 200);
            assert_eq!(leader.plan().wake_at, Some(until));
            assert_eq!(overlooked(&mut leader), [] as [String; 0]);
            leader.world.now = until;
        }
        let offers = leader
            .plan()
            .turns
            .into_iter()
            .flat_map(|turn| offered(&turn));
        let counts: Vec<u32> = offers.map(|(_, count)| count).collect();
        assert_eq!(counts.len(), turns.len());
        assert_eq!(counts.iter().sum::<u32>(), 100);
        assert!(counts.iter().all(|count| *count <= 2), "{counts:?}");
    }
}

#[test]
fn a_seat_that_takes_many_turns_while_the_others_start_gets_its_share_too() {
    // Its second turn ends soon, or after those of all others.
    for is_slow in [false, true] {
        let (mut leader, mut turns) = hundred();
        let busy = turns.remove(0);
        let resume = |leader: &mut Leader, turn: &PlannedTurn| {
            let wanted = demand(1, busy.request.changed.workloads[0].id, 1, 3);
            let now = leader.world.now;
            leader.count(turn, |request| {
                (request.demand, request.wake_at) = (Some(vec![wanted]), Some(now));
            });
        };
        resume(&mut leader, &busy);
        let mut in_flight = leader.plan().turns;
        for turn in &turns {
            if !is_slow && let Some(own) = in_flight.pop() {
                resume(&mut leader, &own);
            }
            in_flight.extend(leader.plan().turns);
            assert_eq!(overlooked(&mut leader), [] as [String; 0]);
            leader.world.wait(20);
            want(&mut leader, turn, 3);
        }
        if let Some(own) = in_flight.pop() {
            assert!(leader.is_quiet(), "the others take all");
            resume(&mut leader, &own);
        }
        let turns = leader.plan().turns;
        let served = turns.iter().filter(|turn| !offered(turn).is_empty());
        assert_eq!(served.count(), 100);
    }
}

#[test]
fn no_seat_waits_longer_than_5_seconds_for_the_demand_of_others() {
    let (mut leader, turns) = hundred();
    let since = leader.world.now;
    for turn in &turns {
        want(&mut leader, turn, 3);
        if !leader.is_quiet() {
            break;
        }
        leader.world.wait(100);
    }
    assert_eq!(leader.world.now.since(since).0, 5000);
}

#[test]
fn a_seat_within_its_share_of_free_capacity_does_not_wait() {
    let mut leader = Leader::new();
    let agent = leader.world.agent(12, 4096);
    for namespace in ["a", "b", "c"] {
        let key = service_in(namespace, "web");
        leader.world.serve(&key, spec("a", 5));
    }
    let turns = leader.plan().turns;
    want(&mut leader, &turns[0], 4);
    assert_eq!(offered(&leader.one()), [(agent, 4)]);
    want(&mut leader, &turns[1], 5);
    assert!(leader.is_quiet(), "eight are left for two");
    want(&mut leader, &turns[2], 3);
    let offers = leader
        .plan()
        .turns
        .into_iter()
        .flat_map(|turn| offered(&turn));
    let mut counts: Vec<u32> = offers.map(|(_, count)| count).collect();
    counts.sort_unstable();
    assert_eq!(counts, [3, 5]);
}

#[test]
fn a_share_of_free_capacity_is_smaller_beside_a_higher_weight_or_a_guarantee() {
    let beside = [
        (json!({}), false),
        (json!({"weight": 2}), true),
        (json!({"guarantee": {"cpus": "8"}}), true),
    ];
    for (other, waits) in beside {
        let mut leader = Leader::new();
        leader.world.agent(12, 4096);
        declare(&mut leader.world, "other", other);
        for namespace in ["quick", "other"] {
            let key = service_in(namespace, "web");
            leader.world.serve(&key, spec("a", 5));
        }
        let turns = leader.plan().turns;
        let mut quick = turns
            .iter()
            .filter(|turn| turn.request.seat == seat("quick"));
        want(&mut leader, quick.next().unwrap(), 5);
        assert_eq!(leader.is_quiet(), waits);
    }
}

#[test]
fn a_small_share_is_not_taken_from_a_waiting_seat_with_a_guarantee_or_a_higher_priority() {
    let beside = [
        (json!({"guarantee": {"cpus": "9"}}), 0),
        (json!({"maxPriority": 1}), 1),
    ];
    for (declared, priority) in beside {
        let mut leader = Leader::new();
        let agent = leader.world.agent(9, 4096);
        allow(&mut leader.world, "urgent", declared);
        for (namespace, priority) in [("small", 0), ("urgent", priority)] {
            let key = service_in(namespace, "web");
            leader.world.serve(&key, ranked(1, priority));
        }
        leader.settle();
        leader.world.serve(&service("web"), spec("a", 1));
        let slow = leader.one();
        crate::allocator::priorities::want(&mut leader.world, "small", 2, 0);
        crate::allocator::priorities::want(&mut leader.world, "urgent", 9, priority);
        for turn in leader.plan().turns {
            assert_eq!(offered(&turn), [], "{}", turn.request.seat);
            leader.nothing(&turn);
        }
        leader.nothing(&slow);
        let turn = leader.one();
        assert_eq!(turn.request.seat, seat("urgent"));
        assert_eq!(offered(&turn), [(agent, 9)]);
    }
}

#[test]
fn the_offers_of_an_aborted_turn_are_free_again() {
    let mut leader = Leader::new();
    let agent = leader.world.agent(2, 1024);
    leader.wanting("a", 2);
    let first = leader.one();
    leader.wanting("b", 2);
    let second = leader.one();
    assert!(second.request.offers.is_empty());
    leader.nothing(&second);
    leader
        .memory
        .turn_aborted(&first, &trapped(), leader.world.now);
    assert_eq!(offered(&leader.one()), [(agent, 2)]);
}

fn status(leader: &Leader, message: &str) -> Op {
    Op::SetStatus {
        workload: leader.world.workload(&service("web")),
        generation: 1,
        health: Health::Progressing,
        rollout: RolloutState::Progressing,
        reason: String::new(),
        message: message.to_owned(),
    }
}

#[test]
fn a_status_that_a_seat_sets_is_not_a_change_for_it() {
    let mut leader = Leader::new();
    leader.world.serve(&service("web"), spec("a", 1));
    let turn = leader.one();
    let op = status(&leader, "it is 12:01");
    leader.count(&turn, |request| request.operations = vec![alone(op)]);
    assert!(leader.is_quiet());
    let task = {
        let agent = leader.world.agent(4, 1024);
        leader.world.launch(&service("web"), 0, agent)
    };
    leader.settle();
    leader.world.report_state(task, TaskState::Running);
    let turn = leader.one();
    assert!(
        turn.request.changed.workloads.is_empty(),
        "its row is as it was"
    );
    assert_eq!(turn.request.changed.tasks.len(), 1);
}

#[test]
fn a_demand_with_a_new_key_in_every_turn_is_paced() {
    let mut leader = Leader::new();
    leader.world.agent(4, 1024);
    let workload = leader.world.serve(&service("web"), spec("a", 1));
    let mut turns = 0;
    loop {
        let round = leader.plan();
        let Some(turn) = round.turns.first() else {
            break;
        };
        turns += 1;
        assert!(turns < 1000, "there is no end of turns");
        leader.count(turn, |request| {
            request.demand = Some(vec![demand(turns, workload, 1, 1)]);
        });
    }
    assert!(turns > 100, "a long pass is no chatter: {turns}");
    let round = leader.plan();
    let until = round.wake_at.unwrap();
    assert!(until > leader.world.now && until.0 <= leader.world.now.0 + 1000);
    assert_eq!(
        overlooked(&mut leader),
        [] as [String; 0],
        "it waits for a time"
    );
    leader.world.now = until;
    let turn = leader.one();
    leader.count(&turn, |request| {
        request.demand = Some(vec![demand(turns + 1, workload, 1, 1)]);
    });
    assert!(leader.is_quiet());
    // An outside change is shown immediately.
    leader.world.serve(&service("web"), spec("b", 1));
    leader.one();
}

#[test]
fn a_dropped_request_is_noticed() {
    let (mut leader, due) = Leader::with_wake_up();
    leader.world.now = due;
    let turn = leader.one();
    let outcome = wake_up(Some(due));
    leader.memory.record_outcome(&turn, &outcome);
    assert_eq!(overlooked(&mut leader), [] as [String; 0]);
    // As a leader would that writes no entry for it.
    leader.nothing(&turn);
    let overlooked = overlooked(&mut leader);
    assert!(
        overlooked[0].contains("asked to be woken"),
        "{overlooked:?}"
    );
}

#[test]
fn a_seat_that_left_its_only_offer_is_shown_the_other_agents_too() {
    let mut leader = Leader::new();
    for _ in 0..3 {
        leader.world.agent(1, 1024);
    }
    leader.wanting("default", 1);
    let mut shown = Vec::new();
    loop {
        let round = leader.plan();
        let Some(turn) = round.turns.first() else {
            break;
        };
        shown.extend(offered(turn).into_iter().map(|(agent, _)| agent));
        leader.nothing(turn);
    }
    shown.sort();
    shown.dedup();
    assert_eq!(shown.len(), 3, "each once");
    assert_eq!(overlooked(&mut leader), [] as [String; 0]);
}

/// Numbers that look random, the same in every run.
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        usize::try_from(self.0 >> 33).unwrap() % limit
    }
}

#[test]
fn launches_from_offers_are_never_refused_however_turns_overlap() {
    for seed in 1..=20 {
        let mut dice = Dice(seed);
        let mut leader = Leader::new();
        for _ in 0..4 {
            leader.world.agent(3, 1024);
        }
        let names = ["a", "b", "c", "d"];
        for name in names {
            leader.wanting(name, 4);
        }
        let mut in_flight = Vec::new();
        let mut slot = 0;
        for _ in 0..60 {
            // No seat waits for the running turns.
            leader.world.wait(200);
            in_flight.extend(leader.plan().turns);
            if in_flight.is_empty() {
                break;
            }
            let turn = in_flight.swap_remove(dice.below(in_flight.len()));
            match dice.below(4) {
                0 => leader.memory.turn_lost(&turn),
                1 => leader.nothing(&turn),
                _ => {
                    let mut ops = Vec::new();
                    for offer in &turn.request.offers {
                        for _ in 0..=dice.below(usize::try_from(offer.count).unwrap()) {
                            slot += 1;
                            let op = launch(offer.workload, offer.generation, slot, offer.agent);
                            ops.push(alone(op));
                        }
                    }
                    leader.count(&turn, |request| request.operations = ops);
                    let known = &leader.world.state.seats[&turn.request.seat];
                    assert_eq!(*known.refusals, [], "seed {seed}");
                }
            }
        }
    }
}

#[test]
fn a_seat_that_declines_twenty_thousand_offers_is_shown_only_new_capacity() {
    let mut leader = Leader::new();
    leader.memory = RoundMemory::unpaced();
    for _ in 0..40 {
        leader.world.agent(1000, 65_536);
    }
    let workload = leader.world.serve(&service("web"), spec("a", 1));
    let rows = (0..1000).map(|key| demand(key, workload, 1, 1));
    let turn = CommitTurn {
        demand: Some(rows.collect()),
        ..leader.world.turn(&seat("default"))
    };
    counted(leader.world.apply(Command::CommitTurn(turn)));
    let mut shown = 0;
    while let Some(turn) = leader.plan().turns.pop() {
        shown += turn.request.offers.len();
        leader.nothing(&turn);
    }
    assert!((20_000..=22_000).contains(&shown), "{shown}");
    let new = leader.world.agent(1, 1024);
    assert_eq!(offered(&leader.one()), [(new, 1)]);
}
