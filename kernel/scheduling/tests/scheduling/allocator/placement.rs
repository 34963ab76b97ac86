//! Placement: which agents are offered for a template, by its constraints and preferences.

use std::collections::BTreeMap;

use kelson_model::framework::Description;
use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::request::{DrainAgent, MoveTasks};
use kelson_model::task::TaskState;
use kelson_scheduler_api::{Demand, Operation, Placement, SeatId};
use kelson_scheduling::explain::explain_demand;
use kelson_state::command::{Command, CommitTurn, InstallFramework};
use serde_json::{Value, json};

use crate::leader::{Leader, offered};
use crate::support::world::{
    alone, component, counted, demand, install, kind, launch, ns, seat, service, service_in, spec,
    volume_agent, with_volume,
};

/// Agents `m0`, `m1`, … of four CPUs in these zones; an empty name means no zone.
fn with_zones(zones: &[&str]) -> Leader {
    let mut leader = Leader::new();
    for (at, zone) in zones.iter().enumerate() {
        let mut description = volume_agent(4, 4096);
        description.name = format!("m{at}");
        if !zone.is_empty() {
            let zone = ("zone".to_owned(), (*zone).to_owned());
            description.attributes.extend([zone]);
        }
        leader.world.attach(description);
    }
    leader
}

/// A Service of one-cpu tasks that are placed like this.
fn placed(name: &str, command: &str, placement: Value) -> (String, Value) {
    let mut spec = spec(command, 1);
    spec["placement"] = placement;
    (name.to_owned(), spec)
}

fn want(leader: &mut Leader, (name, spec): (String, Value), wanted: Demand) -> WorkloadId {
    let workload = leader.world.serve(&service(&name), spec);
    let generation = leader.world.object(&service(&name)).generation;
    let turn = CommitTurn {
        demand: Some(vec![Demand {
            workload,
            generation,
            ..wanted
        }]),
        ..leader.world.turn(&seat("default"))
    };
    counted(leader.world.apply(Command::CommitTurn(turn)));
    workload
}

fn some(count: u32) -> Demand {
    demand(1, WorkloadId(0), 0, count)
}

/// How many tasks fit the offer of each agent, by its index.
fn by_agent(leader: &mut Leader) -> BTreeMap<u64, u32> {
    let mut counts = BTreeMap::new();
    for turn in &leader.plan().turns {
        for (agent, count) in offered(turn) {
            *counts.entry(agent.0 - 1).or_default() += count;
        }
        leader.nothing(turn);
    }
    counts
}

fn offers_for(zones: &[&str], count: u32, placement: Value) -> Vec<(u64, u32)> {
    let mut leader = with_zones(zones);
    want(&mut leader, placed("web", "a", placement), some(count));
    by_agent(&mut leader).into_iter().collect()
}

fn one(constraint: Value) -> Value {
    json!({"constraints": [constraint]})
}

#[test]
fn agents_have_the_attributes_that_are_asked_for() {
    let zones = ["a", "b", "", "b"];
    let on = |constraint: Value| -> Vec<u64> {
        let offers = offers_for(&zones, 16, one(constraint));
        offers.into_iter().map(|(agent, _)| agent).collect()
    };
    assert_eq!(on(json!({"attribute": "zone", "is": "b"})), [1, 3]);
    assert_eq!(on(json!({"attribute": "zone", "like": "a*|c"})), [0]);
    assert_eq!(on(json!({"attribute": "zone", "unlike": "b"})), [0, 2]);
    assert_eq!(on(json!({"attribute": "machine", "is": "m2"})), [2]);
    assert_eq!(on(json!({"attribute": "disk", "is": "ssd"})), [0; 0]);
}

#[test]
fn constraints_on_all_tasks_hold_across_the_rows_of_a_demand() {
    let mut leader = with_zones(&["a", "a", "b"]);
    let (name, spec) = placed(
        "web",
        "a",
        one(json!({"attribute": "zone", "unique": true})),
    );
    let workload = leader.world.serve(&service(&name), spec);
    let turn = CommitTurn {
        demand: Some([1, 2, 3].map(|key| demand(key, workload, 1, 1)).into()),
        ..leader.world.turn(&seat("default"))
    };
    counted(leader.world.apply(Command::CommitTurn(turn)));
    assert_eq!(by_agent(&mut leader), [(0, 1), (2, 1)].into());
}

