//! Reservations: which namespace gets the capacity, for how long, and how that is reported.

use kelson_model::access::Role;
use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::object::Health;
use kelson_model::request::{DeclareGone, SetField};
use kelson_model::resources::Resources;
use kelson_model::task::TaskState;
use kelson_scheduler_api::{Demand, Op, Placement};
use kelson_scheduling::explain::{explain_demand, explain_object};
use kelson_scheduling::rebalance::{RebalanceOptions, plan_moves};
use kelson_scheduling::round::RoundMemory;
use kelson_state::authz::AccessScope;
use kelson_state::command::{Command, CommitTurn, RegisterAgent};
use kelson_state::report::object_status;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::allocator::namespaces::{declare, declaring, try_launch};
use crate::leader::{Leader, offered};
use crate::support::world::{
    World, alone, counted, demand, launch, seat, service_in, spec, through_snapshot, volume_agent,
};

/// So many cpus on each of so many agents.
fn reserving(cpus: u64, agents: u64) -> Value {
    let resources = json!({"cpus": cpus.to_string()});
    json!({"reservations": [{"name": "db", "agents": agents, "resources": resources}]})
}

/// The agents that keep something.
fn keepers(world: &World) -> Vec<AgentId> {
    let agents = world.state.agents.values();
    let keepers = agents.filter(|agent| !agent.reservations.is_empty());
    keepers.map(|agent| agent.id).collect()
}

/// The health of the namespace `shop`, and its message.
fn health(world: &World) -> (Health, String) {
    let status = object_status(&world.state, &world.object(&declaring("shop")));
    (status.health, status.message.unwrap_or_default())
}

#[test]
fn reserved_capacity_is_offered_only_to_its_namespace() {
    let mut leader = Leader::new();
    let [first, second] = [(); 2].map(|()| leader.world.agent(4, 4096));
    declare(&mut leader.world, "shop", reserving(3, 1));
    assert_eq!(keepers(&leader.world), [first]);
    leader.wanting("data", 8);
    let turn = leader.one();
    assert_eq!(offered(&turn), [(first, 1), (second, 4)]);
    let workload = turn.request.offers[0].workload;
    leader.count(&turn, |request| {
        let agents = [first, second, second, second, second];
        let ops = (0..).zip(agents);
        let ops = ops.map(|(slot, agent)| alone(launch(workload, 1, slot, agent)));
        request.operations = ops.collect();
    });
    leader.settle();
    leader.wanting("shop/checkout", 8);
    assert_eq!(offered(&leader.one()), [(first, 3)]);
}

#[test]
fn tasks_use_reserved_capacity_before_shared_capacity() {
    let offers_in = |namespace: &str| {
        let mut leader = Leader::new();
        leader.world.agent(4, 4096);
        leader.world.agent(4, 4096);
        declare(&mut leader.world, "shop", reserving(2, 1));
        leader.wanting(namespace, 2);
        let offers = offered(&leader.one()).into_iter();
        offers.map(|(agent, count)| (agent.0, count)).collect()
    };
    let spread: Vec<(u64, u32)> = offers_in("data");
    assert_eq!(spread, [(1, 1), (2, 1)]);
    assert_eq!(offers_in("shop"), [(1, 2)]);
}

#[test]
fn an_agent_takes_its_share_of_a_large_workload_in_one_offer_up_to_its_reservation() {
    let agents_of = |reserved: u64| {
        let mut leader = Leader::new();
        for _ in 0..60 {
            leader.world.agent(4, 4096);
        }
        declare(&mut leader.world, "shop", reserving(reserved, 60));
        leader.wanting("shop", 100);
        offered(&leader.one()).len()
    };
    // The share of 100 tasks is two.
    assert_eq!(agents_of(2), 50);
    assert_eq!(agents_of(1), 60);
}

#[test]
fn packed_tasks_go_to_the_fullest_agent_with_a_reservation_for_them() {
    let mut leader = Leader::new();
    let [_, second] = [(); 2].map(|()| leader.world.agent(4, 4096));
    declare(&mut leader.world, "shop", reserving(3, 2));
    let web = service_in("shop", "web");
    let workload = leader.world.serve(&web, spec("a", 2));
    leader.world.launch(&web, 0, second);
    let packed = Demand {
        placement: Placement::Pack,
        ..demand(1, workload, 1, 1)
    };
    let turn = CommitTurn {
        demand: Some(vec![packed]),
        ..leader.world.turn(&seat("shop"))
    };
    counted(leader.world.apply(Command::CommitTurn(turn)));
    assert_eq!(offered(&leader.one()), [(second, 1)]);
}

