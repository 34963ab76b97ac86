//! Fixtures for declared sources.

use kelson_model::declared::SOURCE as KIND;
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::overrides::{Order, SetOverride};
use serde_json::Value;

use crate::support::world::{World, desired, ns, service_in, spec};

pub(crate) const SHOP: &str = "Source/shop";

pub(crate) fn declaring(kind: &str, name: &str, spec: Value) -> DesiredObject {
    desired(&ObjectKey::new(kind, ns("default"), name), spec)
}

/// A cluster in which `shop` is declared with this specification.
pub(crate) fn with_shop(spec: Value) -> World {
    shop_in(World::new(), spec)
}

pub(crate) fn shop_in(mut world: World, spec: Value) -> World {
    world.commit(vec![declaring(KIND, "shop", spec)], Vec::new());
    world
}

pub(crate) fn web(version: &str) -> DesiredObject {
    desired(&service_in("shop", "web"), spec(version, 1))
}

pub(crate) fn accept(world: &mut World, source: &str, objects: Vec<DesiredObject>) {
    let command = world.stage(source, objects, Vec::new());
    world.done(command);
}

pub(crate) fn order(source: &str, order: Order) -> SetOverride {
    SetOverride {
        source: source.to_owned(),
        order,
        lifts: false,
        reason: "it leaks".to_owned(),
        lasts: None,
        soak: None,
        by_team: false,
        seen: None,
        anyway: false,
        automatic: None,
    }
}
