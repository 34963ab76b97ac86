//! What a source records with an accepted revision.

use kelson_state::command::Command;
use kelson_state::version::CLUSTER_VERSION;
use serde_json::json;

use crate::support::sources::{SHOP, accept, declaring, shop_in, web};
use crate::support::world::{World, revision, through_snapshot};

#[test]
fn the_selection_is_recorded_with_each_new_revision() {
    let mut world = shop_in(World::at(3), json!({"overlay": "a"}));
    accept(&mut world, SHOP, vec![web("v1")]);
    assert_eq!(world.state.sources[SHOP].selection, None);
    world.raise(CLUSTER_VERSION);
    accept(&mut world, SHOP, vec![web("v2")]);
    for (spec, differs) in [
        (json!({"overlay": "a", "apply": "atomic"}), false),
        (json!({"overlay": "b"}), true),
        (json!({"overlay": "b", "git": {"path": "deploy"}}), true),
    ] {
        let before = world.state.sources[SHOP].selection.clone();
        world.commit(vec![declaring("Source", "shop", spec)], Vec::new());
        assert_eq!(world.state.sources[SHOP].selection, before);
        accept(&mut world, SHOP, vec![web("v2")]);
        assert_eq!(world.state.sources[SHOP].selection != before, differs);
    }
}

#[test]
fn the_unfinished_revisions_change_only_when_a_switch_names_them() {
    let mut world = shop_in(World::new(), json!({}));
    for (version, named, expected) in [
        ("v1", Some(vec![revision(1)]), vec![revision(1)]),
        ("v2", None, vec![revision(1)]),
        ("v3", Some(Vec::new()), Vec::new()),
    ] {
        let mut command = world.stage(SHOP, vec![web(version)], Vec::new());
        if let Command::Accept(accept) = &mut command {
            accept.unfinished = named;
        }
        world.done(command);
        let stored = through_snapshot(&world.state);
        assert_eq!(stored.sources[SHOP].unfinished, Some(expected));
    }
}
