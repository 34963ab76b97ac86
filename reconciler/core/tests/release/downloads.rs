//! A change that waits for a registry or a download.

use kelson_model::image_pins::Delay;

use super::world::{NOTHING, World, on};

fn delay(world: &mut World, name: &str) {
    let key = world
        .loaded
        .wanted()
        .into_iter()
        .find(|it| it.name == name)
        .unwrap()
        .clone();
    world
        .loaded
        .delayed
        .insert(key, Delay::transient("pulling"));
}

#[test]
fn it_blocks_only_itself_and_its_dependents() {
    let mut world = World::of(&[
        ("db", "", 1),
        ("web", &on("db"), 1),
        ("other", "", 1),
        ("old", "", 1),
    ]);
    world.commit(&[("db", "", 2), ("web", &on("db"), 2), ("other", "", 2)]);
    delay(&mut world, "db");
    assert_eq!(world.finish(), ["other -old"]);
    assert!(
        world
            .why("web")
            .ends_with("which waits for a download: pulling")
    );
    world.loaded.delayed.clear();
    assert_eq!(world.finish(), ["db", "web"]);
}

#[test]
fn an_atomic_source_waits_as_a_whole() {
    let mut world = World::of(&[("a", "", 1), ("b", "", 1), ("old", "", 1)]);
    world.terms.is_atomic = true;
    world.commit(&[("a", "", 2), ("b", "", 2)]);
    delay(&mut world, "b");
    assert_eq!(world.finish(), NOTHING);
    world.loaded.delayed.clear();
    assert_eq!(world.finish(), ["a b -old"]);
}

#[test]
fn a_rename_that_waits_keeps_the_old_object() {
    let mut world = World::of(&[("a", "", 1), ("other", "", 1)]);
    world.commit(&[("b", "movedFrom: {name: a}", 2), ("other", "", 1)]);
    delay(&mut world, "b");
    assert_eq!(world.finish(), NOTHING);
    assert_eq!(world.why("b"), "waits for a download: pulling");
}

#[test]
fn a_deletion_waits_for_a_new_object_that_may_replace_it() {
    let mut world = World::of(&[("a", "", 1), ("other", "", 1)]);
    world.commit(&[("b", "", 1), ("other", "", 1)]);
    delay(&mut world, "b");
    assert_eq!(world.finish(), NOTHING);
    world.loaded.delayed.clear();
    assert_eq!(world.finish(), ["b -a"]);
}
