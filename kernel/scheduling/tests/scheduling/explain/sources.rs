//! Explanations of declared sources.

use kelson_model::declared::SOURCE as KIND;
use kelson_model::overrides::Order;
use kelson_model::time::ClusterTime;
use kelson_scheduling::explain::{explain_object, explain_unhealthy};
use kelson_state::command::Command;
use kelson_state::report::object_status;
use serde_json::json;

use crate::support::sources::{SHOP, accept, declaring, order, web, with_shop};
use crate::support::world::{World, ns};

#[test]
fn a_source_is_explained_by_its_pin_and_by_the_objects_that_one_may_read() {
    let mut world = with_shop(json!({}));
    accept(&mut world, SHOP, vec![web("a")]);
    let key = declaring(KIND, "shop", json!({})).key;
    let reasons = |world: &World| -> Vec<String> {
        let lines = explain_object(&world.state, &Default::default(), &key, ClusterTime(0));
        lines.unwrap().into_iter().map(|it| it.reason).collect()
    };
    assert_eq!(reasons(&world), ["NotHealthy"]);
    let unwell = explain_unhealthy(&world.state, &key, None);
    let cause = "Service shop/web is Progressing: its scheduler has not processed";
    assert!(unwell[0].message.starts_with(cause), "{unwell:?}");
    assert!(explain_unhealthy(&world.state, &key, Some(&ns("default"))).is_empty());
    let pin = Order::Pin(world.applied(SHOP).unwrap());
    world.done(Command::SetOverride(order(SHOP, pin)));
    assert_eq!(reasons(&world), ["Overridden", "NotHealthy"]);
    let row = object_status(&world.state, &world.object(&key));
    assert!(row.message.unwrap().starts_with("pinned to"));
}
