//! The first seat gets capacity first: however much it wants, whenever capacity is freed, and
//! whatever else it waits for.

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::task::TaskState;
use kelson_scheduling::explain::explain_demand;
use kelson_scheduling::round::{PlannedTurn, overlooked_seats};
use kelson_state::command::{Command, CommitTurn};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::allocator::gangs::{gang, launches, offers, tasks, want, want_such};
use crate::allocator::namespaces::declare;
use crate::allocator::priorities::ranked;
use crate::leader::Leader;
use crate::support::world::{
    counted, demand, node_description, seat, service_in, template, with_ports,
};

/// Launches all that a turn is offered for its one demand, and wants the rest.
fn take(leader: &mut Leader, turn: &PlannedTurn) {
    if tasks(turn) == 0 {
        return leader.nothing(turn);
    }
    let operations = launches(leader, turn);
    let mut row = leader.world.state.seats[&turn.request.seat].demand[0].clone();
    row.count -= tasks(turn);
    leader.count(turn, |request| {
        request.operations = operations;
        request.demand_changes = vec![row];
    });
}

/// Plans a round in which no seat is overlooked.
fn plan(leader: &mut Leader) -> Vec<PlannedTurn> {
    let round = leader.plan();
    let (world, memory) = (&leader.world, &leader.memory);
    let overlooked = overlooked_seats(&world.state, memory, &round, world.now);
    assert_eq!(overlooked, [] as [String; 0]);
    round.turns
}

/// Lets turns take their offers, one at a time, until none is left. `next` chooses which of the
/// running turns ends.
fn run(leader: &mut Leader, mut turns: Vec<PlannedTurn>, mut next: impl FnMut(usize) -> usize) {
    for _ in 0..500 {
        turns.extend(plan(leader));
        if turns.is_empty() {
            return;
        }
        let turn = turns.remove(next(turns.len()));
        take(leader, &turn);
    }
    panic!("there is no end of rounds");
}

