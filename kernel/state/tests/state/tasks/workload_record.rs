//! Each workload's events, restarts, failures and rollbacks.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::event::Event;
use kelson_model::id::TaskId;
use kelson_model::object::{ObjectKey, Sync};
use kelson_model::overrides::Order;
use kelson_model::rollback::UndoRollout;
use kelson_model::task::{Exit, StopReason, TaskState, TaskStatus};
use kelson_model::workload_record::FailureCause;
use kelson_scheduler_api::Op;
use kelson_state::authz::AccessScope;
use kelson_state::command::Command;
use kelson_state::lifecycle::rollback::{UndoTarget, plan_undo};
use kelson_state::record::WorkloadRecord;
use serde_json::json;

use crate::support::sources::{accept, order, web};
use crate::support::world::{
    World, desired, ns, revision, service, spec, status, through_snapshot,
};

pub(crate) fn undo(name: &str, generation: u64, to: u64) -> Command {
    Command::UndoRollout(UndoRollout {
        object: service(name),
        generation,
        to,
        reason: "it leaks".to_owned(),
        release: 0,
        anyway: false,
    })
}

/// Adds a failure, a restart and a rollback for the codec's tests.
pub(crate) fn put_rows(world: &mut World) {
    let (key, agent) = (service("undone"), world.agent(4, 1024));
    world.serve(&key, spec("a", 1));
    let task = world.launch(&key, 0, agent);
    run_out_of_memory(world, task);
    world.launch(&key, 0, agent);
    world.serve(&key, spec("b", 1));
    world.done(undo("undone", 2, 1));
}

fn run_out_of_memory(world: &mut World, task: TaskId) {
    let exit = Some(Exit {
        signal: Some(9),
        oom: true,
        reason: "ran out of memory".to_owned(),
        ..Exit::default()
    });
    world.report(TaskStatus {
        exit,
        ..status(task, 9, TaskState::Failed)
    });
}

/// Commits a version of web and completes its rollout.
fn deploy(world: &mut World, command: &str) {
    let workload = world.serve(&service("web"), spec(command, 1));
    let generation = world.object(&service("web")).generation;
    assert_eq!(
        world.operate(
            "default",
            vec![Op::SetGoodGeneration {
                workload,
                generation
            }]
        ),
        []
    );
}

/// Undoes the last change of web, and returns its command afterwards.
fn undo_last(world: &mut World) -> Option<String> {
    let plan = plan_undo(
        &world.state,
        &world.object(&service("web")),
        UndoTarget::Previous,
    )
    .ok()?;
    world.done(undo("web", plan.generation, plan.target.generation));
    Some(
        world
            .object(&service("web"))
            .spec
            .pointer("/run/command")?
            .as_str()?
            .to_owned(),
    )
}

#[test]
fn routine_events_evict_no_failure_and_nothing_of_other_workloads_or_nodes() {
    let (mut world, keys) = (World::new(), ["web", "busy"].map(service));
    let agent = world.agent(4, 1024);
    for key in &keys {
        world.serve(key, spec("a", 1));
        let task = world.launch(key, 0, agent);
        run_out_of_memory(&mut world, task);
    }
    let events = |world: &World, key| {
        Vec::from_iter(
            world
                .state
                .events_of(&world.object(key))
                .into_iter()
                .cloned(),
        )
    };
    let before = events(&world, &keys[0]);
    assert_eq!(
        Vec::from_iter(before.iter().map(|it| &it.reason)),
        ["ObjectCreated", "TaskLaunched", "TaskEnded"]
    );
    for _ in 0..Event::MAX_RETAINED / 2 {
        let task = world.launch(&keys[1], 0, agent);
        world.report_state(task, TaskState::Finished);
    }
    assert_eq!(events(&world, &keys[0]), before);
    assert!(
        events(&world, &keys[1])
            .iter()
            .any(|it| it.message.contains("out of memory"))
    );
    assert_eq!(
        world
            .state
            .retained_events(|it| it.reason == "AgentAttached")
            .len(),
        1
    );
    assert!(world.state.event_logs.values().all(|it| it.len() <= 40));
    assert_eq!(
        world.state.total_restarts(&world.object(&keys[1])),
        1,
        "a completion is not a restart"
    );
    world.commit(Vec::new(), keys.to_vec());
    assert!(world.state.workload_records.is_empty());
    assert!(
        world
            .state
            .event_logs
            .keys()
            .all(|it| it.workload.is_none())
    );
}

