//! Demand: how it is stated whole and row by row, and what is said of rows before them.

use kelson_model::id::AgentId;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, GangSpec, SchedulerHost};

use crate::bench::{Bench, malformed, request};

#[test]
fn demand_stays_unless_it_is_stated_and_ends_when_it_is_empty() {
    let bench = Bench::new();
    let mut turn = request("");
    assert_eq!(bench.host.turn(&turn).unwrap().demand, None);
    turn.config = "turn no-demand".into();
    assert_eq!(bench.host.turn(&turn).unwrap().demand, Some(Vec::new()));
}

#[test]
fn an_agent_is_named_for_rows_of_the_next_demand_alone() {
    let bench = Bench::new();
    let twice = "turn demand-agent 3 7\nturn demand 3 1 1 0 1 0\nturn change-demand 3 1 2";
    let outcome = bench.host.turn(&request(twice)).unwrap();
    let agents = |rows: &[Demand]| rows.iter().map(|row| row.agent).collect::<Vec<_>>();
    assert_eq!(agents(&outcome.demand.unwrap()), [Some(AgentId(7))]);
    assert_eq!(agents(&outcome.demand_changes), [None]);
    let other = "turn demand-agent 3 7\nturn demand 4 1 1 0 1 0";
    let message = malformed(&bench, &request(other));
    assert_eq!(message, "demand-agent: the demand after it has no key 3");
}

#[test]
fn who_wants_to_choose_says_so_for_rows_of_the_next_demand_alone() {
    let bench = Bench::new();
    let twice = "turn demand-choices 3 64\nturn demand 3 1 1 0 1 0\nturn change-demand 3 1 2";
    let outcome = bench.host.turn(&request(twice)).unwrap();
    let choices = |rows: &[Demand]| rows.iter().map(|row| row.choices).collect::<Vec<_>>();
    assert_eq!(choices(&outcome.demand.unwrap()), [64]);
    assert_eq!(choices(&outcome.demand_changes), [0]);
    let other = "turn demand-choices 3 16\nturn demand 4 1 1 0 1 0";
    let message = malformed(&bench, &request(other));
    assert_eq!(message, "demand-choices: the demand after it has no key 3");
    let message = malformed(&bench, &request("turn demand-choices 3 65"));
    assert_eq!(message, "demand-choices: 65 agents exceed the limit of 64");
}

#[test]
fn tasks_start_together_of_rows_of_the_next_demand_alone() {
    let bench = Bench::new();
    let twice = "turn demand-together 3 8 9000\nturn demand 3 1 1 0 9 0\nturn change-demand 3 1 2";
    let outcome = bench.host.turn(&request(twice)).unwrap();
    let together = |rows: &[Demand]| rows.iter().map(|row| row.together).collect::<Vec<_>>();
    let said = GangSpec {
        min: 8,
        until: ClusterTime(9000),
    };
    assert_eq!(together(&outcome.demand.unwrap()), [Some(said)]);
    assert_eq!(together(&outcome.demand_changes), [None]);
    let other = "turn demand-together 3 8 0\nturn demand 4 1 1 0 1 0";
    let message = malformed(&bench, &request(other));
    assert_eq!(message, "demand-together: the demand after it has no key 3");
}

#[test]
fn no_task_is_preempted_for_rows_of_the_next_demand_alone_that_say_so() {
    let bench = Bench::new();
    let twice = "turn demand-sparing 3\nturn demand 3 1 1 0 1 0\nturn change-demand 3 1 2";
    let outcome = bench.host.turn(&request(twice)).unwrap();
    let sparing = |rows: &[Demand]| rows.iter().map(|row| row.spares_others).collect::<Vec<_>>();
    assert_eq!(sparing(&outcome.demand.unwrap()), [true]);
    assert_eq!(sparing(&outcome.demand_changes), [false]);
    let other = "turn demand-sparing 3\nturn demand 4 1 1 0 1 0";
    let message = malformed(&bench, &request(other));
    assert_eq!(message, "demand-sparing: the demand after it has no key 3");
}

#[test]
fn demand_is_changed_row_by_row() {
    let bench = Bench::new();
    let script = "turn change-demand 1 7 3\nturn change-demand 2 7 0";
    let outcome = bench.host.turn(&request(script)).unwrap();
    assert_eq!(outcome.demand, None);
    let rows = outcome.demand_changes.iter();
    let rows: Vec<_> = rows
        .map(|row| (row.key, row.workload.0, row.count))
        .collect();
    assert_eq!(rows, [(1, 7, 3), (2, 7, 0)]);
    let script = "turn change-demand 1 7 3\nturn no-demand";
    let outcome = bench.host.turn(&request(script)).unwrap();
    assert_eq!(outcome.demand, Some(Vec::new()));
    assert!(
        outcome.demand_changes.is_empty(),
        "the whole replaces what was said before"
    );
}
