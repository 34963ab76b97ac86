use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::id::{AgentId, Index, TaskId};
use kelson_model::request::StopTask;
use kelson_model::task::TaskState;
use kelson_state::command::{Command, RecordUnknownTasks};
use kelson_state::record::MAX_UNKNOWN_TASKS;

use crate::support::world::{World, service, spec};

fn report_unknown(agent: AgentId, tasks: impl Iterator<Item = u64>) -> Command {
    Command::RecordUnknownTasks(RecordUnknownTasks {
        addresses: Vec::new(),
        agent,
        incarnation: 1,
        tasks: tasks
            .map(|task| (TaskId(task), format!("web.{task}")))
            .collect(),
    })
}

#[test]
fn unknown_tasks_are_recorded_and_stopped_only_on_request() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 1));
    let own = world.launch(&service("web"), 0, agent);
    world.done(report_unknown(agent, [own.0, 4711, 4712].into_iter()));
    let ids = |world: &World| -> Vec<u64> {
        let unknown_tasks = world.state.unknown_tasks_on(agent);
        unknown_tasks.map(|(task, _)| task.0).collect()
    };
    assert_eq!(ids(&world), [4711, 4712], "its own is none");
    world.done(Command::StopTask(StopTask { task: TaskId(4711) }));
    let before = world.state.index;
    // A repeated report keeps the stop request.
    world.done(report_unknown(agent, [4711, 4712].into_iter()));
    let ending = |task| world.state.unknown_tasks[&agent][&TaskId(task)].is_stopping;
    assert!(ending(4711) && !ending(4712));
    assert!(world.state.index > before);
    world.done(report_unknown(agent, [4712].into_iter()));
    assert_eq!(ids(&world), [4712]);
    let gone = world.refused(Command::StopTask(StopTask { task: TaskId(4711) }));
    assert_eq!(gone.code, Code::NoSuchTask);
    world.done(report_unknown(
        agent,
        10_000..10_000 + 2 * MAX_UNKNOWN_TASKS as u64,
    ));
    assert_eq!(ids(&world).len(), MAX_UNKNOWN_TASKS);
    world.done(report_unknown(agent, [u64::MAX].into_iter()));
    let next = world.launch(&service("web"), 0, agent);
    assert_eq!(
        next.0,
        10_000 + 2 * MAX_UNKNOWN_TASKS as u64,
        "no id is there twice"
    );
}

#[test]
fn a_new_cluster_waits_for_the_agents_and_its_orders_and_ids_are_newer() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 1));
    let task = world.launch(&service("web"), 0, agent);
    world.report_state(task, TaskState::Running);
    let skipped = 1_000_000;
    let before = world.state.clone();
    let after = before.restored_as("another", skipped, &[]);
    assert_eq!(after.cluster, "another");
    assert_eq!(after.agents[&agent].state, AgentState::Unreachable);
    let (old, new) = (before.tasks.get(task), after.tasks.get(task));
    let (old, new) = (old.unwrap(), new.unwrap());
    assert_eq!(new.state(), TaskState::Running);
    assert_eq!(new.assignment(), old.assignment() + skipped);
    assert_eq!(after.last_task, TaskId(before.last_task.0 + skipped));
    assert_eq!(after.index, Index(before.index.0 + skipped));
    assert_eq!(kelson_state::broken_invariants(&after), [""; 0]);
}
