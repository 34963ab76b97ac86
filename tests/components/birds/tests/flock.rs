//! The logic of birds, natively: the same code that runs in the sandbox.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::tests_outside_test_module,
    reason = "tests"
)]

use kelson_sdk::testing::{Stage, working_task};
use kelson_sdk::{Call, Offer, Runner, Scheduler, Task, TaskState, Workload};
use kelson_test_birds::Birds;

fn flock(is_gone: bool) -> Workload {
    Workload {
        id: 1,
        generation: 1,
        good_generation: None,
        quarantined_generation: None,
        template_id: 5,
        good_template_id: None,
        generation_since: 0,
        kind: 0,
        is_gone,
    }
}

fn bird(id: u64, slot: u32, state: TaskState) -> Task {
    Task {
        template_id: 5,
        slot,
        agent: 0,
        state,
        state_since: 5000,
        healthy_since: Some(5000),
        ..working_task(id)
    }
}

fn stage(birds: u32) -> Stage {
    let mut stage = Stage::default();
    stage.specs.insert((1, 1), format!("{{\"birds\":{birds}}}"));
    stage.names.insert(1, "geese".into());
    stage.workloads = vec![flock(false)];
    stage
}

#[test]
fn a_call_that_feeds_birds_returns_the_number_of_seeds() {
    let call = |id: u64, verb: &str, arguments: &str| Call {
        id,
        since: 1,
        verb: verb.into(),
        arguments: arguments.parse().unwrap(),
        caller: "alice".into(),
    };
    let mut stage = stage(0);
    let mut runner = Runner::<Birds>::default();
    runner.restore(&stage).unwrap();
    stage.calls = vec![
        call(7, "feed", r#"{"seeds": 3}"#),
        call(8, "feed", "null"),
        call(9, "swim", "null"),
    ];
    runner.turn(&stage, 6000, 0, 1).unwrap();
    let replies = stage.take().replies;
    let expected = [
        (7, Ok(r#"{"seeds":3}"#.to_owned())),
        (8, Ok(r#"{"seeds":4}"#.to_owned())),
        (
            9,
            Err(r#"no such verb, or it requires a workload: {"name": "NAME"}"#.to_owned()),
        ),
    ];
    assert_eq!(replies, expected);
    assert_eq!(stage.pair("shared/seeds").unwrap(), b"4");
}

#[test]
fn a_flock_takes_what_it_is_offered_for_its_generation_and_asks_for_the_rest() {
    let mut stage = stage(5);
    let mut runner = Runner::<Birds>::default();
    runner.turn(&stage, 1000, 0, 1).unwrap();
    let demand = stage.take().demand.unwrap();
    assert_eq!(demand[0].count, 5);
    let offer = |id, generation| Offer {
        generation,
        count: 3,
        ..demand[0].offer(id, 0)
    };
    stage.offers = vec![offer(0, 0), offer(1, 1)];
    runner.turn(&stage, 1000, 0, 2).unwrap();
    let asked = stage.take();
    let launches = asked.launches.iter();
    let launches: Vec<(u32, u32)> = launches.map(|launch| (launch.offer, launch.slot)).collect();
    assert_eq!(launches, [(1, 0), (1, 1), (1, 2)]);
    assert_eq!(asked.demand.unwrap()[0].count, 2);
}

#[test]
fn a_bird_that_fell_is_replaced_after_a_second() {
    let mut stage = stage(1);
    let mut runner = Runner::<Birds>::default();
    let fallen = Task {
        healthy_since: None,
        ..bird(1, 0, TaskState::Failed)
    };
    stage.tasks = vec![(fallen, false)];
    runner.turn(&stage, 5500, 0, 1).unwrap();
    let asked = stage.take();
    assert_eq!((asked.wake_at, asked.demand), (Some(6000), Some(vec![])));
    runner.turn(&stage, 6000, 0, 2).unwrap();
    assert_eq!(stage.take().demand.unwrap()[0].count, 1);
}

#[test]
fn a_flock_that_shrinks_or_goes_loses_its_birds() {
    let mut stage = stage(1);
    let mut runner = Runner::<Birds>::default();
    stage.tasks = vec![
        (bird(1, 0, TaskState::Running), false),
        (bird(2, 1, TaskState::Running), false),
        (bird(3, 2, TaskState::Lost), false),
    ];
    runner.turn(&stage, 6000, 0, 1).unwrap();
    let asked = stage.take();
    assert_eq!((asked.kills, asked.forgets), (vec![(2, 1)], vec![3]));
    stage.workloads = vec![flock(true)];
    stage.tasks = vec![(bird(2, 1, TaskState::Killed), true)];
    runner.turn(&stage, 7000, 0, 2).unwrap();
    assert_eq!(stage.take().kills, [(1, 2)]);
}

#[test]
fn a_flock_that_left_without_a_last_row_does_not_stop_the_others() {
    let mut stage = stage(1);
    let mut runner = Runner::<Birds>::default();
    stage.specs.clear();
    stage.names.clear();
    runner.turn(&stage, 1000, 0, 1).unwrap();
    assert_eq!(stage.take().demand, Some(vec![]));
}

#[test]
fn birds_describe_a_flock() {
    let description = Birds::describe();
    assert_eq!(description.kinds[0].kind, "Flock");
    assert_eq!(description.kinds[0].schema["unevaluatedProperties"], false);
}
