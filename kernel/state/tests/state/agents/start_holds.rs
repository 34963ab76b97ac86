//! A restored cluster holds tasks that may already run elsewhere.

use std::collections::BTreeMap;

use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::request::{DeclareGone, FinishRestore};
use kelson_model::task::TaskState;
use kelson_state::command::{Command, RecordUnknownTasks, RecordVolumes};
use kelson_state::report::object_status;
use kelson_state::{Records, StartHold};

use crate::support::world::{
    World, service, spec, template, through_snapshot, volume_agent, with_volume,
};

/// A world with rows in the tables of an unfinished restore, for the codec's samples.
pub(crate) fn world_with_rows() -> World {
    let mut world = World::at(0);
    let mut records = Records::clone(&world.state);
    let rows = BTreeMap::from([(WorkloadId(99), BTreeMap::from([(TaskId(98), 1_u32)]))]);
    // Only its owner can insert into this table, so it is decoded.
    records.unaccounted = rmp_serde::from_slice(&rmp_serde::to_vec(&rows).unwrap()).unwrap();
    records.unfinished_restore = Some(Index(97));
    world.state = records.into();
    world
}

/// Restores a Service whose tasks are all on the first of two agents.
fn restored(instances: u32) -> (World, [AgentId; 2], Vec<TaskId>) {
    let mut world = World::new();
    let agents = [(); 2].map(|()| world.agent(4, 1024));
    world.serve(&service("web"), spec("a", instances.into()));
    let tasks = (0..instances)
        .map(|slot| world.launch(&service("web"), slot, agents[0]))
        .collect();
    world.state = world.state.restored_as("another", 1000, &[]);
    (world, agents, tasks)
}

fn report(world: &mut World, agent: AgentId, unmanaged: Option<&str>) {
    let tasks = unmanaged
        .iter()
        .map(|it| (TaskId(99), (*it).to_owned()))
        .collect();
    world.done(Command::RecordUnknownTasks(RecordUnknownTasks {
        addresses: Vec::new(),
        agent,
        incarnation: 1,
        tasks,
    }));
    world.done(Command::RecordVolumes(RecordVolumes {
        agent,
        incarnation: 1,
        found: Vec::new(),
        missing: Vec::new(),
    }));
}

fn finish(world: &mut World) {
    world.done(Command::FinishRestore(FinishRestore { object: None }));
}

fn hold(world: &World, task: TaskId) -> Option<StartHold> {
    world.state.start_hold(world.seen(task))
}

#[test]
fn a_singleton_is_assigned_again_whatever_ends_its_hold() {
    let endings: [fn(&mut World, AgentId); 3] = [
        |world, agent| {
            report(world, agent, Some("web.0 of Service other/web"));
            assert_eq!(hold(world, TaskId(1)), Some(StartHold::Unaccounted));
            finish(world);
        },
        |world, agent| {
            report(world, agent, Some("web.1 of Service default/web"));
            assert_eq!(
                hold(world, TaskId(1)),
                Some(StartHold::Unmanaged(agent, TaskId(99)))
            );
            report(world, agent, None);
        },
        |world, _| {
            world.serve(&service("web"), spec("a", 2));
        },
    ];
    for end in endings {
        let (mut world, [own, other], tasks) = restored(1);
        let before = world.task(tasks[0]).assignment;
        report(&mut world, own, None);
        assert_eq!(hold(&world, tasks[0]), Some(StartHold::Awaited(other)));
        end(&mut world, other);
        assert_eq!(hold(&world, tasks[0]), None);
        assert_eq!(world.task(tasks[0]).assignment, before + 1);
    }
}

#[test]
fn a_replicated_workload_waits_only_in_an_occupied_slot() {
    let (mut world, [_, other], tasks) = restored(2);
    report(&mut world, other, Some("web.1 of Service default/web"));
    assert_eq!(hold(&world, tasks[0]), None);
    assert_eq!(
        hold(&world, tasks[1]),
        Some(StartHold::Unmanaged(other, TaskId(99)))
    );
}

#[test]
fn no_member_with_a_volume_starts_beside_an_unmanaged_one() {
    let mut world = World::new();
    let agent = world.attach(volume_agent(4, 1024));
    world.serve(&service("db"), with_volume(template("a", 100, 16), 1));
    let primary = world.launch(&service("db"), 0, agent);
    world.state = world.state.restored_as("another", 1000, &[]);
    report(&mut world, agent, Some("db.1 of Service default/db"));
    assert_eq!(
        hold(&world, primary),
        Some(StartHold::Unmanaged(agent, TaskId(99)))
    );
    report(&mut world, agent, None);
    finish(&mut world);
    assert_eq!(hold(&world, primary), None);
}

