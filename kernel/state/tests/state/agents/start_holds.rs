//! A restored cluster holds tasks that may already run elsewhere.

use kelson_model::id::{AgentId, TaskId};
use kelson_state::StartHold;
use kelson_state::command::{Command, RecordStrangers, RecordVolumes, SetClusterVersion};

use crate::support::world::{World, keeper, service, spec, template, with_volume};

/// Restores a Service whose tasks are all on the first of two agents.
fn restored(instances: u32) -> (World, [AgentId; 2], Vec<TaskId>) {
    let mut world = World::new();
    world.done(Command::SetClusterVersion(SetClusterVersion { version: 3 }));
    let agents = [(); 2].map(|()| world.agent(4, 1024));
    world.serve(&service("web"), spec("a", instances.into()));
    let tasks = (0..instances)
        .map(|slot| world.launch(&service("web"), slot, agents[0]))
        .collect();
    world.state = world.state.founded_anew("another", 1000, &[]);
    (world, agents, tasks)
}

fn report(world: &mut World, agent: AgentId, unmanaged: Option<&str>) {
    let tasks = unmanaged
        .iter()
        .map(|it| (TaskId(99), (*it).to_owned()))
        .collect();
    world.done(Command::RecordStrangers(RecordStrangers {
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

fn hold(world: &World, task: TaskId) -> Option<StartHold> {
    world.state.start_hold(world.seen(task))
}

#[test]
fn a_singleton_is_assigned_again_whatever_ends_its_hold() {
    let endings: [fn(&mut World, AgentId); 3] = [
        |world, agent| report(world, agent, Some("web.0 of Service other/web")),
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
    world.done(Command::SetClusterVersion(SetClusterVersion { version: 3 }));
    let agent = world.attach(keeper(4, 1024));
    world.serve(&service("db"), with_volume(template("a", 100, 16), 1));
    let primary = world.launch(&service("db"), 0, agent);
    world.state = world.state.founded_anew("another", 1000, &[]);
    report(&mut world, agent, Some("db.1 of Service default/db"));
    assert_eq!(
        hold(&world, primary),
        Some(StartHold::Unmanaged(agent, TaskId(99)))
    );
    report(&mut world, agent, None);
    assert_eq!(hold(&world, primary), None);
}
