//! What makes a release, and how rollbacks treat the changes that make none.

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::object::{DesiredObject, Health, ObjectKey};
use kelson_model::release::{CommitRef, ReleaseState};
use kelson_model::rollback::UndoRollout;
use kelson_scheduler_api::Op;
use kelson_state::Reply;
use kelson_state::command::Command;
use kelson_state::lifecycle::rollback::{UndoTarget, plan_undo};
use kelson_state::report::{object_status, with_blamed_release};
use serde_json::{Value, json};

use super::restart;
use crate::support::world::{World, desired, revision, service, spec, through_snapshot};

fn web() -> ObjectKey {
    service("web")
}

fn version(command: &str, count: u64, secret: &str) -> Value {
    let mut spec = spec(command, count);
    spec["run"]["env"] =
        json!({"DB": {"secretRef": "db", "digest": Digest::of(secret.as_bytes())}});
    spec
}

fn commit(world: &mut World, command: &str, count: u64, secret: &str) {
    world.upload(&Digest::of(secret.as_bytes()));
    world.serve(&web(), version(command, count, secret));
}

/// Has the scheduler declare the newest generation good, or quarantine it.
fn settle(world: &mut World, is_good: bool) {
    let (workload, generation) = (world.workload(&web()), world.object(&web()).generation);
    let reason = "CrashLoop".to_owned();
    let op = match is_good {
        true => Op::SetGoodGeneration {
            workload,
            generation,
        },
        false => Op::Quarantine {
            workload,
            generation,
            reason,
        },
    };
    assert_eq!(world.operate("default", vec![op]), []);
}

fn deploy(world: &mut World, command: &str, count: u64, secret: &str) {
    commit(world, command, count, secret);
    settle(world, true);
}

fn request(world: &World, to: UndoTarget) -> UndoRollout {
    let plan = plan_undo(&world.state, &world.object(&web()), to).unwrap();
    UndoRollout {
        object: web(),
        generation: plan.generation,
        release: plan.release,
        to: plan.target.generation,
        anyway: false,
        reason: String::new(),
    }
}

fn undo(world: &mut World, to: UndoTarget) {
    let reply = world.apply_as_user("alice", Command::UndoRollout(request(world, to)));
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
}

/// The specification that new tasks run.
fn running(world: &World) -> Value {
    let object = world.object(&web());
    object.target_generation().unwrap().spec.value()
}

fn states(world: &World) -> Vec<(u64, ReleaseState)> {
    let releases = through_snapshot(&world.state).objects[&web()].releases();
    releases.iter().map(|it| (it.number, it.state)).collect()
}

#[test]
fn an_undo_after_many_other_changes_restores_the_release_and_keeps_them() {
    let mut world = World::new();
    deploy(&mut world, "good", 2, "0");
    deploy(&mut world, "bad", 3, "1");
    for count in 4..30 {
        deploy(&mut world, "bad", count, &count.to_string());
    }
    world.done(restart("web"));
    assert_eq!(
        states(&world),
        [(2, ReleaseState::Current), (1, ReleaseState::Superseded)]
    );
    undo(&mut world, UndoTarget::Previous);
    assert_eq!(running(&world), version("good", 29, "29"));
    for count in 30..50 {
        deploy(&mut world, "bad", count, "new");
        assert_eq!(running(&world), version("good", count, "new"));
    }
    assert_eq!(
        states(&world),
        [(2, ReleaseState::RolledBack), (1, ReleaseState::Current)]
    );
    assert!(world.object(&web()).history.len() <= 13);
    commit(&mut world, "fixed", 5, "new");
    assert_eq!(running(&world), version("fixed", 5, "new"));
    assert_eq!(world.object(&web()).rollback, None);
}

