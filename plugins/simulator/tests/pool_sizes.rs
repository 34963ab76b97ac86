//! How many nodes an AgentPool needs, with the real schedulers.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::time::{Duration, Instant};

use kelson_model::agent::{AgentDescription, AgentState, EPHEMERAL, PortRange};
use kelson_model::capability::Capability;
use kelson_model::id::AgentId;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::Resources;
use kelson_model::volume::VOLUMES_ATTRIBUTE;
use kelson_simulator::object;
use serde_json::{Value, json};

use crate::built_in::{Way, World};
use crate::disruption::deploy;

/// Attaches a node of a pool. It is ephemeral unless the pool is `metal`.
fn join(world: &mut World, pool: &str, cpus: u64, zone: &str) -> AgentId {
    let own = [("pool", pool), ("zone", zone), (VOLUMES_ATTRIBUTE, "bind")];
    let own = own
        .into_iter()
        .chain((pool != "metal").then_some((EPHEMERAL, "true")));
    let own = own.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let agent = AgentDescription {
        name: format!("{pool}-{}.test", world.cluster.state.agents.len()),
        address: "192.0.2.1".to_owned(),
        resources: Resources::new(MilliCpus(cpus * 1000), Bytes(64 << 30), Bytes(64 << 30)),
        devices: Default::default(),
        ports: PortRange {
            first: 20000,
            last: 20999,
        },
        attributes: Capability::ALL
            .iter()
            .map(Capability::advertised)
            .chain(own)
            .collect(),
        pid: 1,
        version: "0.1.0".to_owned(),
    };
    world.cluster.attach_as(agent).unwrap()
}

fn declare(world: &mut World, kind: &str, name: &str, spec: Value) {
    let declared = object(kind, "default", name, spec).unwrap();
    world.cluster.accept(vec![declared], Vec::new()).unwrap();
}

/// Pools with this many nodes of this many CPUs.
fn cluster(pools: &[(&str, u32, u64)]) -> World {
    let mut world = World::new(Way::Warm, 0);
    for (name, nodes, cpus) in pools {
        declare(
            &mut world,
            "AgentPool",
            name,
            json!({"select": {"pool": name}}),
        );
        for _ in 0..*nodes {
            join(&mut world, name, *cpus, "a");
        }
    }
    world
}

fn service(instances: u32, cpus: f64, constraints: Value) -> Value {
    json!({"instances": instances, "resources": {"cpus": cpus},
        "placement": {"constraints": constraints}})
}

fn run(world: &mut World, name: &str, instances: u32, cpus: f64, constraints: Value) {
    deploy(
        world,
        &format!("Service/{name}"),
        &service(instances, cpus, constraints),
    );
}

/// The needed nodes of the pools, in the order of their names.
fn needed(world: &World) -> Vec<u64> {
    world
        .cluster
        .pool_sizes()
        .iter()
        .map(|it| it.needed)
        .collect()
}

#[test]
fn a_pool_needs_the_same_number_while_its_new_nodes_join() {
    let mut world = cluster(&[("web", 1, 4)]);
    run(&mut world, "web", 14, 1.0, json!([]));
    assert_eq!(world.cluster.pool_sizes()[0].pending_tasks, 10);
    for _ in 0..3 {
        assert_eq!(needed(&world), [4]);
        join(&mut world, "web", 4, "a");
        assert_eq!(needed(&world), [4]);
        world.wait(10);
    }
    assert_eq!(
        (world.tasks("Service/web").len(), needed(&world)),
        (14, vec![4])
    );
}

#[test]
fn a_pool_grows_from_zero_once_it_has_had_a_node() {
    let mut world = cluster(&[("never", 0, 4), ("web", 1, 4)]);
    world.set_agent(AgentId(1), AgentState::Gone);
    assert_eq!(needed(&world), [0, 0]);
    let named = json!([{"attribute": "machine", "like": "web-*.test"}]);
    run(&mut world, "web", 5, 1.0, named);
    assert_eq!(needed(&world), [0, 2]);
    assert!(!world.cluster.pool_sizes()[0].can_grow);
}

#[test]
fn tasks_that_no_new_node_could_run_add_none() {
    let mut world = cluster(&[("web", 1, 4)]);
    run(&mut world, "full", 4, 1.0, json!([]));
    run(&mut world, "huge", 1, 8.0, json!([]));
    run(
        &mut world,
        "far",
        1,
        1.0,
        json!([{"attribute": "zone", "is": "b"}]),
    );
    run(
        &mut world,
        "pinned",
        1,
        1.0,
        json!([{"attribute": "machine", "is": "web-0.test"}]),
    );
    assert_eq!(needed(&world), [1]);
    // One of these can run in the only zone.
    run(
        &mut world,
        "apart",
        9,
        1.0,
        json!([{"attribute": "zone", "unique": true}]),
    );
    assert_eq!(needed(&world), [2]);
}

#[test]
fn a_quota_limits_the_growth() {
    let mut world = cluster(&[("web", 1, 4)]);
    declare(
        &mut world,
        "Namespace",
        "shop",
        json!({"limit": {"cpus": "10"}}),
    );
    let spec = world
        .judge("Service", &service(100, 1.0, json!([])))
        .unwrap();
    let web = object("Service", "shop", "web", spec).unwrap();
    world.cluster.accept(vec![web], Vec::new()).unwrap();
    world.wait(10);
    assert_eq!(needed(&world), [3]);
}

