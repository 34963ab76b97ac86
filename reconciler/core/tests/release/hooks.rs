//! Hooks.

use kelson_model::object::{Health, Sync};
use kelson_model::overrides::{Order, Override};
use kelson_model::principal::Principal;
use kelson_model::time::WallTime;
use kelson_reconciler_core::render::summary;
use serde_json::json;

use super::world::*;
use crate::support::plans::change_all;
use crate::support::set_manually;

const ALL: [&str; 3] = ["migrate", "web", "smoke"];

fn shop(version: u32) -> Vec<Object<'static>> {
    vec![
        ("migrate", "hook: before", 1),
        ("web", "", version),
        ("smoke", "hook: after", 1),
        ("alarm", "hook: onFailure", 1),
    ]
}

#[test]
fn hooks_run_once_around_each_change_and_know_the_revision() {
    let mut world = World::default();
    for version in [1, 2, 1] {
        world.commit(&shop(version));
        assert_eq!(world.finish(), ALL);
        let revision = json!(world.revision);
        let reported = world.live("smoke").spec.pointer("/run/env/KELSON_REVISION");
        assert_eq!(reported, Some(revision));
        assert_eq!(world.plan().sync(&world.loaded), Sync::Synced);
        assert_eq!(summary(&world.plan()), "4 unchanged");
    }
    world.commit(&shop(2));
    let reported = "1 to update, 2 to run, 2 of these deferred, 1 unchanged";
    assert_eq!(summary(&world.plan()), reported);
}

#[test]
fn a_commit_that_changes_nothing_runs_nothing_even_in_the_middle_of_a_release() {
    let mut world = World::of(&shop(1));
    world.commit(&shop(1));
    world.live("migrate").origin = None;
    assert_eq!(world.finish(), NOTHING);
    assert!(world.live("migrate").origin.is_some());
    world.commit(&shop(2));
    assert_eq!(world.pass(), ["migrate"]);
    world.commit(&shop(2));
    assert_eq!(world.finish(), ["web", "smoke"]);
}

#[test]
fn neither_a_typo_nor_its_repair_runs_a_hook() {
    let mut world = World::of(&shop(1));
    let mut bad = shop(1);
    bad[1].1 = "nonsense";
    for commit in [bad, shop(1)] {
        world.commit(&commit);
        assert_eq!(world.finish(), NOTHING);
    }
}

#[test]
fn a_failed_or_invalid_before_hook_blocks_changes_and_removals() {
    let mut world = World::of(&[shop(1), vec![("old", "", 1)]].concat());
    let mut commit = shop(2);
    commit[0].1 = "hook: before, nonsense";
    world.commit(&commit);
    assert_eq!(world.finish(), NOTHING);
    world.commit(&shop(2));
    assert_eq!(world.pass(), ["migrate"]);
    world.live("migrate").health = Health::Degraded;
    assert_eq!(world.finish(), ["alarm"]);
    assert_eq!(
        world.why("web"),
        "waits for Job default/migrate (hook before wave 0), which is Degraded; \
         retry it with `kelson jobs run migrate -n default`"
    );
    commit[0] = ("migrate", "hook: before", 2);
    world.commit(&commit);
    assert_eq!(world.finish(), ["migrate", "web -old", "smoke"]);
}

#[test]
fn a_rollback_of_a_release_that_failed_runs_all_hooks_and_so_does_the_same_failure_again() {
    let mut world = World::of(&shop(1));
    let good = world.revision.clone();
    for _ in 0..2 {
        world.commit(&shop(2));
        assert_eq!(world.pass(), ["migrate"]);
        world.settle();
        assert_eq!(world.pass(), ["web"]);
        world.live("web").health = Health::Degraded;
        assert_eq!(world.finish(), ["alarm"]);
        world.commit(&shop(1));
        world.revision = good.clone();
        assert_eq!(world.finish(), ALL);
    }
}

#[test]
fn a_run_in_progress_ends_before_that_of_a_newer_revision_begins() {
    let mut world = World::of(&shop(1));
    world.commit(&shop(2));
    assert_eq!(world.pass(), ["migrate"]);
    world.commit(&shop(3));
    assert_eq!(world.pass(), NOTHING);
    assert!(world.why("web").contains("`kelson jobs cancel migrate"));
    assert_eq!(world.finish(), ALL);
}

#[test]
fn a_hook_before_comes_after_lower_waves_and_runs_for_their_changes_too() {
    let all = |version| [shop(1), vec![("db", "wave: -1", version)]].concat();
    let mut world = World::of(&all(1));
    world.commit(&all(2));
    assert_eq!(world.finish(), ["db", "migrate", "smoke"]);
}

#[test]
fn a_change_of_a_hook_runs_that_one_unless_it_is_for_failures() {
    let mut world = World::of(&shop(1));
    let mut commit = shop(1);
    (commit[2].2, commit[3].2) = (2, 2);
    world.commit(&commit);
    assert_eq!(world.finish(), ["smoke"]);
    assert_eq!(world.plan().sync(&world.loaded), Sync::Synced);
}

#[test]
fn a_manual_change_is_reverted_and_runs_no_hook() {
    let mut world = World::of(&shop(1));
    set_manually(world.live("web"), "/instances", json!(7), "alice");
    assert_eq!(world.finish(), ["web"]);
}

#[test]
fn a_hook_that_a_person_has_suspended_does_not_run_and_the_rest_waits() {
    let mut world = World::of(&shop(1));
    let order = Order::Suspend(Some(world.live("migrate").key.clone()));
    world.overrides.push(Override {
        order,
        by: Principal::new("alice", "cli"),
        reason: "the backup runs".to_owned(),
        at: WallTime(1),
        lasts: None,
        by_team: false,
    });
    world.commit(&shop(2));
    assert_eq!(world.finish(), NOTHING);
    assert!(world.why("web").ends_with("the backup runs"));
    world.overrides.clear();
    assert_eq!(world.finish(), ALL);
}

#[test]
fn neither_its_adoption_nor_another_lifecycle_runs_a_hook() {
    let mut world = World::of(&shop(1));
    change_all(&mut world.observed, |live| {
        live.source = Some("Source/gone".to_owned());
    });
    assert_eq!(world.finish(), NOTHING);
    assert_eq!(world.live("smoke").source.as_deref(), Some("dev"));
    let mut commit = shop(1);
    commit[0].1 = "hook: before, wave: -1";
    world.commit(&commit);
    assert_eq!(world.finish(), NOTHING);
    assert_eq!(world.live("migrate").lifecycle.wave, -1);
}

#[test]
fn a_pinned_rollback_neither_runs_nor_waits_for_hooks() {
    let all = |v| {
        [
            ("migrate", "hook: before", v),
            ("web", "", v),
            ("ui", "wave: 1", v),
        ]
    };
    let mut world = World::of(&all(1));
    world.commit(&all(2));
    world.finish();
    world.live("migrate").health = Health::Degraded;
    world.commit(&all(1));
    world.terms.skips_hooks = true;
    assert_eq!(world.finish(), ["web", "ui"]);
    assert_eq!(world.plan().sync(&world.loaded), Sync::Synced);
    world.terms.skips_hooks = false;
    world.commit(&all(3));
    assert_eq!(world.finish(), ["migrate", "web", "ui"]);
}
