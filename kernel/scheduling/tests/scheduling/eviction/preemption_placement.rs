//! Preemption for tasks with constraints, and for several that would fit on one agent.

use kelson_model::agent::AgentDescription;
use kelson_model::id::AgentId;
use kelson_model::task::TaskState;
use kelson_scheduler_api::Demand;
use kelson_state::command::{Command, CommitTurn};
use serde_json::{Value, json};

use super::preemption::{fill, leaving, look, settle, urgent_shop};
use crate::allocator::gangs::gang;
use crate::allocator::priorities::{allow, ranked, want};
use crate::leader::offered;
use crate::support::world::{
    World, counted, demand, node_description, seat, service_in, with_ports,
};

/// An agent of four cpus in a zone, all of which one task holds.
fn full(world: &mut World, zone: &str, namespace: &str, priority: i32) -> AgentId {
    let agent = empty(world, zone);
    let mut large = ranked(1, priority);
    large["resources"]["cpus"] = json!("4");
    fill(world, namespace, large, agent, 1);
    agent
}

fn empty(world: &mut World, zone: &str) -> AgentId {
    world.attach(AgentDescription {
        attributes: [("zone".to_owned(), zone.to_owned())].into(),
        ..node_description(4, 4096)
    })
}

/// Has `shop/app` want tasks of one cpu under a constraint.
fn want_where(world: &mut World, count: u32, constraint: Value) {
    let mut spec = ranked(count, 100);
    spec["placement"] = json!({"constraints": [constraint]});
    let workload = world.serve(&service_in("shop", "app"), spec);
    let turn = CommitTurn {
        demand: Some(vec![demand(1, workload, 1, count)]),
        ..world.turn(&seat("shop"))
    };
    counted(world.apply(Command::CommitTurn(turn)));
}

#[test]
fn no_task_is_preempted_for_a_task_that_has_to_be_with_them() {
    let mut world = urgent_shop().world;
    full(&mut world, "a", "shop", -1);
    want_where(
        &mut world,
        1,
        json!({"attribute": "zone", "with": "Service/web"}),
    );
    assert_eq!(look(&mut world), 0);
}

#[test]
fn preempted_capacity_takes_only_one_of_the_tasks_with_anti_affinity() {
    let mut leader = urgent_shop();
    let world = &mut leader.world;
    let agent = full(world, "a", "rest", -1);
    want_where(world, 2, json!({"attribute": "zone", "unique": true}));
    assert_eq!(look(world), 1);
    // Also where they are asked for in several rows.
    let workload = world.state.seats[&seat("shop")].demand[0].workload;
    let turn = CommitTurn {
        demand: Some([1, 2].map(|key| demand(key, workload, 1, 2)).into()),
        ..world.turn(&seat("shop"))
    };
    counted(world.apply(Command::CommitTurn(turn)));
    let victim = leaving(world, agent)[0];
    world.report_state(victim, TaskState::Killed);
    let turns = leader.plan().turns;
    let offers: Vec<_> = turns.iter().flat_map(offered).collect();
    assert_eq!(offers, [(agent, 1)]);
}

#[test]
fn a_victim_stays_where_a_constraint_has_come_to_rule_the_agent_out() {
    for (rule, value) in [("unique", json!(true)), ("groupBy", json!(1))] {
        let mut world = urgent_shop().world;
        let agent = full(&mut world, "a", "rest", -1);
        full(&mut world, "b", "shop", 100);
        want_where(&mut world, 2, json!({"attribute": "zone", rule: value}));
        assert_eq!(look(&mut world), 1);
        let victim = leaving(&world, agent)[0];
        let other = empty(&mut world, "a");
        world.launch(&service_in("shop", "app"), 0, other);
        world.wait(10_000);
        settle(&mut world, agent);
        assert_eq!(world.task(victim).stop, None);
        assert_eq!(world.the_agent(agent).claim, None);
    }
}

#[test]
fn a_zone_with_a_pending_preemption_counts_for_spreading() {
    let mut leader = urgent_shop();
    let world = &mut leader.world;
    full(world, "a", "rest", -1);
    let free = empty(world, "b");
    want_where(world, 3, json!({"attribute": "zone", "groupBy": 1}));
    world.launch(&service_in("shop", "app"), 0, free);
    assert_eq!(look(world), 1);
    let turns = leader.plan().turns;
    assert_eq!(turns.iter().flat_map(offered).count(), 0);
}

#[test]
fn the_first_task_of_a_cluster_may_preempt_on_any_value() {
    let mut world = urgent_shop().world;
    let agent = full(&mut world, "a", "rest", -1);
    full(&mut world, "b", "shop", 100);
    want_where(&mut world, 2, json!({"attribute": "zone", "cluster": true}));
    assert_eq!(look(&mut world), 1);
    assert_eq!(leaving(&world, agent).len(), 1);
}

