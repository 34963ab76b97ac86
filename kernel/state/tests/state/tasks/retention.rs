//! Which terminated tasks are retained.

use kelson_model::id::{AgentId, TaskId};
use kelson_model::task::{RUN_VARIABLE, TaskState};
use kelson_scheduler_api::Op;
use kelson_state::report::task_row;

use crate::support::world::{World, launch, service, spec, through_snapshot};

fn world_with_history(history: u64) -> (World, AgentId) {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let mut spec = spec("a", 1);
    spec["history"] = history.into();
    world.serve(&service("cron"), spec);
    (world, agent)
}

/// Runs a task and forgets it, as the scheduler of Jobs does.
fn run(world: &mut World, agent: AgentId, run: u64, slot: u32, end: TaskState) -> TaskId {
    let mut op = launch(world.workload(&service("cron")), 1, slot, agent);
    if let Op::Launch { environment, .. } = &mut op {
        environment.insert(RUN_VARIABLE.to_owned(), run.to_string());
        environment.insert("PARAMETER".to_owned(), "x".to_owned());
    }
    assert!(world.operate("default", vec![op]).is_empty());
    let task = world.state.last_task;
    world.report_state(task, end);
    let forget = Op::Forget { task };
    assert!(world.operate("default", vec![forget]).is_empty());
    task
}

#[test]
fn each_listed_run_keeps_a_task_and_a_failed_one_outlives_successful_ones() {
    let (mut world, agent) = world_with_history(12);
    let failed = run(&mut world, agent, 1, 0, TaskState::Failed);
    for number in 2..=40 {
        run(&mut world, agent, number, 0, TaskState::Finished);
    }
    let state = through_snapshot(&world.state);
    let runs = state.tasks.iter().map(|it| task_row(&state, it).run);
    let expected = [1].into_iter().chain(28..=40).map(Some);
    assert_eq!(Vec::from_iter(runs), Vec::from_iter(expected));
    let variables = world.task(failed).environment.into_keys();
    assert_eq!(Vec::from_iter(variables), [RUN_VARIABLE]);
}

#[test]
fn a_run_with_many_failures_does_not_evict_the_failure_of_an_earlier_run() {
    let (mut world, agent) = world_with_history(10);
    let first = run(&mut world, agent, 1, 0, TaskState::Failed);
    let failed = (1..60).map(|slot| run(&mut world, agent, 2, slot, TaskState::Failed));
    let failed = Vec::from_iter(failed);
    let successor = run(&mut world, agent, 2, 0, TaskState::Finished);
    for slot in 60..300 {
        run(&mut world, agent, 2, slot, TaskState::Finished);
    }
    let retained = Vec::from_iter(world.state.tasks.ids());
    let expected = [&[first], &failed[39..], &[successor]].concat();
    assert_eq!(retained[..22], expected);
    assert_eq!(retained.len(), 32, "and the ten newest");
}