#[test]
fn why_reports_how_many_agents_each_reason_rules_out() {
    let mut leader = with_zones(&["a", "b", "b", "a", "a"]);
    let full = service("full");
    leader.world.serve(&full, spec("a", 4));
    for slot in 0..4 {
        leader.world.launch(&full, slot, AgentId(1));
    }
    let constraints = json!([
        {"attribute": "zone", "is": "a"},
        {"attribute": "machine", "unique": true},
    ]);
    let web = placed("web", "a", json!({"constraints": constraints}));
    let workload = want(&mut leader, web, some(1));
    for agent in [4, 5] {
        let slot = u32::try_from(agent).unwrap();
        leader.world.launch(&service("web"), slot, AgentId(agent));
    }
    let why = explain_demand(&leader.world.state, &demand(1, workload, 1, 1));
    let counts = "(zone is a rules out 2 agents, 1 agent without free capacity)";
    assert!(why.message.contains(counts), "{}", why.message);
}

#[test]
fn why_names_the_zone_that_is_full() {
    for (rule, value, agent) in [("groupBy", json!(1), 1), ("cluster", json!(true), 2)] {
        let mut world = with_zones(&["a", "b"]).world;
        let (_, web) = placed("web", "a", one(json!({"attribute": "zone", rule: value})));
        let workload = world.serve(&service("web"), web);
        world.launch(&service("web"), 0, AgentId(agent));
        world.serve(&service("full"), spec("a", 4));
        for slot in 0..5 - agent {
            world.launch(&service("full"), u32::try_from(slot).unwrap(), AgentId(2));
        }
        let why = explain_demand(&world.state, &demand(1, workload, 1, 1));
        let message = "; the next one has to go to zone b, where no agent has enough free capacity";
        assert!(why.message.contains(message), "{}", why.message);
    }
}

#[test]
fn why_reports_an_affinity_target_that_is_missing_or_has_no_task() {
    let mut world = with_zones(&["a"]).world;
    let with = one(json!({"attribute": "zone", "with": "Service/db"}));
    let workload = world.serve(&service("web"), placed("web", "a", with).1);
    for reported in [
        "; there is no Service/db in namespace default",
        "; Service/db has no task",
    ] {
        let why = explain_demand(&world.state, &demand(1, workload, 1, 1));
        assert!(why.message.ends_with(reported), "{}", why.message);
        world.serve(&service("db"), spec("a", 1));
    }
}

#[test]
fn a_value_has_no_more_tasks_than_it_may() {
    let zones = ["a", "a", "b", ""];
    let each = |constraint| offers_for(&zones, 16, one(constraint));
    let machines = json!({"attribute": "machine", "unique": true});
    assert_eq!(each(machines), [(0, 1), (1, 1), (2, 1), (3, 1)]);
    let most = json!({"attribute": "zone", "maxPer": 3});
    let offers = each(most);
    let of_a: u32 = offers
        .iter()
        .filter(|(at, _)| *at < 2)
        .map(|(_, n)| n)
        .sum();
    let of_b: u32 = offers
        .iter()
        .filter(|(at, _)| *at == 2)
        .map(|(_, n)| n)
        .sum();
    assert_eq!((of_a, of_b), (3, 3));
    assert!(offers.iter().all(|(at, _)| *at != 3), "it has no zone");
}

#[test]
fn tasks_of_one_cluster_go_where_all_fit() {
    let zones = ["a", "b", "b", "c", "c", "c"];
    let same = json!({"attribute": "zone", "cluster": true});
    let offers = offers_for(&zones, 7, one(same.clone()));
    assert_eq!(offers.iter().map(|(_, count)| count).sum::<u32>(), 7);
    assert!(
        offers.iter().all(|(at, _)| (1..3).contains(at)),
        "{offers:?}"
    );
    // If no value fits all, the one with the most capacity gets what fits.
    let offers = offers_for(&zones, 20, one(same));
    assert_eq!(offers, [(3, 4), (4, 4), (5, 4)]);
}

#[test]
fn a_cluster_goes_where_the_other_constraints_let_all_fit() {
    let constraints = json!({"constraints": [
        {"attribute": "zone", "cluster": true}, {"attribute": "machine", "unique": true},
    ]});
    let offers = offers_for(&["a", "b", "b", "b"], 3, constraints);
    assert_eq!(offers, [(1, 1), (2, 1), (3, 1)]);
}

#[test]
fn the_first_task_of_a_new_version_goes_where_all_of_its_cluster_can_follow() {
    let mut leader = with_zones(&["a", "b", "b", "b", "c", "c"]);
    let same = one(json!({"attribute": "zone", "cluster": true}));
    let version = |command: &str| {
        let (name, mut spec) = placed("web", command, same.clone());
        spec["instances"] = json!(6);
        (name, spec)
    };
    leader.world.serve(&service("web"), version("old").1);
    for slot in 0..6 {
        let agent = AgentId(2 + u64::from(slot) % 3);
        leader.world.launch(&service("web"), slot, agent);
    }
    want(&mut leader, version("new"), some(1));
    let agents: Vec<u64> = by_agent(&mut leader).into_keys().collect();
    assert!(matches!(agents[..], [1..=3]), "{agents:?}");
}