#[test]
fn a_task_counts_for_the_smallest_ephemeral_pool_that_can_run_it() {
    let mut world = cluster(&[("large", 1, 16), ("metal", 1, 2), ("small", 1, 4)]);
    run(&mut world, "web", 22 + 6, 1.0, json!([]));
    assert_eq!(needed(&world), [1, 1, 3]);
    run(&mut world, "big", 2, 16.0, json!([]));
    assert_eq!(needed(&world), [3, 1, 3]);
    declare(&mut world, "AgentPool", "all", json!({}));
    assert_eq!(needed(&world), [3, 3, 1, 3]);
}

#[test]
fn daemons_and_spreading_take_their_share_of_new_nodes() {
    let mut world = cluster(&[("web", 1, 4)]);
    deploy(
        &mut world,
        "Daemon/logs",
        &json!({"resources": {"cpus": 2}}),
    );
    assert_eq!(needed(&world), [0]);
    run(&mut world, "web", 6, 1.0, json!([]));
    assert_eq!(needed(&world), [3]);
    run(
        &mut world,
        "apart",
        5,
        0.1,
        json!([{"attribute": "machine", "unique": true}]),
    );
    assert!((6..=8).contains(&needed(&world)[0]), "{:?}", needed(&world));
}

#[test]
fn a_pool_grows_in_the_zone_that_a_task_needs() {
    let mut world = cluster(&[("web", 1, 4)]);
    join(&mut world, "web", 4, "b");
    run(&mut world, "full", 8, 1.0, json!([]));
    run(
        &mut world,
        "near",
        4,
        1.0,
        json!([{"attribute": "zone", "is": "a"}]),
    );
    assert_eq!(needed(&world), [3]);
}

#[test]
fn a_pool_shrinks_to_the_nodes_that_hold_its_tasks() {
    let mut world = cluster(&[("web", 6, 4)]);
    run(&mut world, "web", 6, 1.0, json!([]));
    let size = world.cluster.pool_sizes().remove(0);
    assert_eq!((size.ready, size.needed, size.unneeded.len()), (6, 2, 4));
    // Without those nodes, all tasks run and no further node is needed.
    for agent in size.unneeded {
        world.set_agent(agent.parse().unwrap(), AgentState::Gone);
    }
    world.wait(30);
    assert_eq!(
        (world.tasks("Service/web").len(), needed(&world)),
        (6, vec![2])
    );
}

#[test]
fn constraints_jobs_and_the_minimum_keep_nodes() {
    let mut world = cluster(&[("web", 6, 4)]);
    run(
        &mut world,
        "web",
        3,
        0.1,
        json!([{"attribute": "machine", "unique": true}]),
    );
    assert_eq!(needed(&world), [3]);
    for node in 3..5 {
        let there =
            json!([{"attribute": "machine", "like": format!("web-{node}.test|web-0.test")}]);
        let job = json!({"resources": {"cpus": 0.1}, "placement": {"constraints": there}});
        deploy(&mut world, &format!("Job/work{node}"), &job);
    }
    let unneeded = world.cluster.pool_sizes().remove(0).unneeded;
    assert!(
        unneeded.len() == 3 && !unneeded.contains(&"agt_4".to_owned()),
        "{unneeded:?}"
    );
    declare(
        &mut world,
        "AgentPool",
        "web",
        json!({"select": {"pool": "web"}, "atLeast": 5}),
    );
    assert_eq!(
        (needed(&world), world.cluster.pool_sizes()[0].unneeded.len()),
        (vec![5], 1)
    );
}

#[test]
fn an_unreachable_node_counts_until_its_tasks_are_replaced() {
    let mut world = cluster(&[("web", 2, 4)]);
    run(&mut world, "web", 8, 1.0, json!([]));
    world.set_agent(AgentId(1), AgentState::Unreachable);
    assert_eq!(needed(&world), [2]);
    world.set_agent(AgentId(1), AgentState::Gone);
    world.wait(10);
    assert_eq!(needed(&world), [2]);
}

#[test]
fn volumes_go_to_permanent_nodes_unless_the_workload_allows_others() {
    let mut world = cluster(&[("metal", 1, 1), ("web", 1, 4)]);
    let stored = |instances, constraints| {
        let mut spec = service(instances, 1.0, constraints);
        spec["volumes"] = json!([{"name": "data", "size": "1Gi", "path": "data"}]);
        spec
    };
    deploy(&mut world, "Service/db", &stored(2, json!([])));
    assert_eq!(
        (world.tasks("Service/db").len(), needed(&world)),
        (1, vec![2, 0])
    );
    let allowed = json!([{"attribute": EPHEMERAL, "is": "true"}]);
    deploy(&mut world, "Service/cache", &stored(1, allowed));
    assert_eq!(
        (world.tasks("Service/cache").len(), needed(&world)),
        (1, vec![2, 1])
    );
    let mut averse = stored(1, json!([]));
    averse["placement"]["preferences"] = json!([{"attribute": EPHEMERAL, "unlike": "true"}]);
    deploy(&mut world, "Service/queue", &averse);
    assert_eq!(world.tasks("Service/queue").len(), 0);
}

#[test]
fn a_thousand_nodes_take_a_few_seconds_at_most() {
    let mut world = cluster(&[("web", 1000, 16)]);
    let spec = service(100, 0.5, json!([]));
    let names = Vec::from_iter((0..100).map(|it| format!("Service/web{it}")));
    world.commit(&Vec::from_iter(names.iter().map(|it| (it.as_str(), &spec))));
    let measure = |world: &World, what: &str| {
        let started = Instant::now();
        let needed = needed(world)[0];
        println!("{what}: {needed} nodes in {:?}", started.elapsed());
        assert!(started.elapsed() < Duration::from_secs(20));
        needed
    };
    assert_eq!(measure(&world, "shrinking"), 313);
    world.commit(&[("Service/large", &service(200, 16.0, json!([])))]);
    assert_eq!(measure(&world, "growing"), 1200);
}
