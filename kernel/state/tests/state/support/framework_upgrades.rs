//! Fixtures for framework upgrades.

use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_scheduler_api::{Op, SeatId, StateWrite};
use kelson_state::Reply;
use kelson_state::command::{
    Command, CommitTurn, EndProbation, InstallFramework, RecordBlobs, UpgradeFramework,
};
use kelson_state::record::{DryRun, SeatPrediction};
use serde_json::json;

use crate::support::world::{World, alone, component, counted, desired, install, kind, ns, spec};

pub(crate) const PROBATION: u64 = 60_000;

pub(crate) fn birds() -> ObjectKey {
    ObjectKey::new("Framework", ns("shop"), "birds")
}

pub(crate) fn flock(name: &str) -> ObjectKey {
    ObjectKey::new("Flock", ns("shop"), name)
}

pub(crate) fn seat() -> SeatId {
    SeatId {
        framework: birds(),
        namespace: ns("shop"),
    }
}

/// Commits a version of the framework, and returns the command that activates it.
pub(crate) fn commit(world: &mut World, version: &str) -> InstallFramework {
    let blobs = vec![(component(version), 1)];
    world.done(Command::RecordBlobs(RecordBlobs { blobs }));
    let named = json!({"digest": component(version)});
    world.commit(vec![desired(&birds(), named)], Vec::new());
    let mut install = install(version);
    (install.key, install.is_built_in) = (birds(), false);
    install.description.kinds = vec![kind("Flock", &[""])];
    install.generation = Some(world.object(&birds()).generation);
    install
}

pub(crate) fn upgrade(world: &World, install: InstallFramework, ends: u32) -> Command {
    let foretold = SeatPrediction {
        namespace: ns("shop"),
        stops: ends,
        previous_fails: false,
    };
    Command::UpgradeFramework(Box::new(UpgradeFramework {
        install,
        replaces: world.state.frameworks[&birds()].component.clone().unwrap(),
        dry_run: DryRun {
            index: world.state.index,
            time: world.state.time,
            seats: vec![foretold],
        },
        probation: Millis(PROBATION),
    }))
}

pub(crate) fn turn(world: &mut World, ops: Vec<Op>, pairs: &[(&str, &str)]) -> Reply {
    let write = |(key, value): &(&str, &str)| StateWrite {
        group: 0,
        key: (*key).to_owned(),
        value: Some(value.as_bytes().to_vec()),
    };
    world.apply(Command::CommitTurn(CommitTurn {
        operations: ops.into_iter().map(alone).collect(),
        writes: pairs.iter().map(write).collect(),
        ..world.turn(&seat())
    }))
}

/// Has version 1 store a pair and start two tasks, and then upgrades to version 2, whose dry run
/// stopped this many.
pub(crate) fn begin_probation(world: &mut World, ends: u32) -> [TaskId; 2] {
    let agent = world.agent(4, 1024);
    let first = commit(world, "1");
    world.done(Command::InstallFramework(Box::new(first)));
    let workload = world.serve(&flock("tits"), spec("a", 2));
    let tasks = [0, 1].map(|slot| {
        let launch = crate::support::world::launch(workload, 1, slot, agent);
        assert_eq!(counted(turn(world, vec![launch], &[("seeds", "1")])), []);
        world.state.last_task
    });
    let second = commit(world, "2");
    world.done(upgrade(world, second, ends));
    tasks
}

pub(crate) fn on_probation(ends: u32) -> (World, [TaskId; 2]) {
    let mut world = World::new();
    let tasks = begin_probation(&mut world, ends);
    (world, tasks)
}

pub(crate) fn end(world: &World, failure: Option<&str>) -> Command {
    Command::EndProbation(EndProbation {
        key: birds(),
        since: world.state.probations[&birds()].since,
        failure: failure.map(str::to_owned),
    })
}