#[test]
fn tasks_spread_over_zones_use_the_reservation_in_each_first() {
    let mut leader = Leader::new();
    let machines = [("db0", "a"), ("web0", "a"), ("db1", "b"), ("web1", "b")];
    let agents = machines.map(|(name, zone)| {
        let mut description = volume_agent(4, 4096);
        description.name = name.to_owned();
        let zone = ("zone".to_owned(), zone.to_owned());
        description.attributes.extend([zone]);
        leader.world.attach(description)
    });
    let mut requested = reserving(3, 2);
    requested["reservations"][0]["constraints"] = json!([{"attribute": "machine", "like": "db*"}]);
    declare(&mut leader.world, "shop", requested);
    let mut even = spec("a", 7);
    even["placement"] = json!({"constraints": [{"attribute": "zone", "groupBy": 1}]});
    let workload = leader.world.serve(&service_in("shop", "web"), even);
    let turn = CommitTurn {
        demand: Some(vec![demand(1, workload, 1, 7)]),
        ..leader.world.turn(&seat("shop"))
    };
    counted(leader.world.apply(Command::CommitTurn(turn)));
    let offers = offered(&leader.one());
    assert_eq!(offers, [(agents[0], 3), (agents[1], 1), (agents[2], 3)]);
}

#[test]
fn a_task_that_takes_less_than_its_template_asks_for_leaves_the_rest_reserved() {
    let mut world = World::new();
    let agent = world.agent(4, 4096);
    let [data, shop] = ["data", "shop"].map(|it| service_in(it, "web"));
    world.serve(&data, spec("a", 4));
    let workload = world.serve(&shop, spec("a", 4));
    declare(&mut world, "shop", reserving(3, 1));
    let mut small = launch(workload, 1, 0, agent);
    if let Op::Launch { resources, .. } = &mut small {
        resources.insert("cpus".to_owned(), 250);
    }
    assert!(world.operate("shop", vec![small]).is_empty());
    assert_eq!(world.the_agent(agent).reservations[0].used.cpus.0, 250);
    assert_eq!(try_launch(&mut world, &data, 0, agent), None);
    assert!(try_launch(&mut world, &data, 1, agent).is_some());
    for slot in 1..3 {
        assert_eq!(try_launch(&mut world, &shop, slot, agent), None);
    }
}

#[test]
fn a_reservation_ends_only_when_its_agent_is_declared_gone_or_its_manifest_is_removed() {
    let mut world = World::new();
    let [first, second] = [(); 2].map(|()| world.agent(4, 4096));
    declare(&mut world, "shop", reserving(3, 1));
    let shop = service_in("shop", "web");
    world.serve(&shop, spec("a", 1));
    let task = world.launch(&shop, 0, first);
    world.report_state(task, TaskState::Finished);
    world.set_agent(first, AgentState::Unreachable);
    assert_eq!(keepers(&world), [first]);
    assert!(through_snapshot(&world.state) == world.state);
    world.done(Command::DeclareGone(DeclareGone { agent: first }));
    assert_eq!(keepers(&world), [second]);
    // More of the same stays where it is.
    declare(&mut world, "shop", reserving(4, 1));
    assert_eq!(keepers(&world), [second]);
    let kept = world.the_agent(second).reservations[0].resources.cpus;
    assert_eq!(kept.to_string(), "4");
    world.commit(Vec::new(), vec![declaring("shop")]);
    assert!(keepers(&world).is_empty());
}

#[test]
fn too_few_eligible_agents_are_reported_and_the_next_one_is_taken() {
    let mut world = World::new();
    let first = world.agent(4, 4096);
    let mut spec = reserving(3, 2);
    spec["reservations"][0]["constraints"] = json!([{"attribute": "machine", "like": "m*"}]);
    declare(&mut world, "shop", spec);
    let lacking = "1 of 2 agents reserve 3 cpus for it (db)";
    assert_eq!(health(&world).0, Health::Degraded);
    assert!(
        health(&world).1.starts_with(lacking),
        "{:?}",
        health(&world)
    );
    world.agent(2, 4096);
    let mut other = volume_agent(4, 4096);
    other.name = "other".to_owned();
    world.attach(other);
    assert_eq!(keepers(&world), [first]);
    let fitting = world.agent(4, 4096);
    assert_eq!(keepers(&world), [first, fitting]);
    assert_eq!(health(&world).0, Health::Healthy);
}

