//! Fixtures for framework installation.

use kelson_model::object::ObjectKey;
use kelson_scheduler_api::SeatId;
use kelson_state::command::{Command, CommitTurn, InstallFramework};
use serde_json::json;

use crate::support::world::{World, alone, counted, desired, install, kind, launch, ns, spec};

/// A framework from git, in namespace `shop`, that defines one kind.
pub(crate) fn from_git(name: &str, brings: &str) -> InstallFramework {
    let mut install = install(name);
    install.key = ObjectKey::new("Framework", ns("shop"), name);
    install.is_built_in = false;
    install.description.kinds = vec![kind(brings, &[""])];
    install
}

pub(crate) fn flock() -> ObjectKey {
    ObjectKey::new("Flock", ns("shop/web"), "sparrows")
}

/// A world with the objects of these frameworks in it.
pub(crate) fn world_with(frameworks: &[&InstallFramework]) -> World {
    let mut world = World::new();
    let objects = frameworks.iter().map(|it| desired(&it.key, json!({})));
    world.commit(objects.collect(), Vec::new());
    world
}

pub(crate) fn activate_framework(world: &mut World, install: &InstallFramework) {
    world.upload(&install.component);
    world.done(Command::InstallFramework(Box::new(install.clone())));
}

pub(crate) fn launched(
    world: &mut World,
    seat: &SeatId,
    workload: kelson_model::id::WorkloadId,
    agent: kelson_model::id::AgentId,
) -> kelson_model::id::TaskId {
    let turn = CommitTurn {
        operations: vec![alone(launch(workload, 1, 0, agent))],
        ..world.turn(seat)
    };
    assert!(counted(world.apply(Command::CommitTurn(turn))).is_empty());
    world.state.last_task
}

/// A framework that was removed from git while a task of its kind is live, and that task.
pub(crate) fn leaving() -> (World, InstallFramework, kelson_model::id::TaskId) {
    let birds = from_git("birds", "Flock");
    let mut world = world_with(&[&birds]);
    activate_framework(&mut world, &birds);
    let agent = world.agent(8, 1024);
    world.serve(&flock(), spec("a", 1));
    let (workload, seat) = (world.workload(&flock()), world.state.seat_of(&flock()));
    let task = launched(&mut world, &seat.unwrap(), workload, agent);
    world.commit(Vec::new(), vec![birds.key.clone()]);
    (world, birds, task)
}