#[test]
fn replacements_after_crashes_are_counted_however_long_tasks_were_healthy() {
    let (mut world, key) = (World::new(), service("web"));
    let agent = world.agent(4, 1024);
    world.serve(&key, spec("a", 1));
    for count in 0..25 {
        let task = world.launch(&key, 0, agent);
        assert_eq!(
            (
                world.seen(task).restart_count(),
                world.seen(task).total_restarts()
            ),
            (0, count)
        );
        world.report_state(task, TaskState::Running);
        world.wait(65_000);
        run_out_of_memory(&mut world, task);
    }
    let crashed = world.state.last_task;
    let stopped = world.launch(&key, 0, agent);
    world.kill(stopped, StopReason::Replaced);
    world.report_state(stopped, TaskState::Killed);
    let task = world.launch(&key, 0, agent);
    let (state, object) = (through_snapshot(&world.state), world.object(&key));
    assert_eq!(
        (
            state.total_restarts(&object),
            state.tasks.get(task).unwrap().total_restarts()
        ),
        (25, 25)
    );
    let failures = state.failures_of(&object);
    assert_eq!(failures.len(), WorkloadRecord::MAX_FAILURES);
    let last = failures.last().unwrap();
    assert_eq!(
        (last.task, last.agent, last.generation, last.cause),
        (crashed, agent, 1, FailureCause::OutOfMemory)
    );
}

#[test]
fn an_undo_outlasts_the_same_manifest_and_drift_correction_but_not_a_change() {
    let (mut world, key) = (World::new(), service("web"));
    deploy(&mut world, "good");
    deploy(&mut world, "bad");
    assert_eq!(world.refused(undo("web", 1, 1)).code, Code::StalePlan);
    assert_eq!(world.refused(undo("web", 2, 7)).code, Code::RollbackRefused);
    assert!(plan_undo(&world.state, &world.object(&key), UndoTarget::Stable).is_err());
    undo_last(&mut world).unwrap();
    let active = |world: &World| (world.object(&key).spec.value(), world.object(&key).sync());
    world.serve(&key, spec("bad", 1));
    assert_eq!(active(&world), (spec("good", 1), Sync::OutOfSync));
    world.set_manually(&key, "/spec/instances", json!(5));
    world.serve(&key, spec("bad", 1));
    assert_eq!(active(&world), (spec("good", 1), Sync::OutOfSync));
    world.serve(&key, spec("fixed", 1));
    assert_eq!(active(&world), (spec("fixed", 1), Sync::Synced));
}

#[test]
fn each_undo_goes_further_back_and_skips_edits_and_failed_versions() {
    let (mut world, key) = (World::new(), service("web"));
    deploy(&mut world, "v1");
    deploy(&mut world, "v2");
    world.serve(&key, spec("never healthy", 1));
    deploy(&mut world, "v3");
    for count in 2..20 {
        world.set_manually(&key, "/spec/instances", json!(count));
    }
    deploy(&mut world, "v3");
    for expected in [Some("v2"), Some("v1"), None] {
        assert_eq!(undo_last(&mut world).as_deref(), expected);
    }
}

#[test]
fn a_pin_makes_a_proven_version_good_immediately_and_an_unproven_one_not() {
    for (command, good) in [("v1", 4), ("canary", 3)] {
        let (mut world, key) = (World::new(), service("web"));
        deploy(&mut world, "v1");
        world.serve(&key, spec("canary", 1));
        deploy(&mut world, "v2");
        let source = world.object(&key).source.clone().unwrap();
        let accept = world.stage(&source, vec![desired(&key, spec(command, 1))], Vec::new());
        let pin = Order::Pin(world.state.staged[&source].revision.clone());
        world.done(Command::SetOverride(order(&source, pin)));
        world.done(accept);
        assert_eq!(world.object(&key).good_generation, good);
    }
}

#[test]
fn a_team_sees_the_suspensions_of_its_child_namespaces() {
    let mut world = World::new();
    let key = ObjectKey::new("Service", ns("shop/eu"), "web");
    world.commit(vec![desired(&key, spec("a", 1))], Vec::new());
    let source = world.object(&key).source.clone().unwrap();
    world.done(Command::SetOverride(order(
        &source,
        Order::Suspend(Some(key)),
    )));
    for (reader, count) in [("shop", 1), ("shopping", 0)] {
        let seen = world.state.redacted_for(&ns(reader));
        assert_eq!(seen.sources[&source].overrides.len(), count);
    }
}

#[test]
fn a_team_pins_only_applied_revisions_of_a_source_that_stays_in_its_namespace() {
    const SOURCE: &str = "Source/shop/own";
    for (may, scope) in [
        (json!({}), AccessScope::In(ns("shop"))),
        (json!({"kinds": ["*", "Policy"]}), AccessScope::ClusterWide),
        (
            json!({"namespaces": ["shop", "bank"]}),
            AccessScope::ClusterWide,
        ),
    ] {
        let mut world = World::new();
        world.commit(
            vec![desired(
                &ObjectKey::new("Source", ns("shop"), "own"),
                json!({"may": may}),
            )],
            Vec::new(),
        );
        accept(&mut world, SOURCE, vec![web("v1")]);
        let needs = |it| {
            Command::SetOverride(order(SOURCE, it))
                .required_role(&world.state)
                .unwrap()
        };
        let applied = world.applied(SOURCE).unwrap();
        assert_eq!(needs(Order::Pin(applied.clone())), (Role::Operator, scope));
        assert_eq!(
            needs(Order::Promote(applied)),
            (Role::Operator, AccessScope::ClusterWide)
        );
        assert_eq!(
            needs(Order::Pin(revision(99))),
            (Role::Admin, AccessScope::ClusterWide)
        );
    }
}