#[test]
fn a_missing_singleton_waits_for_a_late_report() {
    // Either an agent that the snapshot lacks, or a released one, which reports its volumes first.
    for is_known in [false, true] {
        let (mut world, [own, other], tasks) = restored(1);
        report(&mut world, own, None);
        report(&mut world, other, None);
        world.report_state(tasks[0], TaskState::Lost);
        let fresh = world.agent(4, 1024);
        let next = world.launch(&service("web"), 0, fresh);
        world.state = through_snapshot(&world.state);
        assert_eq!(hold(&world, next), Some(StartHold::Unaccounted));
        let status = object_status(&world.state, &world.object(&service("web")));
        assert!(status.message.unwrap().contains("kelson snapshot finish"));
        let late = if is_known {
            other
        } else {
            world.agent(4, 1024)
        };
        report(&mut world, late, Some("web.0 of Service default/web"));
        assert_eq!(
            hold(&world, next),
            Some(StartHold::Unmanaged(late, TaskId(99)))
        );
        report(&mut world, late, None);
        assert_eq!(hold(&world, next), None);
    }
}

#[test]
fn a_singleton_that_is_found_or_declared_gone_needs_no_release() {
    for state in [Some(TaskState::Running), Some(TaskState::Failed), None] {
        let (mut world, [agent, _], tasks) = restored(1);
        assert_eq!(world.state.unaccounted.len(), 1);
        match state {
            Some(state) => world.report_state(tasks[0], state),
            None => world.done(Command::DeclareGone(DeclareGone { agent })),
        }
        assert!(world.state.unaccounted.is_empty());
    }
}

#[test]
fn a_singleton_from_git_is_held_only_if_it_precedes_the_last_known_agent() {
    let (mut world, [own, other], _) = restored(2);
    let early = world.serve(&service("early"), spec("a", 1));
    report(&mut world, own, None);
    report(&mut world, other, None);
    world.serve(&service("late"), spec("a", 1));
    assert!(world.state.unaccounted.keys().eq([&early]));
    world.commit(Vec::new(), vec![service("early")]);
    assert!(world.state.unaccounted.is_empty());
}

#[test]
fn a_singleton_from_git_is_held_until_a_strict_restore_is_finished() {
    let (mut world, [own, other], _) = restored(2);
    world.state.hold_until_finished();
    let early = world.serve(&service("early"), spec("a", 1));
    report(&mut world, own, None);
    report(&mut world, other, None);
    world.state = through_snapshot(&world.state);
    let late = world.serve(&service("late"), spec("a", 1));
    assert!(world.state.unaccounted.keys().eq([&early, &late]));
    world.commit(Vec::new(), vec![service("early"), service("late")]);
    assert!(world.state.unaccounted.is_empty());
    world.serve(&service("later"), spec("a", 1));
    let fresh = world.agent(4, 1024);
    let task = world.launch(&service("later"), 0, fresh);
    assert_eq!(hold(&world, task), Some(StartHold::Unaccounted));
    finish(&mut world);
    world.serve(&service("last"), spec("a", 1));
    assert!(world.state.unaccounted.is_empty());
}

#[test]
fn a_run_waits_for_the_finish_and_for_unmanaged_tasks_in_any_slot() {
    let mut world = World::new();
    let (agent, job) = (world.agent(4, 1024), service("job"));
    world.serve(&job, template("a", 100, 16));
    let first = world.launch(&job, 0, agent);
    world.state = world.state.restored_as("another", 1000, &[]);
    world.state.hold_until_finished();
    report(&mut world, agent, None);
    // The old cluster may have started other indexes while this one ran.
    world.report_state(first, TaskState::Running);
    let fresh = world.agent(4, 1024);
    let next = world.launch(&job, 1, fresh);
    assert_eq!(hold(&world, next), Some(StartHold::Unaccounted));
    let late = world.agent(4, 1024);
    report(&mut world, late, Some("job.2 of Service default/job"));
    finish(&mut world);
    assert_eq!(
        hold(&world, next),
        Some(StartHold::Unmanaged(late, TaskId(99)))
    );
    report(&mut world, late, None);
    assert_eq!(hold(&world, next), None);
}

#[test]
fn a_snapshot_of_an_older_version_is_held_once_the_version_rises() {
    let mut world = World::at(2);
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 1));
    let task = world.launch(&service("web"), 0, agent);
    world.state = through_snapshot(&world.state.restored_as("another", 1000, &[]));
    world.raise(3);
    report(&mut world, agent, None);
    assert_eq!(hold(&world, task), Some(StartHold::Unaccounted));
}
