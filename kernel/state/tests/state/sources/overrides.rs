//! Which overrides a namespace role can change.

use kelson_model::code::Code;
use kelson_model::overrides::{Order, SetOverride};
use kelson_state::command::Command;
use serde_json::json;

use crate::support::sources::{SHOP, accept, order, web, with_shop};
use crate::support::world::through_snapshot;

#[test]
fn a_team_lifts_or_replaces_only_the_pins_and_suspensions_of_a_team() {
    let mut world = with_shop(json!({}));
    accept(&mut world, SHOP, vec![web("v1")]);
    for it in [
        Order::Pin(world.applied(SHOP).unwrap()),
        Order::Suspend(None),
    ] {
        let command = |by_team, lifts| {
            Command::SetOverride(SetOverride {
                by_team,
                lifts,
                ..order(SHOP, it.clone())
            })
        };
        let (team, operator) = (|lifts| command(true, lifts), |lifts| command(false, lifts));
        world.done(team(false));
        assert!(through_snapshot(&world.state).sources[SHOP].overrides[0].by_team);
        world.done(team(true));
        world.done(operator(false));
        for lifts in [false, true] {
            assert_eq!(world.refused(team(lifts)).code, Code::Denied);
        }
        world.done(operator(true));
    }
}
