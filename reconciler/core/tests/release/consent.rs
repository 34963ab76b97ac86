//! Consent: all or nothing, approval, and a window that is closed.

use std::sync::LazyLock;

use kelson_model::id::Digest;
use kelson_model::object::Health;
use kelson_model::reason::HoldReason;
use kelson_reconciler_core::manifest::LoadedCommit;

use super::world::*;
use crate::support::plans::release;

fn held(world: &World) -> Option<HoldReason> {
    world.plan().held.map(|it| it.reason)
}

fn approve(world: &mut World) {
    assert_eq!(held(world), Some(HoldReason::Approval));
    assert_eq!(world.finish(), NOTHING);
    let word = release(&world.plan().held.unwrap());
    world.released.push(word);
}

fn beside_a_typo(objects: &[Object<'_>]) -> LoadedCommit {
    let file = |object: &Object<'_>| (format!("{}.yaml", object.0), manifest(*object));
    let mut files: Vec<_> = objects.iter().map(file).collect();
    files.push(("typo.yaml".to_owned(), "kind: [".to_owned()));
    load_texts(&files)
}

#[test]
fn an_error_blocks_a_whole_revision_only_if_the_source_is_atomic() {
    let mut world = World::of(&[("web", "", 1)]);
    world.commit_loaded(beside_a_typo(&[("web", "", 2)]));
    world.terms.is_atomic = true;
    assert_eq!(held(&world), Some(HoldReason::Atomic));
    assert_eq!(world.finish(), NOTHING);
    world.terms.is_atomic = false;
    assert_eq!(world.finish(), ["web"]);
}

#[test]
fn a_hold_does_not_list_a_hook_for_failures_that_only_stands_by() {
    let shop = |version| [("page", "hook: onFailure", 1), ("web", "", version)];
    let mut world = World::of(&shop(1));
    world.commit_loaded(beside_a_typo(&shop(2)));
    world.terms.is_atomic = true;
    let objects = world.plan().held.unwrap().objects;
    let names: Vec<&str> = objects.iter().map(|key| key.name.as_str()).collect();
    assert_eq!(names, ["web"]);
}

#[test]
fn a_deletion_that_a_typo_put_off_needs_an_approval_of_its_own() {
    let mut world = World::of(&[("a", "", 1), ("b", "", 1), ("c", "", 1), ("db", "", 1)]);
    (world.terms.is_gated, world.terms.is_manual) = (true, true);
    let without_db = [("a", "", 2), ("b", "", 1), ("c", "", 1)];
    world.commit_loaded(beside_a_typo(&without_db));
    approve(&mut world);
    assert_eq!(world.finish(), ["a"]);
    world.commit(&without_db);
    approve(&mut world);
    assert_eq!(world.finish(), ["-db"]);
}

#[test]
fn one_approval_lasts_for_all_waves() {
    let mut world = World::of(&[("db", "", 1), ("web", "wave: 1", 1)]);
    (world.terms.is_gated, world.terms.is_manual) = (true, true);
    world.commit(&[("db", "", 2), ("web", "wave: 1", 2)]);
    approve(&mut world);
    assert_eq!(world.finish(), ["db", "web"]);
}

#[test]
fn an_approval_is_for_the_components_of_what_it_changes_until_its_release_has_begun() {
    static NEW: LazyLock<Digest> = LazyLock::new(|| Digest::of(b"new"));
    let upgraded = |kind: &'static str| &*vec![(kind, &*NEW)].leak();
    let mut world = World::of(&[("db", "", 1), ("web", "wave: 1", 1)]);
    (world.terms.is_gated, world.terms.is_manual) = (true, true);
    world.commit(&[("db", "", 2), ("web", "wave: 1", 2)]);
    approve(&mut world);
    world.terms.components = upgraded("Service");
    assert_eq!(held(&world), Some(HoldReason::Approval));
    world.terms.components = upgraded("Job");
    assert_eq!(world.pass(), ["db"]);
    world.terms.components = upgraded("Service");
    assert_eq!(world.finish(), ["web"]);
}

#[test]
fn a_hook_that_is_all_that_changes_waits_for_its_window_and_for_approval() {
    let mut world = World::of(&[("migrate", "hook: before", 1), ("web", "", 1)]);
    (world.terms.is_gated, world.terms.closed) = (true, Some("it is Friday"));
    world.commit(&[("migrate", "hook: before", 2), ("web", "", 1)]);
    assert_eq!(held(&world), Some(HoldReason::Window));
    assert_eq!(world.finish(), NOTHING);
    (world.terms.is_manual, world.terms.closed) = (true, None);
    approve(&mut world);
    assert_eq!(world.finish(), ["migrate"]);
}

#[test]
fn a_hook_that_is_due_where_no_manifest_differs_waits_for_its_window() {
    let shop = |version| [("migrate", "hook: before", 1), ("web", "", version)];
    let mut world = World::of(&shop(1));
    world.commit(&shop(2));
    assert_eq!(world.pass(), ["migrate"]);
    (world.terms.is_gated, world.terms.closed) = (true, Some("it is Friday"));
    world.commit(&shop(1));
    assert_eq!(world.finish(), NOTHING);
    world.terms.closed = None;
    assert_eq!(world.finish(), ["migrate"]);
}

#[test]
fn an_approval_lapses_after_git_adopts_a_manual_change() {
    let mut world = World::of(&[("web", "", 1)]);
    (world.terms.is_gated, world.terms.is_manual) = (true, true);
    world.commit(&[("web", "", 2)]);
    approve(&mut world);
    assert_eq!(world.finish(), ["web"]);
    world.commit(&[("web", "", 3)]);
    let manual = world.loaded.objects.iter().next().unwrap();
    let manual = manual.desired.spec.clone();
    world.live("web").spec = manual;
    assert_eq!(world.pass(), NOTHING);
    world.commit(&[("web", "", 2)]);
    assert_eq!(held(&world), Some(HoldReason::Approval));
}

#[test]
fn a_window_that_comes_later_leaves_the_hook_for_failures_in_force_and_holds_a_new_one() {
    let shop = |version| [("page", "hook: onFailure", version), ("web", "", 1)];
    let mut world = World::of(&[("web", "", 1)]);
    world.commit(&shop(1));
    world.pass();
    (world.terms.is_gated, world.terms.closed) = (true, Some("it is Friday"));
    assert!(held(&world).is_none() && world.plan().stands_by);
    world.terms.is_manual = true;
    assert_eq!(held(&world), Some(HoldReason::Approval));
    world.terms.is_manual = false;
    world.live("web").health = Health::Degraded;
    assert_eq!(world.pass(), ["page"]);
    world.commit(&shop(2));
    assert_eq!(held(&world), Some(HoldReason::Window));
}

#[test]
fn an_approval_is_not_for_a_new_object_that_has_no_step_for_now() {
    let mut world = World::of(&[("web", "", 1), ("old", "", 1)]);
    (world.terms.is_gated, world.terms.is_manual) = (true, true);
    let shown = [("web", "", 2), ("bad", "wave: x", 1)];
    world.commit(&shown);
    let approved = world.plan().held.unwrap().digest;
    world.commit(&[&shown[..], &[("evil", "movedFrom: {name: nope}", 1)]].concat());
    assert_ne!(world.plan().held.unwrap().digest, approved);
}

#[test]
fn no_further_wave_begins_while_the_windows_are_closed_and_the_hook_for_failures_runs() {
    let shop = |version| {
        [
            ("page", "hook: onFailure", 1),
            ("db", "", version),
            ("web", "wave: 1", version),
        ]
    };
    for had_windows in [true, false] {
        let mut world = World::of(&shop(1));
        world.terms.is_gated = had_windows;
        world.commit(&shop(2));
        assert_eq!(world.pass(), ["db"]);
        (world.terms.is_gated, world.terms.closed) = (true, Some("it is Friday"));
        assert_eq!(world.finish(), NOTHING);
        assert_eq!(held(&world), Some(HoldReason::Window));
        assert!(world.why("web").contains("window"));
        world.live("db").health = Health::Degraded;
        assert_eq!(world.pass(), ["page"]);
        world.live("db").health = Health::Healthy;
        assert_eq!(world.finish(), NOTHING);
        world.terms.closed = None;
        assert_eq!(world.finish(), ["web"]);
    }
}

#[test]
fn the_hold_of_a_frozen_release_is_the_same_however_its_earlier_waves_do() {
    let shop = |version| {
        [
            ("page", "hook: onFailure", 1),
            ("db", "", version),
            ("api", "wave: 1", version),
            ("web", "wave: 2", version),
        ]
    };
    let mut world = World::of(&shop(1));
    world.commit(&shop(2));
    assert_eq!(world.pass(), ["db"]);
    (world.terms.is_gated, world.terms.closed) = (true, Some("it is Friday"));
    assert_eq!(held(&world), Some(HoldReason::Window));
    let holds = world.plan().holds;
    for health in [Health::Healthy, Health::Degraded, Health::Progressing] {
        world.live("db").health = health;
        assert_eq!(world.plan().holds, holds, "{health}");
    }
}

#[test]
fn the_rest_of_a_removal_waits_for_a_window_and_needs_no_second_approval() {
    let mut world = World::of(&[("web", "", 1), ("db", "", 1), ("api", "wave: 1", 1)]);
    (world.terms.is_gated, world.terms.is_manual) = (true, true);
    world.commit(&[("web", "", 1)]);
    approve(&mut world);
    assert_eq!(world.pass(), ["-api"]);
    world.terms.closed = Some("it is Friday");
    assert_eq!(world.finish(), NOTHING);
    assert_eq!(held(&world), Some(HoldReason::Window));
    world.terms.closed = None;
    assert_eq!(world.finish(), ["-db"]);
}