#[test]
fn tasks_are_spread_evenly_and_a_full_value_blocks_the_others() {
    let even = json!({"attribute": "zone", "groupBy": 1});
    let offers = offers_for(&["a", "a", "a", "b"], 6, one(even.clone()));
    let of_b: u32 = offers
        .iter()
        .filter(|(at, _)| *at == 3)
        .map(|(_, n)| n)
        .sum();
    assert_eq!((offers.iter().map(|(_, n)| n).sum::<u32>(), of_b), (6, 3));
    // Zone b fits four.
    let offers = offers_for(&["a", "a", "a", "b"], 12, one(even));
    assert_eq!(offers.iter().map(|(_, n)| n).sum::<u32>(), 9);
}

#[test]
fn a_drained_zone_does_not_block_the_others() {
    let mut leader = with_zones(&["a", "b", "c"]);
    let even = one(json!({"attribute": "zone", "groupBy": 1}));
    let (name, web) = placed("web", "a", even);
    leader.world.serve(&service(&name), web.clone());
    for slot in 0..3 {
        let agent = AgentId(u64::from(slot) + 1);
        leader.world.launch(&service(&name), slot, agent);
    }
    leader.world.done(Command::DrainAgent(DrainAgent {
        agent: AgentId(3),
        reason: String::new(),
        deadline: None,
    }));
    want(&mut leader, (name, web), some(4));
    assert_eq!(by_agent(&mut leader), BTreeMap::from([(0, 2), (1, 2)]));
}

#[test]
fn an_ineligible_zone_is_no_reason_to_wait_for_another() {
    let mut leader = with_zones(&["a", "b", "c"]);
    let (name, web) = placed(
        "web",
        "a",
        json!({"constraints": [
            {"attribute": "machine", "unlike": "m2"}, {"attribute": "zone", "groupBy": 1},
        ]}),
    );
    let workload = leader.world.serve(&service(&name), web);
    leader.world.launch(&service(&name), 0, AgentId(1));
    leader.world.launch(&service(&name), 1, AgentId(2));
    let why = explain_demand(&leader.world.state, &demand(1, workload, 1, 1));
    assert_eq!(why.reason, "Waiting", "{}", why.message);
}

#[test]
fn unique_counts_the_tasks_of_every_version() {
    let unique = one(json!({"attribute": "machine", "unique": true}));
    let mut leader = with_zones(&["a", "a"]);
    let workload = want(&mut leader, placed("web", "a", unique.clone()), some(2));
    let turn = leader.one();
    let launches: Vec<Operation> = (0..)
        .zip(offered(&turn))
        .map(|(slot, (agent, _))| alone(launch(workload, 1, slot, agent)))
        .collect();
    assert_eq!(launches.len(), 2);
    leader.count(&turn, |request| {
        request.operations = launches;
        request.demand = Some(vec![demand(1, workload, 1, 1)]);
    });
    assert_eq!(by_agent(&mut leader), BTreeMap::new());
    want(&mut leader, placed("web", "b", unique), some(1));
    assert_eq!(by_agent(&mut leader), BTreeMap::new());
}

#[test]
fn a_task_that_is_to_move_off_is_not_in_the_way_of_its_successor() {
    let drain = |_: TaskId| {
        Command::DrainAgent(DrainAgent {
            agent: AgentId(1),
            reason: String::new(),
            deadline: None,
        })
    };
    let notice = |task: TaskId| Command::MoveTasks(MoveTasks { tasks: vec![task] });
    let successor = |zones: &[&str], constraint: &Value, leave: &dyn Fn(TaskId) -> Command| {
        let mut leader = with_zones(zones);
        let (name, web) = placed("web", "a", one(constraint.clone()));
        leader.world.serve(&service(&name), web.clone());
        let task = leader.world.launch(&service(&name), 0, AgentId(1));
        leader.world.done(leave(task));
        want(&mut leader, (name, web), some(1));
        by_agent(&mut leader)
    };
    let unique = json!({"attribute": "zone", "unique": true});
    let cluster = json!({"attribute": "zone", "cluster": true});
    let elsewhere = BTreeMap::from([(1, 1)]);
    for leave in [&drain as &dyn Fn(TaskId) -> Command, &notice] {
        assert_eq!(successor(&["a", "a"], &unique, leave), elsewhere);
        assert_eq!(successor(&["a", "b"], &cluster, leave), elsewhere);
    }
}

