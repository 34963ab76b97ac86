//! A restored workload adopts its volumes and their notes.

use kelson_model::id::VolumeId;
use kelson_model::request::DeleteVolume;
use kelson_model::task::TaskState;
use kelson_scheduler_api::StateWrite;
use kelson_state::command::{Command, CommitTurn};
use kelson_state::version::CLUSTER_VERSION;
use serde_json::{Value, json};

use crate::support::world::{World, counted, seat, service, spec, through_snapshot};

const BOTH: &[&str] = &["data", "wal"];

fn with_volumes(names: &[&str]) -> Value {
    let mut spec = spec("a", 1);
    spec["volumes"] = names
        .iter()
        .map(|it| json!({"name": it, "size": "1Mi", "path": it}))
        .collect();
    spec
}

fn delete(world: &mut World) {
    world.commit(Vec::new(), vec![service("db")]);
}

/// A cluster in which `db` had two volumes and a note, and was deleted.
fn deleted(version: u32) -> World {
    let mut world = World::at(version);
    let agent = world.agent(4, 1024);
    let workload = world.serve(&service("db"), with_volumes(BOTH));
    let task = world.launch(&service("db"), 0, agent);
    world.report_state(task, TaskState::Running);
    let write = StateWrite {
        group: 0,
        key: format!("of/{}/kelson.volume-note/0", workload.0),
        value: Some(b"primary".to_vec()),
    };
    let turn = CommitTurn {
        writes: vec![write],
        ..world.turn(&seat("default"))
    };
    assert!(counted(world.apply(Command::CommitTurn(turn))).is_empty());
    delete(&mut world);
    world.report_state(task, TaskState::Killed);
    world.state = through_snapshot(&world.state);
    world
}

/// Creates `db` again. Returns the number of orphans, and whether it has the note.
fn restore(world: &mut World, names: &[&str]) -> (usize, bool) {
    let db = service("db");
    let key = format!(
        "of/{}/kelson.volume-note/0",
        world.serve(&db, with_volumes(names)).0
    );
    let note = world.state.seats[&seat("default")].pairs.get(&key);
    let orphans = world
        .state
        .volumes_of(&db)
        .filter(|it| it.orphaned.is_some());
    (orphans.count(), note.is_some_and(|it| **it == *b"primary"))
}

#[test]
fn from_version_3_volumes_and_notes_return_before_any_task_runs() {
    assert_eq!(restore(&mut deleted(2), BOTH), (2, false));
    let mut world = deleted(CLUSTER_VERSION);
    for _ in 0..2 {
        assert!(world.state.seats[&seat("default")].pairs.is_empty());
        assert_eq!(restore(&mut world, BOTH), (0, true));
        delete(&mut world);
    }
}

#[test]
fn a_note_that_may_be_stale_is_dropped() {
    let mut partial = deleted(CLUSTER_VERSION);
    partial.done(Command::DeleteVolume(DeleteVolume {
        volume: VolumeId(2),
        owned: false,
    }));
    let mut restored = deleted(CLUSTER_VERSION);
    restored.state = restored.state.restored_as("another", 1000, &[]);
    let mut reused = deleted(CLUSTER_VERSION);
    assert_eq!(restore(&mut reused, &["other"]), (2, false));
    delete(&mut reused);
    for mut world in [partial, restored, reused] {
        assert_eq!(restore(&mut world, BOTH), (0, false));
    }
}
