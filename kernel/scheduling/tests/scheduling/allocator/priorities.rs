//! Priorities: who comes first, and how high a namespace may go.

use kelson_model::code::Code;
use kelson_model::id::WorkloadId;
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::ObjectKey;
use kelson_state::command::{Command, CommitTurn};
use serde_json::{Value, json};

use crate::leader::{Leader, offered};
use crate::support::world::{World, counted, demand, desired, ns, refused, seat, service_in, spec};

/// Enables priorities on all members, and sets the maximum of a top-level namespace.
pub(crate) fn allow(world: &mut World, namespace: &str, spec: Value) {
    let key = ObjectKey::new(NAMESPACE, ns("default"), namespace);
    world.commit(vec![desired(&key, spec)], Vec::new());
}

/// A Service of one-cpu tasks with a priority.
pub(crate) fn ranked(instances: u32, priority: i32) -> Value {
    let mut spec = spec("a", u64::from(instances));
    spec["priority"] = json!(priority);
    spec
}

/// Has a Service want this many tasks of one cpu.
pub(crate) fn want(world: &mut World, namespace: &str, count: u32, priority: i32) -> WorkloadId {
    let workload = world.serve(&service_in(namespace, "web"), ranked(count, priority));
    let generation = world.object(&service_in(namespace, "web")).generation;
    let turn = CommitTurn {
        demand: Some(vec![demand(1, workload, generation, count)]),
        ..world.turn(&seat(namespace))
    };
    counted(world.apply(Command::CommitTurn(turn)));
    workload
}

/// How many tasks each namespace is offered in the next round.
fn shares(leader: &mut Leader) -> Vec<(String, u32)> {
    let turns = leader.plan().turns;
    let mut shares: Vec<(String, u32)> = turns
        .iter()
        .map(|turn| {
            let count: u32 = offered(turn).iter().map(|(_, count)| count).sum();
            (turn.request.seat.namespace.to_string(), count)
        })
        .filter(|(_, count)| *count > 0)
        .collect();
    shares.sort();
    shares
}

#[test]
fn higher_priorities_are_served_first_and_a_fair_share_counts_among_equals() {
    let mut leader = Leader::new();
    let world = &mut leader.world;
    world.agent(8, 65_536);
    allow(world, "urgent", json!({"maxPriority": 10}));
    want(world, "plain", 10, 0);
    want(world, "other", 10, 0);
    want(world, "urgent", 4, 10);
    want(world, "rest", 10, -5);
    let of = |name: &str, count: u32| (name.to_owned(), count);
    assert_eq!(
        shares(&mut leader),
        [of("other", 2), of("plain", 2), of("urgent", 4)]
    );
}

#[test]
fn a_priority_is_capped_by_its_namespace_and_follows_changes_immediately() {
    let mut world = World::new();
    allow(&mut world, "shop", json!({"maxPriority": 100}));
    let workload = want(&mut world, "shop", 1, 500);
    let priority = |world: &World| i32::from(world.state.priority_of(workload, 0));
    assert_eq!(priority(&world), 100);
    allow(&mut world, "shop", json!({"maxPriority": 7}));
    assert_eq!(priority(&world), 7);
    want(&mut world, "shop", 1, -3);
    assert_eq!(priority(&world), -3);
    world.commit(Vec::new(), vec![service_in("shop", "web")]);
    assert_eq!(priority(&world), 0);
}

#[test]
fn a_manual_change_cannot_raise_a_priority_beyond_the_maximum() {
    let mut world = World::new();
    allow(&mut world, "shop", json!({"maxPriority": 100}));
    let key = service_in("shop", "web");
    world.serve(&key, ranked(1, 500));
    let mut set = |path: &str, value: Value| world.set_manually(&key, path, value);
    let refusal = refused(set("/spec/priority", json!(501)));
    assert_eq!(refusal.code, Code::UnsettableField);
    assert_eq!(
        refusal.message,
        "priority 501 exceeds the maximum for namespace shop, which is 100"
    );
    refused(set("/spec/priority", json!(1001)));
    // The value that it already has blocks nothing.
    for (path, value) in [("/spec/instances", 2), ("/spec/priority", 100)] {
        assert!(set(path, json!(value)).refused().is_none());
    }
}
