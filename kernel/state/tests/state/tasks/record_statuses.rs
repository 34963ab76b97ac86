use kelson_model::agent::AgentDescription;
use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::request::StopTask;
use kelson_model::restart::{RestartStage, Restarts};
use kelson_model::session::SessionEnd;
use kelson_model::task::{CheckState, Exit, ExitCause, StopReason, TaskState, TaskStatus};
use kelson_state::RowKey;
use kelson_state::codec::{decode_entry, encode_entry};
use kelson_state::command::{Command, RecordStatuses, RegisterAgent};
use serde_json::json;

use crate::support::world::{
    World, install, is_unchanged, service, session_end, spec, status, through_snapshot, with_ports,
};

fn with_task() -> (World, TaskId) {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 1));
    let task = world.launch(&service("web"), 0, agent);
    (world, task)
}

fn fail(world: &mut World, task: TaskId) {
    world.report_state(task, TaskState::Running);
    world.report_state(task, TaskState::Failed);
}

#[test]
fn a_status_is_applied_once_and_an_older_one_never() {
    let (mut world, task) = with_task();
    world.report(status(task, 3, TaskState::Running));
    let before = world.state.clone();
    for sequence in [3, 2, 1] {
        world.report(status(task, sequence, TaskState::Failed));
    }
    assert!(is_unchanged(&before, &world.state));
}

#[test]
fn a_task_healthy_for_longer_than_cluster_time_has_a_nonzero_healthy_since() {
    let (mut world, task) = with_task();
    let mut healthy = status(task, 1, TaskState::Running);
    healthy.health = CheckState::Healthy;
    healthy.healthy_for = u64::MAX;
    world.report(healthy);
    // Schedulers read the time 0 as absent.
    assert_eq!(world.task(task).healthy_since.map(|since| since.0), Some(1));
}

#[test]
fn terminal_is_terminal() {
    let (mut world, task) = with_task();
    world.report_state(task, TaskState::Finished);
    let before = world.state.clone();
    world.report_state(task, TaskState::Running);
    world.report_state(task, TaskState::Failed);
    assert!(is_unchanged(&before, &world.state));
}

#[test]
fn statuses_of_another_incarnation_are_refused() {
    let (mut world, task) = with_task();
    for incarnation in [0, 2] {
        let over = session_end(world.apply(Command::RecordStatuses(RecordStatuses {
            agent: world.task(task).agent,
            incarnation,
            statuses: vec![status(task, 1, TaskState::Running)],
        })));
        assert_eq!(over, SessionEnd::Superseded);
    }
}

#[test]
fn an_agent_cannot_report_the_task_of_another() {
    let (mut world, task) = with_task();
    let other = world.agent(4, 1024);
    let before = world.state.clone();
    world.done(Command::RecordStatuses(RecordStatuses {
        agent: other,
        incarnation: 1,
        statuses: vec![
            status(task, 1, TaskState::Failed),
            status(TaskId(77), 1, TaskState::Failed),
        ],
    }));
    assert!(is_unchanged(&before, &world.state));
}

#[test]
fn health_is_counted_from_the_start_that_the_agent_reports() {
    let (mut world, task) = with_task();
    world.wait(10_000);
    let mut healthy = status(task, 1, TaskState::Running);
    healthy.healthy_for = 4000;
    world.report(healthy);
    let since = world.task(task).healthy_since.unwrap();
    assert_eq!(since.0 + 4000, world.now.0);
    world.wait(5000);
    world.report_state(task, TaskState::Running);
    assert_eq!(world.task(task).healthy_since, Some(since));
    let mut unhealthy = status(task, 3, TaskState::Running);
    unhealthy.health = CheckState::Unhealthy;
    world.report(unhealthy);
    assert_eq!(world.task(task).healthy_since, None);
}

#[test]
fn a_tasks_resources_are_released_once_when_it_terminates() {
    let (mut world, task) = with_task();
    let agent = world.task(task).agent;
    let before = world.the_agent(agent).capacity_version;
    world.report_state(task, TaskState::Failed);
    let after = world.the_agent(agent);
    assert_eq!(after.used.cpus.0, 0);
    assert!(after.capacity_version > before);
    assert_eq!(
        world.state.seats[&crate::support::world::seat("default")]
            .used
            .cpus
            .0,
        0
    );
}