#[test]
fn an_undo_keeps_a_manual_count_as_drift() {
    let mut world = World::new();
    deploy(&mut world, "good", 2, "a");
    deploy(&mut world, "bad", 2, "a");
    world.set_manually(&web(), "/spec/instances", json!(9));
    undo(&mut world, UndoTarget::Previous);
    assert_eq!(running(&world), version("good", 9, "a"));
    commit(&mut world, "bad", 2, "a");
    assert_eq!(running(&world), version("good", 2, "a"));
}

#[test]
fn an_automatic_rollback_takes_the_current_count_and_secrets() {
    // The count and the secret change with the failed release, or after it.
    for (count, secret) in [(2, "a"), (5, "a"), (2, "b")] {
        let mut world = World::new();
        deploy(&mut world, "good", 2, "a");
        commit(&mut world, "bad", count, secret);
        settle(&mut world, false);
        assert_eq!(running(&world), version("good", count, secret));
        commit(&mut world, "bad", 7, "c");
        assert_eq!(running(&world), version("good", 7, "c"));
        let status = object_status(&world.state, &world.object(&web()));
        assert_eq!(
            (status.health, status.reason.as_deref()),
            (Health::Degraded, Some("RolledBack"))
        );
        assert_eq!(status.release.unwrap().number, 1);
        commit(&mut world, "fixed", 7, "c");
        assert_eq!(running(&world), version("fixed", 7, "c"));
        assert_eq!(states(&world)[1], (2, ReleaseState::RolledBack));
    }
}

#[test]
fn a_manual_count_retries_no_failed_release() {
    let mut world = World::new();
    deploy(&mut world, "good", 2, "a");
    commit(&mut world, "bad", 2, "a");
    settle(&mut world, false);
    world.set_manually(&web(), "/spec/instances", json!(9));
    assert_eq!(world.object(&web()).release(), 1);
    commit(&mut world, "bad", 2, "a");
    assert_eq!(world.object(&web()).release(), 1);
    commit(&mut world, "bad", 9, "a");
    assert_eq!(running(&world), version("good", 9, "a"));
}

#[test]
fn a_failed_value_of_a_secret_is_retried_only_with_another() {
    let mut world = World::new();
    deploy(&mut world, "a", 2, "old");
    commit(&mut world, "a", 2, "wrong");
    settle(&mut world, false);
    commit(&mut world, "a", 3, "wrong");
    assert_eq!(running(&world), version("a", 2, "old"));
    commit(&mut world, "a", 3, "right");
    assert_eq!(running(&world), version("a", 3, "right"));
    assert_eq!(states(&world), [(1, ReleaseState::Current)]);
}

#[test]
fn an_undo_is_refused_once_another_release_runs_but_not_after_scaling() {
    let mut world = World::new();
    for command in ["one", "two", "three"] {
        deploy(&mut world, command, 1, "a");
    }
    let planned = request(&world, UndoTarget::Previous);
    commit(&mut world, "three", 2, "a");
    world.done(Command::UndoRollout(planned.clone()));
    let refusal = world.refused(Command::UndoRollout(planned));
    assert_eq!(refusal.code, Code::StalePlan);
    assert_eq!(running(&world), version("two", 2, "a"));
}

#[test]
fn a_release_that_was_rolled_back_returns_only_on_request() {
    for is_automatic in [false, true] {
        let mut world = World::new();
        deploy(&mut world, "good", 1, "a");
        commit(&mut world, "bad", 1, "a");
        match is_automatic {
            true => settle(&mut world, false),
            false => undo(&mut world, UndoTarget::Stable),
        }
        let mut redo = request(&world, UndoTarget::Generation(2));
        let refusal = world.refused(Command::UndoRollout(redo.clone()));
        assert!(refusal.hint.contains("--anyway"), "{refusal}");
        redo.anyway = true;
        world.done(Command::UndoRollout(redo));
        assert_eq!(running(&world), version("bad", 1, "a"));
        assert_eq!(world.object(&web()).rollback, None);
    }
}

