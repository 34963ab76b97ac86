//! Ports that another process on the node uses, and nodes that can start no task: what happens to a
//! task that is refused for that, and what is tried next.

use kelson_model::id::TaskId;
use kelson_model::task::{Exit, ExitCause, TaskState};
use kelson_scheduler_api::SeatView;
use kelson_scheduling::view::StateView;
use kelson_state::command::{Command, CommitTurn};
use serde_json::json;

use crate::leader::{Leader, offered};
use crate::support::world::{World, counted, demand, seat, service, spec, status, with_ports};

/// Reports that a task found its ports taken, and that these of its agent's are.
fn refuse_ports(world: &mut World, task: TaskId, taken_ports: Vec<u16>) {
    refuse(world, task, ExitCause::PortsTaken, taken_ports);
}

fn refuse(world: &mut World, task: TaskId, cause: ExitCause, taken_ports: Vec<u16>) {
    let mut refused = status(task, 1, TaskState::Failed);
    refused.exit = Some(Exit {
        reason: "could not be started: another program listens at port 8080".to_owned(),
        cause: Some(cause),
        taken_ports,
        ..Exit::default()
    });
    world.report(refused);
}

#[test]
fn a_port_conflict_does_not_count_as_an_attempt() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let ported = with_ports(spec("a", 1), json!([{"name": "http"}]));
    world.serve(&service("web"), ported);
    let first = world.launch(&service("web"), 0, agent);
    world.report_state(first, TaskState::Failed);
    for refusals in 0..3 {
        let task = world.launch(&service("web"), 0, agent);
        let found = world.task(task);
        assert_eq!((found.attempts, found.refusals), (2, refusals));
        let seat = found.seat.clone();
        refuse_ports(&mut world, task, Vec::new());
        let view = StateView::new(&world.state, &seat);
        let rows = view.all_rows().tasks;
        let row = rows.iter().find(|row| row.id == task).unwrap();
        assert_eq!((row.is_port_taken, row.attempts), (true, refusals + 1));
        assert!(view.exit_reason(task).unwrap().contains("8080"));
        let other = StateView {
            seat: crate::support::world::seat("other"),
            ..view
        };
        assert_eq!(other.exit_reason(task), None);
    }
    let ran = world.launch(&service("web"), 0, agent);
    assert_eq!(world.task(ran).attempts, 2);
    world.report_state(ran, TaskState::Failed);
    let next = world.launch(&service("web"), 0, agent);
    let next = world.task(next);
    assert_eq!((next.attempts, next.refusals), (3, 0));
}

#[test]
fn an_unfit_node_does_not_count_against_the_task_and_is_skipped_for_a_while() {
    let mut leader = Leader::new();
    let (large, small) = (leader.world.agent(8, 1024), leader.world.agent(2, 1024));
    let workload = leader.world.serve(&service("web"), spec("a", 3));
    for refusals in 0..3 {
        let task = leader.world.launch(&service("web"), 0, large);
        let found = leader.world.task(task);
        assert_eq!((found.attempts, found.refusals), (1, refusals));
        refuse(&mut leader.world, task, ExitCause::MachineUnfit, Vec::new());
    }
    let mut next = |count: u32| {
        let turn = CommitTurn {
            demand: Some(vec![demand(count.into(), workload, 1, count)]),
            ..leader.world.turn(&seat("default"))
        };
        counted(leader.world.apply(Command::CommitTurn(turn)));
        let turn = leader.one();
        leader.nothing(&turn);
        leader.world.wait(600_000);
        offered(&turn)
    };
    assert_eq!(next(1), [(small, 1)]);
    assert_eq!(next(2), [(large, 1), (small, 1)]);
}

#[test]
fn a_port_held_by_a_task_of_the_agent_is_not_foreign() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let ported = with_ports(spec("a", 2), json!([{"name": "http"}]));
    world.serve(&service("web"), ported);
    let held = world.launch(&service("web"), 0, agent);
    let refused = world.launch(&service("web"), 1, agent);
    let port_of = |world: &World, task| world.task(task).ports.get("http").copied().unwrap();
    let (held, taken) = (port_of(&world, held), port_of(&world, refused));
    refuse_ports(&mut world, refused, vec![held, taken]);
    let known = world.the_agent(agent).taken_ports.clone();
    assert_eq!(known.keys().copied().collect::<Vec<_>>(), [taken]);
}

#[test]
fn an_agent_with_a_port_conflict_is_offered_only_as_a_last_resort() {
    let mut leader = Leader::new();
    let (large, small) = (leader.world.agent(8, 1024), leader.world.agent(2, 1024));
    let fixed = with_ports(spec("a", 3), json!([{"name": "http", "port": 20_001}]));
    let workload = leader.world.serve(&service("web"), fixed);
    let first = leader.world.launch(&service("web"), 0, large);
    refuse_ports(&mut leader.world, first, vec![20_001]);
    let turn = CommitTurn {
        demand: Some(vec![demand(1, workload, 1, 1)]),
        ..leader.world.turn(&seat("default"))
    };
    counted(leader.world.apply(Command::CommitTurn(turn)));
    let turn = leader.one();
    assert_eq!(offered(&turn), [(small, 1)]);
    leader.nothing(&turn);
    leader.world.launch(&service("web"), 1, small);
    let turn = leader.one();
    assert_eq!(offered(&turn), [(large, 1)], "it is asked again");
}

#[test]
fn port_conflicts_displace_no_failure_of_the_task_and_are_reported_once() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let ported = with_ports(spec("a", 1), json!([{"name": "http", "port": 8080}]));
    let workload = world.serve(&service("web"), ported);
    let mut ran = Vec::new();
    for _ in 0..3 {
        let task = world.launch(&service("web"), 0, agent);
        world.report_state(task, TaskState::Failed);
        ran.push(task);
    }
    let before = world.state.events.len();
    for _ in 0..20 {
        let task = world.launch(&service("web"), 0, agent);
        refuse_ports(&mut world, task, Vec::new());
        if ran.len() < 4 {
            ran.push(task);
        }
        ran[3] = task;
    }
    let reported = world.state.events.iter().skip(before);
    let reported: Vec<&str> = reported.map(|event| event.reason.as_str()).collect();
    assert_eq!(reported, ["TaskLaunched", "TaskEnded"]);
    let kept: Vec<TaskId> = world
        .state
        .tasks_of(workload)
        .map(|task| task.id())
        .collect();
    assert_eq!(kept, ran);
    assert_eq!(world.task(ran[3]).refusals, 19);
}
