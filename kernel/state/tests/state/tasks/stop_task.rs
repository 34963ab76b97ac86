use kelson_model::code::Code;
use kelson_model::id::TaskId;
use kelson_model::principal::Principal;
use kelson_model::request::StopTask;
use kelson_model::task::{StopReason, TaskState};
use kelson_state::assignment::{AssignedAction, assignment};
use kelson_state::command::Command;

use crate::support::world::{World, is_unchanged, service, spec};

#[test]
fn a_manual_stop_names_its_principal_and_reaches_the_agent_as_a_newer_order() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 1));
    let task = world.launch(&service("web"), 0, agent);
    let alice = Principal::new("alice", "cli");
    let entry = world.entry(alice.clone(), Command::StopTask(StopTask { task }));
    world.apply_entry(&entry);
    let stopped = world.task(task);
    assert_eq!(stopped.stop.as_ref().unwrap().by, alice);
    let order = assignment(&world.state, world.seen(task));
    assert_eq!(order.generation, 2);
    assert_eq!(order.order, AssignedAction::Stop(StopReason::ByHand));
    assert!(world.seen(task).is_stopped_manually());

    let before = world.state.clone();
    world.done(Command::StopTask(StopTask { task }));
    assert!(
        is_unchanged(&before, &world.state),
        "the first order stands"
    );
}

#[test]
fn an_unknown_or_terminated_task_is_not_stopped() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 1));
    let task = world.launch(&service("web"), 0, agent);
    world.report_state(task, TaskState::Finished);
    for task in [task, TaskId(99)] {
        let refusal = world.refused(Command::StopTask(StopTask { task }));
        assert_eq!(refusal.code, Code::NoSuchTask);
    }
}