#[test]
fn attempts_grow_with_each_failure_and_reset_after_a_stable_task() {
    let (mut world, first) = with_task();
    let agent = world.task(first).agent;
    fail(&mut world, first);
    let second = world.launch(&service("web"), 0, agent);
    assert_eq!(world.task(second).attempts, 2);
    world.report_state(second, TaskState::Running);
    world.wait(60_000);
    world.report_state(second, TaskState::Failed);
    let third = world.launch(&service("web"), 0, agent);
    assert_eq!(world.task(third).attempts, 1);
    fail(&mut world, third);
    let other_slot = world.launch(&service("web"), 1, agent);
    assert_eq!(world.task(other_slot).attempts, 1);
}

#[test]
fn a_stopped_task_is_no_failed_attempt_unless_it_was_unhealthy() {
    for (reason, attempts) in [
        (StopReason::ScaledDown, 1),
        (StopReason::Replaced, 1),
        (StopReason::Unhealthy, 2),
    ] {
        let (mut world, task) = with_task();
        let agent = world.task(task).agent;
        world.kill(task, reason);
        world.report_state(task, TaskState::Killed);
        let next = world.launch(&service("web"), 0, agent);
        assert_eq!(world.task(next).attempts, attempts, "{reason:?}");
    }
}

#[test]
fn an_exit_by_an_external_signal_is_a_manual_stop() {
    for (by_agent, oom, is_by_hand) in [
        (false, false, true),
        (true, false, false),
        (false, true, false),
    ] {
        let (mut world, task) = with_task();
        let mut killed = status(task, 1, TaskState::Failed);
        killed.exit = Some(Exit {
            signal: Some(9),
            by_agent,
            oom,
            ..Exit::default()
        });
        world.report(killed);
        assert_eq!(world.seen(task).is_stopped_manually(), is_by_hand);
    }
}

#[test]
fn the_tasks_of_a_slot_matter_to_drift_once_one_was_stopped_manually() {
    let (mut world, old) = with_task();
    let agent = world.task(old).agent;
    // It takes over while the old one still runs.
    let new = world.launch(&service("web"), 0, agent);
    let elsewhere = world.launch(&service("web"), 1, agent);
    world.report_state(elsewhere, TaskState::Failed);
    let workload = world.workload(&service("web"));
    let matter = |world: &World, slot: u32| -> Vec<TaskId> {
        let tasks = world.state.tasks_of_manually_stopped_slot(workload, slot);
        tasks.collect()
    };
    assert!(matter(&world, 0).is_empty());
    let mut killed = status(old, 1, TaskState::Failed);
    killed.exit = Some(Exit {
        signal: Some(9),
        ..Exit::default()
    });
    world.report(killed);
    assert_eq!(matter(&world, 0), [new, old]);
    assert!(matter(&world, 1).is_empty());
}

#[test]
fn an_external_signal_does_not_reset_the_attempts() {
    let (mut world, task) = with_task();
    let agent = world.task(task).agent;
    let killed_from_outside = |world: &mut World, task| {
        let mut killed = status(task, 1, TaskState::Failed);
        killed.exit = Some(Exit {
            signal: Some(9),
            ..Exit::default()
        });
        world.report(killed);
    };
    killed_from_outside(&mut world, task);
    let second = world.launch(&service("web"), 0, agent);
    assert_eq!(world.task(second).attempts, 2);
    killed_from_outside(&mut world, second);
    let third = world.launch(&service("web"), 0, agent);
    assert_eq!(world.task(third).attempts, 3);
    world.done(Command::StopTask(StopTask { task: third }));
    world.report_state(third, TaskState::Killed);
    let asked_for = world.launch(&service("web"), 0, agent);
    assert_eq!(world.task(asked_for).attempts, 1);
}

#[test]
fn a_termination_reaches_watchers_and_the_agent_under_a_new_assignment() {
    let (mut world, task) = with_task();
    let before = world.state.index;
    world.report_state(task, TaskState::Failed);
    assert_eq!(world.task(task).assignment, 2);
    let changed: Vec<_> = world.state.changed_since(before).unwrap();
    assert!(changed.contains(&RowKey::Task(task)));
}

#[test]
fn a_task_on_an_unreachable_agent_still_terminates_when_its_agent_reports_it() {
    let (mut world, task) = with_task();
    let agent = world.task(task).agent;
    world.set_agent(agent, AgentState::Unreachable);
    world.report_state(task, TaskState::Finished);
    assert_eq!(world.task(task).state, TaskState::Finished);
}