#[test]
fn an_abort_ends_a_restart_but_no_scaling() {
    let mut world = World::new();
    deploy(&mut world, "a", 1, "a");
    commit(&mut world, "a", 2, "a");
    assert!(plan_undo(&world.state, &world.object(&web()), UndoTarget::Stable).is_err());
    world.done(restart("web"));
    undo(&mut world, UndoTarget::Stable);
    let object = world.object(&web());
    assert_eq!(
        object.history[3].template_ids,
        object.history[0].template_ids
    );
    assert_eq!(running(&world), version("a", 2, "a"));
}

#[test]
fn the_generations_of_cluster_version_4_become_releases() {
    let mut world = World::at(4);
    for (command, count) in [("one", 1), ("one", 2), ("two", 2), ("two", 4)] {
        deploy(&mut world, command, count, "a");
    }
    world.raise(5);
    assert_eq!(
        states(&world),
        [(3, ReleaseState::Current), (1, ReleaseState::Superseded)]
    );
    undo(&mut world, UndoTarget::Previous);
    assert_eq!(running(&world), version("one", 4, "a"));
}

#[test]
fn a_release_keeps_its_commits_through_scaling_and_an_undo() {
    let mut world = World::new();
    let commits = |number: u32, author: &str| {
        vec![CommitRef {
            revision: revision(number),
            author: author.to_owned(),
        }]
    };
    let mut applied = Vec::new();
    for (number, author, command, count) in [
        (101, "Ada", "good", 1),
        (102, "Bo", "bad", 1),
        (103, "Cy", "bad", 2),
    ] {
        let object = DesiredObject {
            commits: commits(number, author),
            ..desired(&web(), spec(command, count))
        };
        world.commit(vec![object], Vec::new());
        settle(&mut world, true);
        applied.push(world.object(&web()).revision.clone());
    }
    let change = &world.state.history.last().unwrap().changes[0];
    assert_eq!((change.release, change.generation), (2, 3));
    undo(&mut world, UndoTarget::Previous);
    let object = world.object(&web());
    let bad = &object.releases()[0];
    assert_eq!(bad.commits, commits(102, "Bo"));
    assert_eq!((&bad.previous, &bad.revision), (&applied[0], &applied[1]));
    assert_eq!(object.release_ref().unwrap().commit, Some(revision(101)));
    assert!(with_blamed_release(&object, "it fails").ends_with("by Bo)"));
}

#[test]
fn new_resources_apply_to_an_undone_release_and_retry_a_failed_one() {
    let with_cpus = |command, cpus: &str| {
        let mut spec = version(command, 1, "a");
        spec["resources"]["cpus"] = json!(cpus);
        spec
    };
    for (is_automatic, expected) in [(false, "good"), (true, "bad")] {
        let mut world = World::new();
        deploy(&mut world, "good", 1, "a");
        commit(&mut world, "bad", 1, "a");
        if is_automatic {
            settle(&mut world, false);
            assert!(plan_undo(&world.state, &world.object(&web()), UndoTarget::Previous).is_err());
        } else {
            undo(&mut world, UndoTarget::Stable);
        }
        world.serve(&web(), with_cpus("bad", "3"));
        assert_eq!(running(&world), with_cpus(expected, "3"));
        if !is_automatic {
            let mut redo = request(&world, UndoTarget::Generation(2));
            redo.anyway = true;
            world.done(Command::UndoRollout(redo));
            assert_eq!(running(&world), with_cpus("bad", "3"));
        }
        assert_eq!(world.object(&web()).rollback, None);
    }
    // If the resources were the undone release, new ones end the rollback.
    let mut world = World::new();
    deploy(&mut world, "a", 1, "a");
    world.serve(&web(), with_cpus("a", "2"));
    undo(&mut world, UndoTarget::Stable);
    world.serve(&web(), with_cpus("a", "3"));
    assert_eq!(running(&world), with_cpus("a", "3"));
    assert_eq!(world.object(&web()).rollback, None);
}
