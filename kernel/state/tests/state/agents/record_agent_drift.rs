use kelson_model::drift::{DriftItem, DriftState, Plane, Severity};
use kelson_model::id::TaskId;
use kelson_model::session::SessionEnd;
use kelson_model::task::TaskState;
use kelson_state::command::{Command, RecordAgentDrift};
use serde_json::json;

use crate::support::world::{World, is_unchanged, service, session_end, spec};

fn with_task() -> (World, TaskId) {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 1));
    let task = world.launch(&service("web"), 0, agent);
    (world, task)
}

fn seen(world: &World, task: TaskId, live: u64, is_healed: bool) -> RecordAgentDrift {
    RecordAgentDrift {
        agent: world.task(task).agent,
        incarnation: 1,
        task,
        field: "cgroup/memory.limit_in_bytes".to_owned(),
        desired: json!(64),
        live: json!(live),
        is_healed,
    }
}

#[test]
fn repeated_drift_is_one_item_with_a_count() {
    let (mut world, task) = with_task();
    for live in [1, 2] {
        world.done(Command::RecordAgentDrift(seen(&world, task, live, false)));
    }
    assert_eq!(world.state.drift.len(), 1);
    let item = &world.state.drift[0];
    assert_eq!((item.plane, item.state), (Plane::Agent, DriftState::Open));
    assert_eq!((item.count, &item.fields[0].live), (2, &json!(2)));
}

#[test]
fn drift_that_disappears_is_healed_and_a_recurrence_is_a_new_item() {
    let (mut world, task) = with_task();
    world.done(Command::RecordAgentDrift(seen(&world, task, 1, false)));
    world.done(Command::RecordAgentDrift(seen(&world, task, 64, true)));
    assert_eq!(world.state.drift[0].state, DriftState::Healed);
    assert!(world.state.drift[0].healed_at.is_some());
    world.done(Command::RecordAgentDrift(seen(&world, task, 3, false)));
    assert_eq!(world.state.drift.len(), 2);
}

#[test]
fn drift_that_healed_before_it_was_reported_is_recorded() {
    let (mut world, task) = with_task();
    world.done(Command::RecordAgentDrift(seen(&world, task, 1, true)));
    assert_eq!(world.state.drift[0].state, DriftState::Healed);
}

#[test]
fn the_open_drift_of_a_task_heals_when_it_terminates() {
    let (mut world, task) = with_task();
    world.done(Command::RecordAgentDrift(seen(&world, task, 1, false)));
    world.report_state(task, TaskState::Killed);
    assert_eq!(world.state.drift.len(), 1);
    assert_eq!(world.state.drift[0].state, DriftState::Healed);
}

#[test]
fn agent_drift_is_limited_in_bytes_and_the_overflow_is_reported() {
    const KEPT: usize = 512 << 10;
    const ONE: usize = 16 << 10;
    let (mut world, task) = with_task();
    let about = |world: &World, n: usize, is_healed: bool| {
        Command::RecordAgentDrift(RecordAgentDrift {
            field: format!("f{n}"),
            live: json!("x".repeat(ONE)),
            ..seen(world, task, 1, is_healed)
        })
    };
    let has = |world: &World, n: usize| {
        let path = format!("f{n}");
        let mut open = world.state.drift.iter();
        open.any(|item| item.state == DriftState::Open && item.fields[0].path == path)
    };
    let is_reported = |world: &World| {
        let last = world.state.events.back().unwrap();
        last.message.contains("drift report is full")
    };
    let last = 2 * KEPT / ONE;
    for n in 0..=last {
        let command = about(&world, n, false);
        world.done(command);
        assert_eq!(is_reported(&world), !has(&world, n), "{n}");
    }
    let items = world.state.drift.iter();
    let bytes = items.map(|item| serde_json::to_vec(&**item).unwrap().len());
    let bytes: usize = bytes.sum();
    assert!((KEPT - 2 * ONE..=KEPT).contains(&bytes), "{bytes}");
    assert!(has(&world, 0) && !has(&world, last));
    let healed = about(&world, 0, true);
    world.done(healed);
    let again = about(&world, last, false);
    world.done(again);
    assert!(has(&world, last) && !has(&world, 0));
    // A more severe item evicts the newest.
    let replaced = RecordAgentDrift {
        field: "run/files/bin/web".to_owned(),
        live: json!("x".repeat(ONE)),
        ..seen(&world, task, 1, false)
    };
    world.done(Command::RecordAgentDrift(replaced));
    assert!(!is_reported(&world) && has(&world, 1) && !has(&world, last));
}

#[test]
fn drift_of_programs_and_source_permissions_is_severe_and_a_stopped_task_is_not() {
    use Severity::{High, Low, Medium};
    let (mut world, task) = with_task();
    world.done(Command::RecordAgentDrift(seen(&world, task, 1, false)));
    for (plane, kind, path, severity) in [
        (Plane::Agent, "Service", "run/files/bin/web", High),
        (Plane::Agent, "Service", "cgroup/cpu.shares", Medium),
        (Plane::Agent, "AgentPool", "agents/run/zone", Medium),
        (Plane::Placement, "Service", "/tasks/run", Low),
        (Plane::Specification, "Service", "/spec/run/args/0", High),
        (Plane::Specification, "Job", "/spec/a/command", High),
        (Plane::Specification, "Source", "/spec/git/url", High),
        (Plane::Specification, "Service", "/spec/instances", Medium),
        (Plane::Specification, "Job", "/spec/runs", Medium),
    ] {
        let mut item = DriftItem::clone(&world.state.drift[0]);
        (item.plane, item.object.kind) = (plane, kind.to_owned());
        item.fields[0].path = path.to_owned();
        assert_eq!(item.severity(), severity, "{kind} {path}");
    }
}

#[test]
fn drift_from_an_older_session_or_for_another_agents_task_is_ignored() {
    let (mut world, task) = with_task();
    let older = RecordAgentDrift {
        incarnation: 0,
        ..seen(&world, task, 1, false)
    };
    assert_eq!(
        session_end(world.apply(Command::RecordAgentDrift(older))),
        SessionEnd::Superseded
    );
    let other = world.agent(1, 64);
    let before = world.state.clone();
    for (agent, task) in [(other, task), (world.task(task).agent, TaskId(99))] {
        let strange = RecordAgentDrift {
            agent,
            task,
            ..seen(&world, TaskId(1), 1, false)
        };
        world.done(Command::RecordAgentDrift(strange));
    }
    assert!(is_unchanged(&before, &world.state));
}
