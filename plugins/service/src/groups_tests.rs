//! Tests of instances with sidecars.

use kelson_sdk::{Check, Endpoint, Message};

use super::*;

const SIDECAR: u32 = 100_000;

fn grouped(instances: u32, sidecar: u64) -> String {
    let sidecars = json!({"sidecars": [member("proxy", sidecar)]});
    with(&spec(instances, 1, 0), &sidecars)
}

fn running(capacity: &[u32], instances: u32) -> World {
    let mut world = World::new(capacity);
    world.commit(100, &grouped(instances, 10));
    world.run();
    world
}

fn status(world: &World) -> (u32, u32) {
    (world.reported().health, world.reported().rollout)
}

#[test]
fn a_group_starts_only_where_all_members_fit() {
    let mut world = World::new(&[1, 1, 3]);
    let mut proxy = member("proxy", 10);
    proxy["resources"] = json!({"cpus": "2", "memory": "1Gi"});
    world.commit(100, &with(&spec(2, 1, 0), &json!({"sidecars": [proxy]})));
    world.run_until(100_000);
    let places: Vec<_> = world.live().map(|it| (it.slot, it.agent)).collect();
    assert_eq!((places, world.launched), (vec![(0, 2), (SIDECAR, 2)], 2));
    let message = &world.reported().message;
    let told =
        "no offers for 1 task of 0.1 cpus and 128Mi with its sidecars (proxy: 2 cpus and 1Gi)";
    assert!(message.ends_with(told), "{message}");
    world.capacity[0] = 2;
    world.run();
    assert_eq!((status(&world), world.launched), (HEALTHY, 4));
    assert!(world.demand.is_empty());
}

#[test]
fn any_member_exit_stops_the_group_main_task_first() {
    for slot in [0, SIDECAR] {
        let mut world = running(&[4], 1);
        world.exit(slot, 1);
        world.trace.clear();
        world.run();
        let other = if slot == 0 { 2 } else { 1 };
        assert!(world.trace[0].ends_with(&format!(" {other} is ended")));
        let ids: Vec<u64> = world.live().map(|task| task.id).collect();
        assert_eq!((ids, status(&world)), (vec![3, 4], HEALTHY));
    }
    let mut world = running(&[4], 1);
    world.commit(100, &grouped(0, 10));
    for _ in 0..3 {
        world.turn();
    }
    let ids: Vec<u64> = world.live().map(|task| task.id).collect();
    assert_eq!(
        ids,
        [2],
        "the sidecar is there until the main task has ended"
    );
    world.run();
    assert!(world.tasks.is_empty());
}

#[test]
fn an_unhealthy_sidecar_stops_its_group() {
    let mut world = running(&[4], 1);
    world.tasks.get_mut(&2).unwrap().health = Check::Unhealthy;
    world.changed.insert(2);
    assert_eq!(world.turn().kills, [(1, 3)], "and that counts as a failure");
    world.run();
    assert_eq!((status(&world), world.launched), (HEALTHY, 4));
}

#[test]
fn a_crash_looping_sidecar_is_named_and_backs_off() {
    let mut world = World::new(&[4]);
    world.behavior.insert(10, Behavior::Crashes);
    world.commit(100, &grouped(1, 10));
    world.run_until(60_000);
    assert_eq!(world.reported().reason, "CrashLoop");
    let message = &world.reported().message;
    let told = "web1.0 lost its sidecar web1.100000, which exited with status 1";
    assert!(message.contains(told), "{message}");
    assert!((20..60).contains(&world.launched), "{}", world.launched);
    assert!(world.tasks.len() <= 6, "old failures are forgotten");
}

#[test]
fn a_broken_sidecar_is_rolled_back_without_downtime() {
    for conduct in [Behavior::Crashes, Behavior::NeverHealthy] {
        let mut world = running(&[20], 3);
        world.behavior.insert(11, conduct);
        world.commit(100, &grouped(3, 11));
        world.run();
        assert_eq!((status(&world), world.min_served), (ROLLED_BACK, 3));
        assert!(world.live().all(|task| task.generation == 1));
        assert_eq!(world.live().count(), 6);
    }
}

#[test]
fn groups_outlive_the_specification_of_their_generation() {
    let mut world = running(&[40], 1);
    for instances in 2..=12 {
        world.commit(100, &grouped(instances, 10));
        world.run();
    }
    world.stage.specs.remove(&(1, 1));
    world.forget_instance();
    world.run();
    assert_eq!((status(&world), world.launched), (HEALTHY, 24));
    for instances in [12, 0] {
        world.commit(100, &spec(instances, 1, 0));
        world.run();
    }
    assert_eq!(
        world.stage.pair("of/1/extras"),
        None,
        "nothing is left of it"
    );
}

#[test]
fn groups_move_off_a_drained_agent_within_the_budget() {
    let mut world = running(&[6, 0], 3);
    moving::drain(&mut world, &[0]);
    world.capacity[1] = 8;
    world.run();
    assert!(world.live().all(|task| task.agent == 1));
    assert_eq!((world.max_live, world.min_served), (4, 3));
}

#[test]
fn a_group_goes_where_the_volumes_of_its_slot_are() {
    let volumes = json!({"volumes": [{"name": "data", "size": "1Gi", "path": "data"}]});
    let mut world = World::new(&[0, 4, 4]);
    let homes = [10, 11].map(|sidecar| {
        world.commit(100, &with(&grouped(3, sidecar), &volumes));
        world.run();
        let homes = world.live().map(|it| (it.slot, it.agent));
        homes.collect::<BTreeMap<_, _>>()
    });
    assert_eq!(homes[0], homes[1]);
    assert_eq!((status(&world), world.launched), (HEALTHY, 12));
}

#[test]
fn with_anti_affinity_an_old_group_stops_before_one_with_new_sidecars_starts() {
    let unique = json!({"placement": {"constraints": [{"attribute": "machine", "unique": true}]}});
    let mut world = World::new(&[20]);
    for sidecar in [10, 11] {
        world.commit(100, &with(&grouped(3, sidecar), &unique));
        world.run();
    }
    assert_eq!((world.max_live, world.min_served), (3, 2));
}

#[test]
fn a_member_can_request_the_ports_of_its_group() {
    let mut world = running(&[20], 2);
    let ports = [(1, "http"), (2, "proxy"), (3, "http"), (4, "proxy")];
    world.stage.endpoints = Vec::from(ports.map(|(task, name)| Endpoint {
        task,
        address: "a".to_owned(),
        name: name.to_owned(),
        port: 8000 + u32::try_from(task).unwrap(),
    }));
    world.stage.messages = vec![Message {
        task: 4,
        number: 1,
        body: json!({"ask": "ports"}),
    }];
    let answer = json!({"ports": {"http": 8003, "proxy": 8004}});
    assert_eq!(world.turn().sent, [(4, answer.to_string())]);
    assert_eq!(world.variables[&4]["SERVICE_SLOT"], "1");
}