#[test]
fn an_older_cluster_version_receives_no_unsupported_exit_cause() {
    let mut refused = status(TaskId(1), 1, TaskState::Failed);
    refused.exit = Some(Exit {
        cause: Some(ExitCause::MachineUnfit),
        ..Exit::default()
    });
    let record = RecordStatuses {
        agent: AgentId(1),
        incarnation: 1,
        statuses: vec![refused],
    };
    assert_eq!(record.clone().restricted_to(2), record);
    let known = record.restricted_to(1).statuses.remove(0);
    assert_eq!(known.exit, Some(Exit::default()));
}

#[test]
fn a_port_in_use_on_the_node_is_not_allocated_for_a_while() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let ported = with_ports(spec("a", 1), json!([{"name": "http"}]));
    world.serve(&service("web"), ported);
    let port_of = |world: &World, task| world.task(task).ports.get("http").copied().unwrap();
    let first = world.launch(&service("web"), 0, agent);
    let port = port_of(&world, first);
    let mut refused = status(first, 1, TaskState::Failed);
    refused.exit = Some(Exit {
        cause: Some(ExitCause::PortsTaken),
        // A port outside the agent's range is ignored.
        taken_ports: vec![port, port + 1, 1],
        ..Exit::default()
    });
    world.report(refused);
    assert_eq!(world.the_agent(agent).taken_ports.len(), 2);
    let second = world.launch(&service("web"), 0, agent);
    assert_eq!(port_of(&world, second), port + 2);
    world.report_state(second, TaskState::Failed);
    world.wait(600_001);
    // All are in use or reported as taken, so a taken port is retried.
    let known = world.the_agent(agent);
    let mut narrow = AgentDescription::clone(&known.description);
    (narrow.ports.first, narrow.ports.last) = (port, port);
    world.apply(Command::RegisterAgent(RegisterAgent {
        agent: Some(agent),
        token: "token-1".to_owned(),
        incarnation: 2,
        description: narrow,
        cluster: String::new(),
    }));
    let third = world.launch(&service("web"), 0, agent);
    assert_eq!(port_of(&world, third), port);
}

fn with_restartable_task() -> (World, TaskId) {
    let (mut world, task) = with_task();
    let mut restarting = install("2");
    for kind in &mut restarting.description.kinds {
        kind.schema = json!({"x-kelson-restart-in-place": true});
    }
    world.done(Command::InstallFramework(Box::new(restarting)));
    world.report_state(task, TaskState::Running);
    (world, task)
}

fn restarting(mut status: TaskStatus, count: u32, stage: RestartStage) -> TaskStatus {
    status.restarts = Some(Restarts {
        count,
        streak: count,
        stage,
        reason: "crashed".to_owned(),
    });
    status
}

#[test]
fn an_unhealthy_task_restarts_if_it_is_established_and_is_stopped_otherwise() {
    for (age, state, stop) in [
        (10_000, TaskState::Starting, None),
        (0, TaskState::Stopping, Some(StopReason::Unhealthy)),
    ] {
        let (mut world, task) = with_restartable_task();
        world.wait(age);
        let mut failed = status(task, 5, TaskState::Stopping);
        failed.health = CheckState::Unhealthy;
        world.report(restarting(failed, 1, RestartStage::Proposed));
        let seen = world.seen(task);
        assert_eq!(
            (seen.state(), seen.stop().map(|it| it.reason)),
            (state, stop)
        );
        assert_eq!(seen.health() == CheckState::Unhealthy, stop.is_some());
    }
}

#[test]
fn a_declined_task_whose_agent_missed_the_answer_is_not_replaced() {
    let (mut world, task) = with_restartable_task();
    world.report(restarting(
        status(task, 5, TaskState::Failed),
        1,
        RestartStage::Proposed,
    ));
    assert_eq!(world.seen(task).state(), TaskState::Stopping);
    let running = restarting(
        status(task, 9, TaskState::Running),
        3,
        RestartStage::Accepted,
    );
    world.report(running.clone());
    let seen = world.seen(task);
    assert_eq!((seen.state(), seen.attempts()), (TaskState::Running, 4));
    assert_eq!(
        through_snapshot(&world.state)
            .tasks
            .get(task)
            .map(|it| it.to_task()),
        Some(seen.to_task())
    );

    let command = RecordStatuses {
        agent: seen.agent(),
        incarnation: 1,
        statuses: vec![running],
    };
    let entry = world.entry(
        kelson_model::principal::Principal::kernel(),
        Command::RecordStatuses(command),
    );
    assert!(encode_entry(&entry, 3).is_err());
    let decoded = encode_entry(&entry, 4)
        .ok()
        .and_then(|it| decode_entry(&it).ok());
    assert_eq!(decoded.map(|it| it.entry), Some(entry));
}