#[test]
fn one_large_task_is_preempted_by_as_many_small_ones_as_fit_in_its_place() {
    let mut world = World::new();
    let agents = ["x", "y", "z"].map(|name| {
        crate::allocator::priorities::allow(&mut world, name, json!({}));
        full(&mut world, "a", name, -1)
    });
    let going = |world: &World| agents.iter().flat_map(|it| leaving(world, *it)).count();
    for namespace in ["a", "b", "c"] {
        want(&mut world, namespace, 1, 0);
    }
    for _ in 0..2 {
        look(&mut world);
        assert_eq!(going(&world), 1);
    }
    want(&mut world, "d", 2, 0);
    look(&mut world);
    assert_eq!(going(&world), 2, "five do not fit into four");
}

#[test]
fn no_task_is_preempted_for_the_part_of_a_demand_that_fits_into_what_others_leave() {
    let mut world = urgent_shop().world;
    full(&mut world, "a", "large", -1);
    want(&mut world, "a", 1, 0);
    assert_eq!(look(&mut world), 1);
    let agent = empty(&mut world, "a");
    fill(&mut world, "small", ranked(4, -1), agent, 4);
    want(&mut world, "b", 4, 0);
    assert_eq!(look(&mut world), 1);
    assert_eq!(leaving(&world, agent).len(), 1, "three fit elsewhere");
    assert_eq!(look(&mut world), 0);
}

#[test]
fn leftover_capacity_is_not_usable_for_a_task_whose_port_others_take() {
    let mut world = urgent_shop().world;
    for namespace in ["x", "y"] {
        full(&mut world, "a", namespace, -1);
    }
    for namespace in ["a", "b"] {
        let spec = with_ports(ranked(1, 0), json!([{"name": "http", "port": 80}]));
        let workload = world.serve(&service_in(namespace, "web"), spec);
        let turn = CommitTurn {
            demand: Some(vec![demand(1, workload, 1, 1)]),
            ..world.turn(&seat(namespace))
        };
        counted(world.apply(Command::CommitTurn(turn)));
        assert_eq!(look(&mut world), 1, "{namespace}");
    }
}

/// An agent of four CPUs, two of which a revocable task holds that is preempted for one of three.
fn preempting_agent(world: &mut World) -> AgentId {
    let agent = empty(world, "a");
    let mut large = ranked(1, -1);
    large["resources"]["cpus"] = json!("2");
    fill(world, "rest", large.clone(), agent, 1);
    large["resources"]["cpus"] = json!("3");
    large["priority"] = json!(0);
    let workload = world.serve(&service_in("low", "web"), large);
    let turn = CommitTurn {
        demand: Some(vec![demand(1, workload, 1, 1)]),
        ..world.turn(&seat("low"))
    };
    counted(world.apply(Command::CommitTurn(turn)));
    assert_eq!(look(world), 1);
    agent
}

#[test]
fn others_take_the_remainder_beside_a_preemption_and_a_higher_priority_takes_all() {
    for (priority, tasks) in [(0, 1), (100, 2)] {
        let mut leader = urgent_shop();
        let agent = preempting_agent(&mut leader.world);
        want(&mut leader.world, "shop", 4, priority);
        let offers: Vec<_> = leader.plan().turns.iter().flat_map(offered).collect();
        assert_eq!(offers, [(agent, tasks)]);
    }
}

#[test]
fn no_victim_is_stopped_whose_priority_is_no_longer_lower() {
    let mut world = urgent_shop().world;
    let agent = preempting_agent(&mut world);
    let victim = leaving(&world, agent)[0];
    world.set_manually(&service_in("rest", "web"), "/spec/priority", json!(0));
    world.wait(10_000);
    settle(&mut world, agent);
    assert_eq!(world.task(victim).stop, None);
}

#[test]
fn no_victim_is_stopped_for_a_gang_that_the_limit_now_admits_only_in_part() {
    let mut world = urgent_shop().world;
    let agent = full(&mut world, "a", "rest", -1);
    let workload = world.serve(&service_in("shop", "app"), ranked(3, 100));
    let row = Demand {
        together: gang(3, u64::MAX),
        ..demand(1, workload, 1, 3)
    };
    let turn = CommitTurn {
        demand: Some(vec![row]),
        ..world.turn(&seat("shop"))
    };
    counted(world.apply(Command::CommitTurn(turn)));
    assert_eq!(look(&mut world), 1);
    let victim = leaving(&world, agent)[0];
    let limited = json!({"maxPriority": 100, "limit": {"cpus": "2"}});
    allow(&mut world, "shop", limited);
    world.wait(10_000);
    settle(&mut world, agent);
    assert_eq!(world.task(victim).stop, None);
}