#[test]
fn a_slot_with_a_volume_counts_where_that_is_whatever_becomes_of_its_task() {
    let mut leader = with_zones(&["a", "a", "a"]);
    let unique = one(json!({"attribute": "machine", "unique": true}));
    let web = |command: &str| {
        let (name, spec) = placed("web", command, unique.clone());
        (name, with_volume(spec, 64))
    };
    leader.world.serve(&service("web"), web("a").1);
    let task = leader.world.launch(&service("web"), 0, AgentId(1));
    let others = BTreeMap::from([(1, 1), (2, 1)]);
    want(&mut leader, web("a"), some(4));
    assert_eq!(by_agent(&mut leader), others);
    leader.world.report_state(task, TaskState::Failed);
    want(&mut leader, web("a"), some(5));
    assert_eq!(by_agent(&mut leader), others, "its next task goes there");
    want(&mut leader, web("b"), some(4));
    assert_eq!(by_agent(&mut leader), others, "and that of a newer version");
}

#[test]
fn tasks_go_to_or_keep_away_from_those_of_another_workload() {
    let agents = |constraint: Value| -> Vec<u64> {
        let mut leader = with_zones(&["a", "a", "b"]);
        let cache = leader.world.serve(&service("cache"), spec("c", 1));
        let turn = CommitTurn {
            operations: vec![alone(launch(cache, 1, 0, AgentId(1)))],
            ..leader.world.turn(&seat("default"))
        };
        counted(leader.world.apply(Command::CommitTurn(turn)));
        want(&mut leader, placed("web", "a", one(constraint)), some(16));
        by_agent(&mut leader).into_keys().collect()
    };
    let cache = "Service/cache";
    assert_eq!(agents(json!({"attribute": "zone", "with": cache})), [0, 1]);
    assert_eq!(agents(json!({"attribute": "zone", "without": cache})), [2]);
    assert_eq!(
        agents(json!({"attribute": "machine", "without": cache})),
        [1, 2]
    );
    assert_eq!(
        agents(json!({"attribute": "zone", "with": "Service/none"})),
        [0; 0]
    );
}

#[test]
fn a_demand_with_affinity_to_a_task_of_another_framework_gets_an_offer_once_that_exists() {
    let mut leader = with_zones(&["a", "a"]);
    let caches = InstallFramework {
        key: ObjectKey::new("Framework", ns("default"), "caches"),
        component: component("caches"),
        description: Description {
            name: "caches".to_owned(),
            version: "1".to_owned(),
            kinds: vec![kind("Cache", &[""])],
            config_schema: None,
        },
        ..install("1")
    };
    let caching = SeatId {
        framework: caches.key.clone(),
        namespace: ns("default"),
    };
    leader
        .world
        .done(Command::InstallFramework(Box::new(caches)));
    let near = one(json!({"attribute": "machine", "with": "Cache/c"}));
    want(&mut leader, placed("web", "a", near), some(1));
    leader.settle();
    let key = ObjectKey::new("Cache", ns("default"), "c");
    let cache = leader.world.serve(&key, spec("c", 1));
    let turn = CommitTurn {
        demand: Some(vec![demand(1, cache, 1, 1)]),
        ..leader.world.turn(&caching)
    };
    counted(leader.world.apply(Command::CommitTurn(turn)));
    let turn = leader.one();
    let offers = offered(&turn);
    leader.count(&turn, |request| {
        request.operations = vec![alone(launch(cache, 1, 0, offers[0].0))];
        request.demand = Some(Vec::new());
    });
    let round = leader.plan();
    let mut turns = round.turns.iter();
    let web = turns.find(|turn| turn.request.seat == seat("default"));
    assert_eq!(offered(web.unwrap()), offers);
}

#[test]
fn a_task_placed_since_an_offer_makes_a_conflicting_launch_fail() {
    let mut leader = with_zones(&["a", "a"]);
    let without = json!({"attribute": "machine", "without": "Service/db"});
    let (name, web) = placed("web", "a", one(without));
    let workload = leader.world.serve(&service(&name), web);
    leader.world.serve(&service("db"), spec("d", 1));
    leader.world.launch(&service("db"), 0, AgentId(1));
    let mut refusals = |agent: u64| -> Vec<String> {
        let op = launch(workload, 1, 0, AgentId(agent));
        let refused = leader.world.operate("default", vec![op]).into_iter();
        refused.map(|refusal| refusal.reason).collect()
    };
    let why = "machine without Service/db rules out agt_1";
    assert_eq!(refusals(1), [why]);
    assert_eq!(refusals(2), [""; 0]);
}

