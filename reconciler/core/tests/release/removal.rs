//! Removal, in reverse.

use kelson_model::object::Health;

use super::world::*;
use crate::support::plans::release;

#[test]
fn objects_go_in_reverse_each_once_the_former_has_really_gone() {
    let needs = on("db");
    let stay = [("a", "", 1), ("b", "", 1), ("c", "", 1)];
    let go = [("db", "", 1), ("api", &needs, 1), ("web", "wave: 1", 1)];
    let mut world = World::of(&[stay, go].concat());
    world.commit(&stay);
    assert_eq!(world.pass(), ["-web"]);
    assert_eq!(world.pass(), NOTHING);
    assert_eq!(
        world.why("db"),
        "is pending deletion, and waits for Service default/api (depends on it), which is pending deletion, and waits \
         for Service default/web (wave 1), which is removed, and has tasks that are still stopping"
    );
    assert_eq!(world.finish(), ["-api", "-db"]);
}

#[test]
fn a_replaced_object_is_deleted_once_the_later_waves_are_healthy_without_it() {
    let mut world = World::of(&[("old", "", 1), ("web", "wave: 1", 1)]);
    world.commit(&[("new", "", 1), ("web", "wave: 1", 2)]);
    assert_eq!(world.finish(), ["new", "web", "-old"]);
}

#[test]
fn an_object_stays_while_a_manifest_of_its_source_depends_on_it() {
    let needs = on("db");
    let mut world = World::of(&[("db", "", 1), ("web", &needs, 1)]);
    world.commit(&[("web", &needs, 2)]);
    assert_eq!(world.finish(), ["web"]);
    let why = "is pending deletion, and is kept while Service default/web depends on it";
    assert_eq!(world.why("db"), why);
    world.commit(&[("web", "", 3)]);
    assert_eq!(world.finish(), ["web", "-db"]);
}

#[test]
fn another_source_cannot_keep_an_object_from_going() {
    let mut world = World::of(&[("db", "wave: -1", 1), ("web", &on("db"), 1), ("a", "", 1)]);
    world.live("web").source = Some("Source/other".to_owned());
    world.live("web").health = Health::Degraded;
    world.commit(&[("a", "", 1)]);
    assert_eq!(world.finish(), ["-db"]);
}

#[test]
fn objects_that_were_accepted_in_a_circle_still_go() {
    let mut world = World::of(&[("a", "", 1), ("b", &on("a"), 1), ("c", "", 1)]);
    let mut circle = world.live("b").lifecycle.clone();
    circle.depends_on[0].name = "b".to_owned();
    world.live("a").lifecycle = circle;
    world.commit(&[("c", "", 1)]);
    assert_eq!(world.finish(), ["-a -b"]);
}

#[test]
fn one_confirmation_counts_for_all_waves_of_a_removal_and_is_used_up_by_the_last() {
    for prune in ["auto", "confirm"] {
        let [a, b, c] = [0, 1, 2].map(|wave| format!("prune: {prune}, wave: {wave}"));
        let mut world = World::of(&[("a", &a, 1), ("b", &b, 1), ("c", &c, 1)]);
        world.commit(&[]);
        assert_eq!(world.pass(), NOTHING);
        world.released = world.plan().holds.iter().map(release).collect();
        assert_eq!(world.finish(), ["-c", "-b", "-a"], "{prune}");
        assert_eq!(world.released, []);
    }
}

#[test]
fn a_confirmation_of_other_objects_begins_no_removal() {
    let mut world = World::of(&[("a", "", 1), ("b", "wave: 1", 1), ("c", "wave: 2", 1)]);
    world.commit(&[]);
    world.released = world.plan().holds.iter().map(release).collect();
    world.observed = world.observed.without_min().1;
    assert!(world.plan().is_blocked);
}

#[test]
fn a_held_deletion_outlasts_the_window_and_later_commits() {
    let all = ["a", "b", "c", "d", "e", "f", "g", "h"].map(|name| (name, "", 1));
    let mut world = World::of(&all);
    world.commit(&all[3..]);
    world.finish();
    world.commit(&all[6..]);
    world.prune_hold = world.plan().held;
    world.pruned = 0;
    assert!(world.plan().is_blocked);
    world.prune_hold = world.plan().held;
    world.commit(&all[4..]);
    assert!(world.plan().is_blocked, "d is still deleted");
    world.commit(&all[3..7]);
    assert_eq!(world.finish(), ["-h"]);
}

#[test]
fn one_confirmation_counts_for_an_effect_in_a_later_wave() {
    let mut world = World::of(&[("a", "", 1), ("b", "wave: 1", 1)]);
    let mut spec = world.live("b").spec.value();
    spec["volumes"] = serde_json::json!([{"name": "data"}]);
    world.live("b").spec = spec.into();
    world.commit(&[("a", "", 2), ("b", "wave: 1", 1)]);
    assert_eq!(world.pass(), NOTHING);
    world.released = world.plan().holds.iter().map(release).collect();
    assert_eq!(world.finish(), ["a", "b"]);
    assert_eq!(world.released, []);
}

#[test]
fn another_overlay_changes_a_promoted_revision_only_after_a_confirmation() {
    let mut world = World::of(&[("a", "", 1)]);
    world.terms.is_reselected = true;
    assert_eq!(world.plan().holds, []);
    world.commit(&[("a", "", 2), ("b", "", 1)]);
    assert_eq!(world.pass(), NOTHING);
    world.released = world.plan().holds.iter().map(release).collect();
    assert_eq!(world.finish(), ["b a"]);
}
