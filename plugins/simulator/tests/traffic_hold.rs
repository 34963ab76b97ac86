//! Blue-green steps that keep all traffic on the old version.

use kelson_state::endpoints::endpoints_of;
use serde_json::json;

use crate::built_in::{World, each_way, key};

const WEB: &str = "Service/web";

fn deploy(world: &mut World, command: &str) {
    let steps = json!([{"share": "100%", "keepOld": true}]);
    let spec = json!({
        "instances": 2, "run": {"command": command}, "ports": [{"name": "http"}],
        "update": {"steps": steps},
    });
    world.commit(&[(WEB, &spec)]);
    (0..3).for_each(|_| world.wait(10));
}

fn endpoints(world: &World) -> String {
    let state = &world.cluster.state;
    let all = state
        .objects
        .get(&key(WEB))
        .into_iter()
        .flat_map(|it| endpoints_of(state, it));
    let mut all: Vec<_> = all
        .map(|it| format!("{} {}", it.generation, it.state))
        .collect();
    all.sort();
    all.join(", ")
}

#[test]
fn the_old_version_serves_and_is_replaced_until_the_promotion() {
    each_way(2, |world| {
        deploy(world, "v1");
        let old = world.task(WEB, 0);
        deploy(world, "v2");
        world.says(WEB, "Suspended Canary");
        assert_eq!(endpoints(world), "1 ready, 1 ready, 2 standby, 2 standby");
        world.cluster.crash(old, 1);
        (0..2).for_each(|_| world.wait(10));
        assert_eq!(endpoints(world), "1 ready, 1 ready, 2 standby, 2 standby");
        deploy(world, "v3");
        assert_eq!(endpoints(world), "1 ready, 1 ready, 3 standby, 3 standby");
        assert_eq!(
            world.call_of("service", "promote", json!({"name": "web"})),
            Ok(())
        );
        world.go();
        assert_eq!(endpoints(world), "3 ready, 3 ready");
        deploy(world, "v4");
        deploy(world, "v3");
        assert_eq!(endpoints(world), "3 ready, 3 ready");
        world.says(WEB, "Healthy");
    });
}