#[test]
fn preferences_count_in_their_order_and_forbid_nothing() {
    let prefer = json!({"preferences": [
        {"attribute": "zone", "is": "b"}, {"attribute": "machine", "is": "m0"},
    ]});
    let first = |count| offers_for(&["a", "a", "b"], count, prefer.clone());
    assert_eq!(first(1), [(2, 1)]);
    assert_eq!(first(2), [(0, 1), (2, 1)]);
    assert_eq!(first(12), [(0, 4), (1, 4), (2, 4)]);
}

#[test]
fn tasks_that_prefer_to_be_apart_avoid_those_offered_with_them() {
    let zones = ["a", "a", "b", "b", "c"];
    let apart = json!({"attribute": "zone", "without": "Service/web"});
    let offers =
        |count, preferences: Value| offers_for(&zones, count, json!({"preferences": preferences}));
    assert_eq!(offers(3, json!([apart])), [(0, 1), (2, 1), (4, 1)]);
    assert_eq!(
        offers(20, json!([apart])),
        [0, 1, 2, 3, 4].map(|it| (it, 4))
    );
    let in_b = json!({"attribute": "zone", "is": "b"});
    assert_eq!(offers(2, json!([in_b, apart])), [(2, 1), (3, 1)]);
    assert_eq!(offers(2, json!([apart, in_b])), [(0, 1), (2, 1)]);
}

#[test]
fn however_many_ask_for_different_agents_each_gets_all_that_it_wants() {
    let mut leader = Leader::new();
    for _ in 0..140 {
        leader.world.agent(1, 1024);
    }
    for at in 0..70 {
        let namespace = format!("n{at}");
        let unlike = json!({"attribute": "machine", "unlike": namespace});
        let (name, web) = placed("web", "a", one(unlike));
        let workload = leader.world.serve(&service_in(&namespace, &name), web);
        let turn = CommitTurn {
            demand: Some(vec![demand(1, workload, 1, 2)]),
            ..leader.world.turn(&seat(&namespace))
        };
        counted(leader.world.apply(Command::CommitTurn(turn)));
    }
    let turns = leader.plan().turns;
    let counts = turns.iter().flat_map(offered).map(|(_, count)| count);
    assert_eq!(counts.sum::<u32>(), 140);
}

#[test]
fn a_large_workload_goes_to_fifty_agents_at_the_least_and_each_takes_its_share() {
    let counts = |wanted| -> Vec<u32> {
        let offers = offers_for(&["a"; 60], wanted, json!({})).into_iter();
        offers.map(|(_, count)| count).collect()
    };
    assert_eq!(counts(51), [1; 51]);
    assert_eq!(counts(100), [2; 50]);
    assert_eq!(counts(120), [2; 60]);
}

#[test]
fn packed_tasks_fill_one_agent_after_the_other() {
    let mut leader = with_zones(&["a", "a", "a"]);
    let wanted = Demand {
        placement: Placement::Pack,
        ..some(6)
    };
    want(&mut leader, placed("web", "a", json!({})), wanted);
    let offers: Vec<u32> = by_agent(&mut leader).into_values().collect();
    assert!(offers == [4, 2] || offers == [2, 4], "{offers:?}");
}

#[test]
fn a_seat_that_wants_a_choice_is_offered_more_agents_from_uncontended_capacity() {
    let offers_beside = |others: u32| -> Vec<u32> {
        let mut leader = with_zones(&["a"; 4]);
        leader.wanting("shop", others);
        let choosing = Demand {
            choices: 3,
            ..some(1)
        };
        want(&mut leader, placed("web", "a", json!({})), choosing);
        let round = leader.plan();
        let mut turns = round.turns.iter();
        let turn = turns.find(|turn| turn.request.seat == seat("default"));
        let offers = offered(turn.unwrap()).into_iter();
        offers.map(|(_, count)| count).collect()
    };
    assert_eq!(offers_beside(1), [1, 1, 1]);
    // There is capacity for 16.
    assert_eq!(offers_beside(15), [1]);
}

#[test]
fn a_constraint_on_all_tasks_together_leaves_no_choice() {
    let mut leader = with_zones(&["a"; 4]);
    let unique = one(json!({"attribute": "zone", "unique": true}));
    let choosing = Demand {
        choices: 3,
        ..some(1)
    };
    want(&mut leader, placed("web", "a", unique), choosing);
    assert_eq!(by_agent(&mut leader).len(), 1);
}