#[test]
fn why_names_the_agents_of_each_reservation_and_what_each_lacks() {
    let mut world = World::new();
    world.agent(4, 4096);
    let ssd = json!([{"attribute": "disk", "is": "ssd"}]);
    let requests = json!({"reservations": [
        {"name": "db", "agents": 2, "resources": {"cpus": "2"}},
        {"name": "fast", "constraints": ssd, "resources": {"cpus": "2"}},
        {"name": "large", "resources": {"cpus": "3"}},
    ]});
    declare(&mut world, "shop", requests);
    let (memory, key) = (RoundMemory::default(), declaring("shop"));
    let lines = explain_object(&world.state, &memory, &key, world.now).unwrap();
    let reported = |reason: &str| {
        let found = lines.iter().find(|line| line.reason == reason);
        found.unwrap().message.clone()
    };
    let lacks = [
        "1 of 2 agents reserve 2 cpus for it (db): no other agent accepts tasks",
        "0 of 1 agent reserve 2 cpus for it (fast): no agent that accepts tasks meets `disk is ssd`",
        "0 of 1 agent reserve 3 cpus for it (large): no agent that accepts tasks is large enough, given its existing reservations",
    ];
    assert_eq!(reported("Reservation"), lacks.join("; "));
    assert_eq!(
        reported("Kept"),
        "reservation db has 2 cpus on agt_1 (machine)"
    );
}

#[test]
fn capacity_that_one_namespace_releases_is_reserved_for_another_that_lacks_it() {
    let mut world = World::new();
    world.agent(4, 4096);
    declare(&mut world, "data", reserving(3, 1));
    declare(&mut world, "shop", reserving(3, 1));
    assert_eq!(health(&world).0, Health::Degraded);
    declare(&mut world, "data", reserving(1, 1));
    assert_eq!(health(&world), (Health::Healthy, String::new()));
}

#[test]
fn an_agent_that_returns_with_less_than_its_reservation_is_named_and_dropped_by_the_next_manifest()
{
    let mut world = World::new();
    let [small, other] = [(); 2].map(|()| world.agent(4, 4096));
    declare(&mut world, "shop", reserving(3, 1));
    let known = world.the_agent(small);
    world.apply(Command::RegisterAgent(RegisterAgent {
        agent: Some(small),
        token: known.token.to_string(),
        incarnation: known.incarnation + 1,
        description: volume_agent(2, 4096),
        cluster: String::new(),
    }));
    assert_eq!(keepers(&world), [small]);
    assert_eq!(health(&world).0, Health::Degraded);
    let message = format!("{small} came back with 2 cpus");
    assert!(
        health(&world).1.starts_with(&message),
        "{:?}",
        health(&world)
    );
    declare(&mut world, "shop", reserving(4, 1));
    assert_eq!(keepers(&world), [other]);
    assert_eq!(health(&world).0, Health::Healthy);
}

#[test]
fn capacity_that_others_use_is_reserved_once_it_is_free() {
    let mut world = World::new();
    let agent = world.agent(4, 4096);
    let [data, shop] = ["data", "shop"].map(|it| service_in(it, "web"));
    let workload = world.serve(&data, spec("a", 4));
    world.serve(&shop, spec("a", 4));
    let tasks = [0, 1, 2].map(|slot| world.launch(&data, slot, agent));
    declare(&mut world, "shop", reserving(3, 1));
    assert_eq!(health(&world).0, Health::Progressing);
    assert!(try_launch(&mut world, &data, 3, agent).is_some());
    let why = explain_demand(&world.state, &demand(1, workload, 1, 1));
    assert_eq!(why.reason, "Reserved");
    let message = format!("the capacity on {agent} is reserved for namespace shop");
    assert!(why.message.ends_with(&message), "{}", why.message);
    for task in &tasks[..2] {
        world.report_state(*task, TaskState::Finished);
    }
    assert_eq!(health(&world).0, Health::Healthy);
    assert!(try_launch(&mut world, &data, 3, agent).is_some());
    for slot in 0..3 {
        assert_eq!(try_launch(&mut world, &shop, slot, agent), None);
    }
}

