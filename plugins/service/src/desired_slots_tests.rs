//! Tests of which instances stop when scaling down.

use super::*;

fn choosing(instances: u32, selection: &str) -> String {
    with(&spec(instances, 1, 0), &json!({"killSelection": selection}))
}

/// Four instances, from the oldest to the youngest in the slots 0, 2, 3 and 1.
fn aged(selection: &str) -> World {
    let mut world = World::new(&[20]);
    world.commit(100, &choosing(4, selection));
    world.run();
    world.exit(1, 1);
    world.run();
    world
}

fn slots(world: &World) -> Vec<u32> {
    let slots: BTreeSet<u32> = world.live().map(|task| task.slot).collect();
    slots.into_iter().collect()
}

#[test]
fn only_the_youngest_or_oldest_instances_stop() {
    for (selection, left) in [("youngest", [0, 2]), ("oldest", [1, 3])] {
        let mut world = aged(selection);
        world.restores_each_turn = true;
        world.commit(100, &choosing(2, selection));
        world.run();
        assert_eq!((slots(&world), world.launched), (left.to_vec(), 5));
        world.exit(left[1], 1);
        world.run();
        assert_eq!(slots(&world), left, "a slot stays through a failure");
        world.commit(100, &spec(2, 1, 0));
        world.run();
        assert_eq!(world.launched, 6, "to drop the field ends nothing");
        world.commit(100, &spec(4, 1, 0));
        world.run();
        assert_eq!((slots(&world), world.launched), (vec![0, 1, 2, 3], 8));
        assert_eq!(world.stage.pair("of/1/extras"), None);
    }
}

#[test]
fn unavailable_instances_stop_first() {
    let mut world = aged("youngest");
    world.tasks.get_mut(&1).unwrap().is_ready = false;
    world.changed.insert(1);
    world.commit(100, &choosing(3, "youngest"));
    world.run();
    assert_eq!(slots(&world), [1, 2, 3]);
}

#[test]
fn slots_with_gaps_are_rolled_out_by_shares_like_others() {
    let mut world = aged("oldest");
    world.commit(100, &choosing(2, "oldest"));
    world.run();
    let canary = json!({"update": {"steps": [{"share": 1}]}});
    for instances in [2, 3] {
        world.commit(200, &with(&choosing(instances, "oldest"), &canary));
        world.run();
        let new = world.live().filter(|task| task.template_id == 200);
        assert_eq!(new.map(|task| task.slot).collect::<Vec<_>>(), [1]);
    }
    world.call("promote", json!({})).unwrap();
    world.run();
    assert!(world.live().all(|task| task.template_id == 200));
    assert_eq!((slots(&world), world.min_served), (vec![0, 1, 3], 2));
}
