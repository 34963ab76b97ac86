//! The manifest selection that a revision was applied with.

use kelson_state::version::CLUSTER_VERSION;
use serde_json::json;

use crate::support::sources::{SHOP, accept, declaring, shop_in, web};
use crate::support::world::World;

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
