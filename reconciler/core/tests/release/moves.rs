//! `movedFrom`.

use kelson_model::object::Health;
use kelson_reconciler_core::render::FileContents;

use super::world::*;
use crate::support::plans::{release, rendered_lines};

#[test]
fn a_rename_is_a_change_and_nothing_goes_whatever_guards_it() {
    let mut world = World::of(&[("web", "prune: never", 1)]);
    world.commit(&[("www", "prune: never, movedFrom: {name: web}", 1)]);
    let plan = world.plan();
    assert_eq!(
        (plan.steps.len(), plan.holds.len(), plan.report.len()),
        (1, 0, 0)
    );
    let line = "~ Service default/www  metadata.name web → www  (www.yaml:4)";
    assert_eq!(rendered_lines(&plan, &FileContents::new())[0], line);

    world.commit(&[("web", "", 1), ("www", "movedFrom: {name: web}", 1)]);
    assert!(
        world.loaded.faults[0]
            .message
            .ends_with("which is still declared")
    );
}

#[test]
fn what_moves_to_another_namespace_goes_once_it_is_healthy_there_and_needs_no_confirmation() {
    let names = ["a", "b", "c", "d", "e", "f"];
    let mut world = World::of(&names.map(|name| (name, "", 1)));
    let moved = names.map(|name| {
        let text = manifest((name, "movedFrom: {namespace: default}", 1));
        (
            format!("{name}.yaml"),
            text.replace("metadata:\n", "metadata:\n  namespace: shop\n"),
        )
    });
    world.commit_loaded(load_texts(&moved));
    assert_eq!(world.pass(), names);
    assert!(world.pass().is_empty());
    assert!(world.why("a").ends_with("once Service shop/a is healthy"));
    world.settle();
    let new = world
        .loaded
        .objects
        .iter()
        .next()
        .unwrap()
        .desired
        .key
        .clone();
    world.observed.get_mut(&new).unwrap().health = Health::Degraded;
    assert_eq!(world.pass(), ["-b", "-c", "-d", "-e", "-f"]);
}

#[test]
fn a_rename_that_is_taken_back_gives_the_old_name_back() {
    let mut world = World::of(&[("www", "movedFrom: {name: web}", 1)]);
    world.commit(&[("web", "", 1)]);
    let plan = world.plan();
    let staged: Vec<_> = plan.to_stage(&world.loaded).collect();
    let formers = staged.iter().map(|it| it.lifecycle.previous_key(&it.key));
    assert!(formers.eq([Some(world.observed.keys().next().unwrap().clone())]));
    assert_eq!(plan.all_steps().count(), 1);
}

#[test]
fn nothing_is_renamed_where_it_is_not_clear_who_is_to_have_the_tasks() {
    let mut world = World::of(&[("web", "", 1)]);
    let was_web = "movedFrom: {name: web}";
    world.commit(&[("a", was_web, 1), ("b", was_web, 1)]);
    let plan = world.plan();
    assert_eq!(plan.all_steps().count(), 0);
    assert!(plan.report[0].message.contains("both have `movedFrom`"));

    world.commit(&[("web", "{", 1), ("www", was_web, 1)]);
    let plan = world.plan();
    assert_eq!(plan.all_steps().count(), 0);
    assert!(plan.report[0].message.contains("web.yaml has an error"));
}

#[test]
fn an_object_that_was_never_renamed_is_not_renamed_back_onto_leftover_volumes() {
    let mut world = World::of(&[
        ("api", "", 1),
        ("db", "", 1),
        ("www", "movedFrom: {name: web}", 1),
    ]);
    world.live("www").has_left_volumes = true;
    world.commit(&[("api", "", 1), ("db", "", 1), ("web", "", 1)]);
    assert_eq!(world.finish(), ["web -www"]);
}

#[test]
fn a_former_name_that_is_not_there_holds_a_revision_that_takes_away_one_of_that_kind() {
    let with = |last| [("api", "", 1), ("db", "", 1), last];
    let mut world = World::of(&with(("b", "", 1)));
    world.commit(&with(("d", "movedFrom: {name: c}", 1)));
    let held = world.plan().held.unwrap();
    assert!(
        held.message.contains("Service default/b would be deleted"),
        "{held:?}"
    );
    assert_eq!(world.finish(), NOTHING);
    world.released.push(release(&held));
    assert_eq!(world.finish(), ["d -b"]);
}

#[test]
fn an_error_elsewhere_does_not_let_a_doubtful_former_name_pass() {
    let with = |last| [("api", "", 1), ("db", "", 1), last];
    let mut world = World::of(&with(("b", "", 1)));
    let typo = with(("d", "movedFrom: {name: c}", 1));
    world.commit(&[&typo[..], &[("bad", "wave: x", 1)]].concat());
    assert_eq!(world.finish(), NOTHING);
    world.commit(&typo);
    assert!(world.plan().is_blocked);
}

#[test]
fn a_hook_keeps_its_runs_when_it_gets_its_old_name_back() {
    let mut world = World::of(&[("new", "hook: before, movedFrom: {name: old}", 1)]);
    let generation = world.live("new").generation;
    world.commit(&[("old", "hook: before", 1)]);
    let plan = world.plan();
    let staged = plan.to_stage(&world.loaded).next().unwrap();
    assert_eq!(
        staged.lifecycle.previous_key(&staged.key).unwrap().name,
        "new"
    );
    let number = staged.spec.pointer("/run/env/KELSON_RELEASE").unwrap();
    assert_eq!(number, (generation + 1).to_string());

    // As the kernel renames it. To take `movedFrom` out again is no reason for another run.
    world.pass();
    let new = world.live("new").key.clone();
    world.observed.remove(&new);
    assert_eq!(world.finish(), NOTHING);
    assert_eq!(world.live("old").lifecycle.moved_from, None);
}

#[test]
fn a_revision_before_two_renames_is_held_as_one_after_them_is() {
    let with = |last| [("api", "", 1), ("db", "", 1), last];
    let mut world = World::of(&with(("c", "movedFrom: {name: b}", 1)));
    world.commit(&with(("a", "", 1)));
    let held = world.plan().held.unwrap();
    assert!(
        held.message
            .contains("Service default/c (formerly Service default/b) would be deleted"),
        "{held:?}"
    );
    assert_eq!(world.finish(), NOTHING);
    world.commit(&[&with(("a", "", 1))[..], &[("c", "{", 1)]].concat());
    assert_eq!(world.finish(), ["a"], "a typo takes nothing away");
}
