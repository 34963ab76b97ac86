//! Tests of slots with volumes.

use super::world::{Behavior, World, spec};
use super::*;

/// A Service whose slots have a volume each.
fn with_volume(instances: u32) -> String {
    let volumes = r#"{"volumes":[{"name":"data","size":"1Gi","path":"data"}],"#;
    spec(instances, 1, 0).replacen('{', volumes, 1)
}

fn places(world: &World) -> BTreeMap<u32, u32> {
    world.live().map(|task| (task.slot, task.agent)).collect()
}

#[test]
fn a_replacement_always_returns_to_its_volume() {
    // No agent has the number 0.
    let mut world = World::new(&[0, 2, 2, 4]);
    world.commit(100, &with_volume(4));
    world.run();
    let homes = places(&world);
    assert_eq!(homes.len(), 4);
    world.capacity = vec![0, 4, 4, 8];
    world.behavior.insert(100, Behavior::Crashes);
    for task in world.tasks.values_mut().filter(|task| task.is_live()) {
        task.state = TaskState::Failed;
        world.changed.insert(task.id);
    }
    world.run_until(world.now + 10_000);
    world.behavior.clear();
    world.run();
    assert_eq!(places(&world), homes, "after failures");
    world.commit(200, &with_volume(4));
    world.run();
    assert_eq!(places(&world), homes, "after an update");
    assert_eq!((world.max_live, world.min_served), (4, 3), "one by one");
    world.commit(200, &with_volume(1));
    world.run();
    world.forget_instance();
    world.commit(200, &with_volume(4));
    world.run();
    assert_eq!(places(&world), homes, "after it was smaller");
    assert_eq!(world.reported().message, "4 of 4 healthy");
}

#[test]
fn a_slot_whose_agent_is_full_or_whose_volume_is_gone_waits() {
    let mut world = World::new(&[0, 1, 4]);
    world.commit(100, &with_volume(1));
    world
        .stage
        .volumes
        .insert(1, BTreeMap::from([(0, Some(1))]));
    world.capacity[1] = 0;
    world.run_until(world.now + 60_000);
    let wanted: Vec<_> = world
        .demand
        .iter()
        .map(|row| (row.agent, row.count))
        .collect();
    assert_eq!(wanted, [(Some(1), 1)]);
    let message = &world.reported().message;
    assert!(message.contains("no offers for 1 task"), "{message}");
    assert!(message.ends_with("with its volumes"), "{message}");
    world.stage.volumes.insert(1, BTreeMap::from([(0, None)]));
    world.changed_rows.insert(1);
    world.run_until(world.now + 60_000);
    assert_eq!((world.demand.len(), world.launched), (0, 0));
    world.stage.volumes.clear();
    world.changed_rows.insert(1);
    world.run();
    assert_eq!(places(&world), BTreeMap::from([(0, 2)]), "it begins anew");
}

#[test]
fn a_task_keeps_running_while_its_new_version_does_not_fit_at_its_volume() {
    let mut world = World::new(&[0, 1]);
    world.commit(100, &with_volume(1));
    world.run();
    let none = BTreeMap::from([(0, None)]);
    let home = world.stage.volumes.insert(1, none).unwrap();
    world.commit(200, &with_volume(1));
    world.run_until(world.now + 600_000);
    assert_eq!((world.live().count(), world.launched), (1, 1));
    let message = &world.reported().message;
    let told = "keeps running: no capacity for a successor";
    assert!(message.contains(told), "{message}");
    world.stage.volumes.insert(1, home);
    world.run();
    assert_eq!(world.launched, 2);
    assert_eq!(world.reported().message, "1 of 1 healthy");
}

#[test]
fn a_task_with_a_volume_stays_on_an_agent_that_is_drained() {
    let mut world = World::new(&[0, 2, 4]);
    world.commit(100, &with_volume(2));
    world.run();
    let homes = places(&world);
    let both: BTreeSet<u32> = homes.values().copied().collect();
    super::moving::drain(&mut world, &both.into_iter().collect::<Vec<u32>>());
    world.run();
    assert_eq!((places(&world), world.launched), (homes.clone(), 2));
    // Nor is it stopped for a new version, which could not start there.
    world.commit(200, &with_volume(2));
    world.run_until(world.now + 60_000);
    assert_eq!((places(&world), world.launched), (homes, 2));
}
