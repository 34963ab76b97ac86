//! A removed workload whose scheduler stops its tasks in order.

use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::id::{TaskId, VolumeId, WorkloadId};
use kelson_model::object::Health;
use kelson_model::request::DeleteVolume;
use kelson_model::task::{StopReason, TaskState};
use kelson_state::assignment::{AssignedAction, assignment};
use kelson_state::command::Command;
use kelson_state::report::object_status;
use kelson_state::version::CLUSTER_VERSION;
use serde_json::{Value, json};

use crate::sources::renames::moved;
use crate::support::world::{
    World, desired, install, service, spec, through_snapshot, with_volume,
};

/// A cluster of this version in which `db` was just removed, with its two tasks.
fn removed(version: u32, spec: Value) -> (World, WorkloadId, [TaskId; 2]) {
    let mut world = World::at(version);
    let mut ordered = install("2");
    ordered.description.kinds[0].schema = json!({"x-kelson-ordered-removal": true});
    world.done(Command::InstallFramework(Box::new(ordered)));
    let (agent, db) = (world.agent(4, 1024), service("db"));
    let workload = world.serve(&db, spec);
    let tasks = [0, 1].map(|slot| world.launch(&db, slot, agent));
    for task in tasks {
        world.report_state(task, TaskState::Running);
    }
    world.commit(Vec::new(), vec![db]);
    (world, workload, tasks)
}

fn runs(world: &World, task: TaskId) -> bool {
    let order = assignment(&world.state, world.seen(task)).order;
    matches!(order, AssignedAction::Run(_))
}

fn orphans(world: &World) -> usize {
    let volumes = world.state.volumes.values();
    volumes.filter(|it| it.orphaned.is_some()).count()
}

#[test]
fn its_tasks_run_until_its_scheduler_stops_them_and_it_is_deleted_with_the_last() {
    let (mut world, _, tasks) = removed(CLUSTER_VERSION, with_volume(spec("a", 2), 8));
    for task in tasks {
        assert!(world.object(&service("db")).is_removed && runs(&world, task));
        assert_eq!(orphans(&world), 0);
        world.kill(task, StopReason::Removed);
        world.report_state(task, TaskState::Killed);
    }
    assert!(world.state.objects.is_empty() && world.state.tasks.is_empty());
    assert_eq!(orphans(&world), 2);
}

#[test]
fn declared_again_meanwhile_it_is_the_same_workload_with_its_tasks_and_volumes() {
    let with_data = || with_volume(spec("a", 2), 8);
    let (mut world, workload, tasks) = removed(CLUSTER_VERSION, with_data());
    world.kill(tasks[1], StopReason::Removed);
    assert_eq!(world.serve(&service("db"), with_data()), workload);
    let object = world.object(&service("db"));
    assert_eq!((object.is_removed, object.generation), (false, 2));
    assert_eq!(tasks.map(|task| runs(&world, task)), [true, false]);
    assert_eq!((world.state.volumes.len(), orphans(&world)), (2, 0));
    assert!(through_snapshot(&world.state) == world.state);
}

#[test]
fn its_tasks_are_stopped_when_another_workload_takes_its_name() {
    let (mut world, _, tasks) = removed(CLUSTER_VERSION, spec("a", 2));
    world.serve(&service("next"), spec("b", 1));
    let renamed = moved(&service("db"), "next", spec("b", 1));
    world.commit(vec![renamed], Vec::new());
    assert!(tasks.iter().all(|it| world.seen(*it).stop().is_some()));
}

#[test]
fn at_an_older_cluster_version_it_is_removed_like_any_other() {
    let (mut world, workload, tasks) = removed(1, spec("a", 2));
    assert_eq!(tasks.map(|task| runs(&world, task)), [false, false]);
    assert_ne!(world.serve(&service("db"), spec("a", 2)), workload);
}

#[test]
fn its_volumes_cannot_be_deleted_as_orphans() {
    let (mut world, ..) = removed(CLUSTER_VERSION, with_volume(spec("a", 2), 8));
    let (volume, owned) = (VolumeId(1), false);
    let refusal = world.refused(Command::DeleteVolume(DeleteVolume { volume, owned }));
    assert_eq!(refusal.code, Code::VolumeOwned);
}

#[test]
fn another_source_does_not_bring_it_back() {
    let (mut world, workload, tasks) = removed(CLUSTER_VERSION, with_volume(spec("a", 2), 8));
    let theirs = desired(&service("db"), spec("b", 1));
    let accept = world.stage("other", vec![theirs], Vec::new());
    world.done(accept);
    assert_ne!(world.workload(&service("db")), workload);
    assert!(tasks.iter().all(|it| world.seen(*it).stop().is_some()));
    assert_eq!(orphans(&world), 2);
}

#[test]
fn its_tasks_are_stopped_when_its_scheduler_no_longer_orders_removals() {
    let (mut world, _, tasks) = removed(CLUSTER_VERSION, with_volume(spec("a", 2), 8));
    world.done(Command::InstallFramework(Box::new(install("3"))));
    assert_eq!(tasks.map(|task| runs(&world, task)), [false, false]);
    assert_eq!(orphans(&world), 2);
}

#[test]
fn a_task_that_blocks_the_removal_is_named() {
    let (mut world, _, tasks) = removed(CLUSTER_VERSION, spec("a", 2));
    world.kill(tasks[1], StopReason::Removed);
    let status = |world: &World| object_status(&world.state, &world.object(&service("db")));
    assert_eq!(status(&world).health, Health::Progressing);
    world.set_agent(world.seen(tasks[1]).agent(), AgentState::Unreachable);
    assert_eq!(status(&world).health, Health::Degraded);
    assert!(status(&world).message.is_some_and(|it| it.contains("db.1")));
}

#[test]
fn a_task_that_its_scheduler_has_skipped_blocks_nothing() {
    let (mut world, _, tasks) = removed(CLUSTER_VERSION, spec("a", 2));
    let (agent, db) = (world.agent(4, 1024), service("db"));
    world.serve(&db, spec("a", 3));
    let away = world.launch(&db, 2, agent);
    world.commit(Vec::new(), vec![db.clone()]);
    world.kill(away, StopReason::Removed);
    world.set_agent(agent, AgentState::Unreachable);
    world.kill(tasks[1], StopReason::Removed);
    let status = object_status(&world.state, &world.object(&db));
    assert_eq!(status.health, Health::Progressing);
}