#[test]
fn an_unplaced_demand_is_informed_of_reservations_for_others() {
    let mut world = World::new();
    let agent = world.agent(1, 4096);
    declare(&mut world, "shop", reserving(1, 1));
    let [data, shop] = ["data", "shop"].map(|it| world.serve(&service_in(it, "web"), spec("a", 2)));
    world.launch(&service_in("shop", "web"), 0, agent);
    let message = format!("the capacity on {agent} is reserved for namespace shop");
    for (workload, is_reported) in [(data, true), (shop, false)] {
        let why = explain_demand(&world.state, &demand(1, workload, 1, 1));
        assert_eq!(why.reason, "NoRoom");
        assert_eq!(
            why.message.ends_with(&message),
            is_reported,
            "{}",
            why.message
        );
    }
}

#[test]
fn no_task_moves_off_an_agent_with_a_reservation_for_it() {
    for (reserved, moves) in [(json!({}), 1), (reserving(4, 1), 0)] {
        let mut world = World::new();
        let [first, _] = [(); 2].map(|()| world.agent(4, 65_536));
        declare(&mut world, "shop", reserved);
        let shop = service_in("shop", "web");
        let mut web = spec("a", 4);
        web["update"] = json!({"maxUnavailable": 0, "maxSurge": 1});
        world.serve(&shop, web);
        for slot in 0..4 {
            let task = world.launch(&shop, slot, first);
            world.report_state(task, TaskState::Running);
        }
        assert_eq!(
            plan_moves(&world.state, RebalanceOptions::default()).len(),
            moves
        );
    }
}

#[test]
fn only_cluster_administrators_reserve_from_the_whole_cluster() {
    let world = World::new();
    let set = SetField {
        object: declaring("shop/checkout"),
        path: "/spec/reservations".to_owned(),
        value: json!([]),
    };
    let wanted = Command::SetField(set).required_role(&world.state);
    assert_eq!(wanted, Some((Role::Admin, AccessScope::ClusterWide)));
}

const PATHS: [&str; 4] = ["a", "a/b", "c", "d"];

/// The smaller one of each amount.
fn least(one: &Resources, other: &Resources) -> Resources {
    one.minus(&one.minus(other))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn no_launch_takes_capacity_reserved_for_others(
        steps in prop::collection::vec((0..6_u8, 0..PATHS.len(), 0..2_usize, 0..5_u64), 1..60)
    ) {
        let mut world = World::new();
        let agents = [(); 2].map(|()| world.agent(6, 65_536));
        let keys = PATHS.map(|path| service_in(path, "web"));
        for key in &keys {
            world.serve(key, spec("a", 40));
        }
        for (slot, (what, place, at, cpus)) in (0..).zip(steps) {
            let (key, agent) = (&keys[place], agents[at]);
            match what {
                0..=2 => {
                    let before = world.the_agent(agent);
                    if try_launch(&mut world, key, slot, agent).is_some() {
                        continue;
                    }
                    let after = world.the_agent(agent);
                    prop_assert!(after.description.resources.fits(&after.used));
                    let others = before.reservations.iter();
                    for other in others.filter(|it| !key.namespace.is_within(&it.namespace)) {
                        let open = other.resources.minus(&other.used);
                        let had = least(&open, &before.free_for(&other.namespace));
                        let has = after.free_for(&other.namespace);
                        prop_assert!(has.fits(&had), "{:?} of {:?} had {}", key, other, had);
                    }
                }
                3 => {
                    let live = world.state.live_tasks_of(world.workload(key)).next();
                    if let Some(task) = live.map(|task| task.id()) {
                        world.report_state(task, TaskState::Finished);
                    }
                }
                4 if cpus == 0 => declare(&mut world, PATHS[place], json!({})),
                _ => declare(&mut world, PATHS[place], reserving(cpus + 1, 1 + cpus % 2)),
            }
            for agent in world.state.agents.values() {
                let kept: Resources = agent.reservations.iter().map(|it| &it.resources).sum();
                prop_assert!(agent.description.resources.fits(&kept));
            }
        }
        prop_assert!(through_snapshot(&world.state) == world.state);
    }
}

#[test]
fn a_namespace_is_unhealthy_while_an_agent_of_its_reservation_takes_no_tasks() {
    let mut world = World::new();
    let agent = world.agent(4, 4096);
    declare(&mut world, "shop", reserving(3, 1));
    world.set_agent(agent, AgentState::Unreachable);
    let (health, reported) = health(&world);
    assert_eq!(health, Health::Degraded);
    assert!(
        reported.starts_with("agt_1 holds its reservation but"),
        "{reported}"
    );
}