#[test]
fn the_first_seat_loses_nothing_to_others_if_it_needs_more_than_one_turn() {
    let cases = [
        (json!({"guarantee": {"cpus": "2400"}}), 0),
        (json!({"weight": 4}), 0),
        (json!({"maxPriority": 1}), 1),
    ];
    for (rights, priority) in cases {
        let mut leader = Leader::new();
        declare(&mut leader.world, "a", rights.clone());
        for _ in 0..3 {
            leader.world.agent(1000, 1 << 30);
        }
        want_such(&mut leader, "a", ranked(1, priority), 2400, None);
        want_such(&mut leader, "b", ranked(1, 0), 3000, None);
        run(&mut leader, Vec::new(), |turns| turns - 1);
        let live = ["a", "b"].map(|namespace| leader.world.live_in(namespace));
        assert_eq!(live, [2400, 600], "{rights}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn guarantees_are_met_and_all_capacity_is_used_in_any_order_of_events(
        guarantees in prop::array::uniform3(0..8_usize),
        dice in prop::collection::vec(0..60_usize, 24),
    ) {
        let mut leader = Leader::new();
        let namespaces = ["a", "b", "c"];
        for (namespace, cpus) in namespaces.into_iter().zip(guarantees) {
            let sure = json!({"guarantee": {"cpus": cpus.to_string()}});
            declare(&mut leader.world, namespace, sure);
            want(&mut leader, namespace, 1, 30, None);
        }
        leader.settle();
        let all: usize = guarantees.iter().sum();
        let mut turns = Vec::new();
        for die in &dice[..all] {
            leader.world.agent(1, 1024);
            turns.extend(plan(&mut leader));
            if die % 3 == 0 && !turns.is_empty() {
                let turn = turns.remove(die % turns.len());
                take(&mut leader, &turn);
            }
        }
        let mut dice = dice.iter().cycle();
        run(&mut leader, turns, |turns| dice.next().unwrap() % turns);
        prop_assert_eq!(namespaces.map(|it| leader.world.live_in(it)), guarantees);
    }
}

#[test]
fn nothing_is_reserved_for_a_running_turn_that_its_seat_could_not_take() {
    let mut leader = Leader::new();
    let sure = json!({"guarantee": {"cpus": "100"}});
    declare(&mut leader.world, "a", sure);
    want(&mut leader, "a", 2, 50, None);
    want(&mut leader, "b", 1, 1, None);
    for turn in plan(&mut leader) {
        if turn.request.seat == seat("b") {
            leader.nothing(&turn);
        }
    }
    assert!(plan(&mut leader).is_empty());
    leader.world.wait(1000);
    leader.world.agent(1, 1024);
    assert_eq!(offers(&mut leader), "b: 1");
}

/// Agents that are full of tasks of one cpu, of which `small` always wants more.
fn busy(leader: &mut Leader, agents: usize, cpus: u32) {
    for number in 0..agents {
        let mut description = node_description(cpus.into(), 1024);
        description.name = format!("m{number}");
        leader.world.attach(description);
    }
    want(leader, "small", 1, 10_000, None);
    run(leader, Vec::new(), |_| 0);
}

/// Ends the oldest small task of an agent, and lets `small` take its offers. Returns whether
/// another seat gets an offer.
fn churn(leader: &mut Leader, agent: AgentId) -> bool {
    let there = leader.world.state.tasks_on(agent);
    let there = there.filter(|task| *task.seat() == seat("small") && !task.state().is_terminal());
    let oldest: Option<TaskId> = there.map(|task| task.id()).min();
    if let Some(task) = oldest {
        leader.world.report_state(task, TaskState::Finished);
    }
    let mut is_offered = false;
    for _ in 0..5 {
        for turn in plan(leader) {
            if turn.request.seat == seat("small") {
                take(leader, &turn);
            } else {
                is_offered |= tasks(&turn) > 0;
                leader.nothing(&turn);
            }
        }
    }
    is_offered
}

#[test]
fn a_gang_for_which_there_were_too_few_agents_for_a_while_gets_its_turn_when_they_are_back() {
    let mut leader = Leader::new();
    busy(&mut leader, 2, 1);
    leader.world.set_agent(AgentId(2), AgentState::Unreachable);
    want(&mut leader, "a", 1, 2, gang(2, u64::MAX));
    assert!(!(0..3).any(|_| churn(&mut leader, AgentId(1))));
    leader.world.set_agent(AgentId(2), AgentState::Ready);
    assert!((0..30).any(|step| churn(&mut leader, AgentId(1 + step % 2))));
}

#[test]
fn an_infeasible_demand_blocks_no_other_demand_of_its_seat() {
    let mut leader = Leader::new();
    busy(&mut leader, 2, 2);
    let mut serve = |name: &str, cpus: u64| {
        let spec = template("a", cpus * 1000, 1);
        leader.world.serve(&service_in("a", name), spec)
    };
    let (huge, large) = (serve("huge", 99), serve("large", 2));
    let rows = (1..=16).map(|key| demand(key, huge, 1, 1));
    let turn = CommitTurn {
        demand: Some(rows.chain([demand(17, large, 1, 1)]).collect()),
        ..leader.world.turn(&seat("a"))
    };
    counted(leader.world.apply(Command::CommitTurn(turn)));
    assert!((0..80).any(|_| churn(&mut leader, AgentId(1))));
}

#[test]
fn an_agent_is_emptied_for_a_large_task_that_is_excluded_from_the_free_ones() {
    for rule in [json!({"unique": true}), json!({"groupBy": 1})] {
        let mut leader = Leader::new();
        busy(&mut leader, 2, 2);
        let mut constraint: Value = rule.clone();
        constraint["attribute"] = json!("machine");
        let mut spec = template("a", 2000, 1);
        spec["placement"] = json!({"constraints": [constraint]});
        // Memory that `small` asks for is not there.
        let roomy = leader.world.agent(8, 0);
        spec["resources"]["memory"] = json!("0");
        want_such(&mut leader, "a", spec, 1, None);
        leader.world.launch(&service_in("a", "web"), 99, roomy);
        assert!((0..30).any(|_| churn(&mut leader, AgentId(1))), "{rule}");
    }
}

#[test]
fn an_agent_stays_closed_for_a_large_task_as_long_as_small_ones_keep_ending_there() {
    let mut leader = Leader::new();
    busy(&mut leader, 2, 4);
    want(&mut leader, "a", 4, 1, None);
    let is_offered = (0..20).any(|_| {
        leader.world.wait(540_000);
        churn(&mut leader, AgentId(1))
    });
    assert!(is_offered);
}

#[test]
fn an_agent_on_which_no_task_has_ended_for_an_hour_is_not_emptied() {
    let mut leader = Leader::new();
    let agents = [0; 2].map(|_| leader.world.agent(2, 1024));
    let key = service_in("busy", "web");
    leader.world.serve(&key, template("a", 1000, 1));
    let ended = leader.world.launch(&key, 0, agents[0]);
    leader.world.launch(&key, 1, agents[0]);
    leader.world.launch(&key, 2, agents[1]);
    leader.settle();
    leader.world.report_state(ended, TaskState::Finished);
    leader.settle();
    leader.world.wait(3_600_001);
    want(&mut leader, "a", 2, 1, gang(1, u64::MAX));
    leader.settle();
    want(&mut leader, "b", 1, 2, None);
    assert_eq!(offers(&mut leader), "b: 2");
}

#[test]
fn a_seat_with_many_infeasible_constraints_is_evaluated_in_parts() {
    let mut leader = Leader::new();
    declare(&mut leader.world, "a", json!({"limit": {"cpus": "0"}}));
    for _ in 0..100 {
        leader.world.agent(1, 1024);
    }
    let sorts = (0..70).map(|sort| {
        let mut spec = template("a", 1000, 1);
        let constraint = json!({"attribute": "zone", "unlike": format!("z{sort}")});
        spec["placement"] = json!({"constraints": [constraint]});
        leader
            .world
            .serve(&service_in("a", &format!("s{sort}")), spec)
    });
    let sorts: Vec<_> = sorts.collect();
    let rows = (1..=2000).zip(sorts.iter().cycle());
    let turn = CommitTurn {
        demand: Some(rows.map(|(key, sort)| demand(key, *sort, 1, 1)).collect()),
        ..leader.world.turn(&seat("a"))
    };
    counted(leader.world.apply(Command::CommitTurn(turn)));
    assert!(leader.plan().wake_at.is_some(), "there is a next part");
}

#[test]
fn no_agent_is_emptied_for_a_task_that_would_not_fit_beside_those_that_stay() {
    let mut leader = Leader::new();
    busy(&mut leader, 2, 4);
    let staying = service_in("staying", "web");
    leader.world.serve(&staying, template("a", 1000, 1));
    let first = leader.world.state.tasks_on(AgentId(1)).next().unwrap().id();
    leader.world.report_state(first, TaskState::Finished);
    leader.world.launch(&staying, 0, AgentId(1));
    want(&mut leader, "a", 4, 1, None);
    assert!(!(0..20).any(|_| churn(&mut leader, AgentId(1))));
    assert_eq!(leader.world.live_in("small"), 7);
}

#[test]
fn nothing_is_reserved_for_a_gang_whose_port_is_on_too_few_agents_and_why_reports_it() {
    let mut leader = Leader::new();
    for _ in 0..2 {
        leader.world.agent(4, 1024);
    }
    let port = json!([{"name": "p", "port": 25000}]);
    let spec = with_ports(template("a", 1000, 1), port);
    want_such(&mut leader, "a", spec, 3, gang(3, u64::MAX));
    leader.settle();
    want(&mut leader, "b", 4, 2, None);
    assert_eq!(offers(&mut leader), "b: 2");
    let state = &leader.world.state;
    let why = explain_demand(state, &state.seats[&seat("a")].demand[0]).message;
    assert!(why.contains("2 would on empty agents"), "{why}");
}
