//! The logic of the scheduler, natively: the same code that runs in the sandbox.
#![expect(
    clippy::unwrap_used,
    clippy::tests_outside_test_module,
    reason = "tests"
)]

use std::collections::BTreeMap;

use kelson_example_scheduler_pack::Pack;
use kelson_sdk::testing::{Asked, Stage, working_task};
use kelson_sdk::{Agent, AgentState, Check, Runner, Task, TaskState, Workload};

fn training(id: u64) -> Workload {
    Workload {
        id,
        generation: 1,
        good_generation: None,
        quarantined_generation: None,
        template_id: 5,
        good_template_id: None,
        generation_since: 0,
        kind: 0,
        is_gone: false,
    }
}

fn task(id: u64, state: TaskState) -> Task {
    Task {
        template_id: 5,
        state,
        health: Check::Unknown,
        is_ready: false,
        state_since: 5000,
        healthy_since: None,
        ..working_task(id)
    }
}

fn agent(id: u32) -> Agent {
    Agent {
        id,
        state: AgentState::Ready,
        since: 0,
        deadline: None,
        free_cpus: 64_000,
        free_memory: 0,
        free_disk: 0,
        others: BTreeMap::new(),
    }
}

/// A seat whose trainings take these shares of a gpu.
fn stage(gpus: &[&str]) -> Stage {
    let mut stage = Stage::default();
    for (id, gpus) in (1..).zip(gpus) {
        let spec = format!(r#"{{"resources":{{"cpus":"4","gpus":"{gpus}"}}}}"#);
        stage.specs.insert((id, 1), spec);
        stage.workloads.push(training(id));
    }
    stage
}

fn turn(runner: &mut Runner<Pack>, stage: &mut Stage, number: u64) -> Asked {
    runner.turn(stage, 6000, 0, number).unwrap();
    stage.take()
}

#[test]
fn a_share_goes_where_it_leaves_least_that_others_could_use() {
    let mut stage = stage(&["0.8", "0.8", "0.5", "0.5", "0.2"]);
    let mut runner = Runner::<Pack>::default();
    let demand = turn(&mut runner, &mut stage, 1).demand.unwrap();
    assert!(demand.iter().all(|row| row.choices > 1));
    let small = demand.iter().find(|row| row.workload == 5).unwrap();
    let offer = |(id, agent)| small.offer(id, agent);
    stage.offers = (0..).zip([1, 2, 3]).map(offer).collect();
    stage.agents = [1, 2, 3].map(agent).into();
    stage.gpus = BTreeMap::from([(1, vec![1000]), (2, vec![500]), (3, vec![1000, 200])]);
    let asked = turn(&mut runner, &mut stage, 2);
    let launched: Vec<(u64, u32)> = asked
        .launches
        .iter()
        .map(|launch| (launch.workload, launch.offer))
        .collect();
    assert_eq!(launched, [(5, 2)]);
    assert_eq!(asked.demand.unwrap().len(), 4);
}

#[test]
fn a_training_runs_once_and_again_only_where_its_agent_was_lost() {
    let mut stage = stage(&["1"]);
    let mut runner = Runner::<Pack>::default();
    turn(&mut runner, &mut stage, 1);
    stage.tasks = vec![(task(1, TaskState::Failed), false)];
    assert_eq!(turn(&mut runner, &mut stage, 2).demand, Some(vec![]));
    let lost = Task {
        is_agent_lost: true,
        ..task(2, TaskState::Lost)
    };
    stage.tasks = vec![(lost, false)];
    let asked = turn(&mut runner, &mut stage, 3);
    assert_eq!(asked.forgets, [1]);
    assert_eq!(asked.demand.unwrap().len(), 1);
}

#[test]
fn the_task_of_a_removed_training_is_ended_and_then_forgotten() {
    let mut stage = stage(&["1"]);
    let mut runner = Runner::<Pack>::default();
    stage.tasks = vec![(task(1, TaskState::Running), false)];
    turn(&mut runner, &mut stage, 1);
    stage.workloads = vec![Workload {
        is_gone: true,
        ..training(1)
    }];
    assert_eq!(turn(&mut runner, &mut stage, 2).kills, [(1, 2)]);
    stage.tasks = vec![(task(1, TaskState::Killed), false)];
    assert_eq!(turn(&mut runner, &mut stage, 3).forgets, [1]);
}
