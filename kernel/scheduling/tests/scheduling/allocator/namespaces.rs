//! Declared namespaces: what their limits block, and how that is reported.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::id::AgentId;
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::request::{SetField, SetNamespace};
use kelson_model::resources::Resources;
use kelson_model::task::TaskState;
use kelson_scheduling::explain::explain_object;
use kelson_scheduling::round::RoundMemory;
use kelson_state::Reply;
use kelson_state::authz::AccessScope;
use kelson_state::command::Command;
use kelson_state::report::{explain_quota, object_status};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::leader::{Leader, offered};
use crate::support::world::{
    World, alone, desired, launch, ns, refused, service_in, spec, through_snapshot, with_volume,
};

/// The object that declares a namespace.
pub(crate) fn declaring(path: &str) -> ObjectKey {
    let (around, name) = path.rsplit_once('/').unwrap_or(("default", path));
    ObjectKey::new(NAMESPACE, ns(around), name)
}

pub(crate) fn declare(world: &mut World, path: &str, spec: Value) {
    world.commit(vec![desired(&declaring(path), spec)], Vec::new());
}

fn limit(cpus: u64) -> Value {
    json!({"limit": {"cpus": cpus.to_string()}})
}

/// Launches a task of one CPU, or returns why it is refused.
pub(crate) fn try_launch(
    world: &mut World,
    key: &ObjectKey,
    slot: u32,
    agent: AgentId,
) -> Option<String> {
    let object = world.object(key);
    let op = launch(object.workload.unwrap(), object.generation, slot, agent);
    let refusals = world.operate(key.namespace.as_str(), vec![op]);
    refusals.into_iter().next().map(|refusal| refusal.reason)
}

#[test]
fn a_limit_covers_all_child_namespaces_and_is_named_in_a_refusal() {
    let mut world = World::new();
    let agent = world.agent(10, 4096);
    declare(&mut world, "shop", limit(2));
    let [shop, checkout, data] = ["shop", "shop/checkout", "data"].map(|it| service_in(it, "web"));
    for key in [&shop, &checkout, &data] {
        world.serve(key, spec("a", 3));
    }
    let first = world.launch(&shop, 0, agent);
    world.launch(&checkout, 0, agent);
    assert_eq!(
        try_launch(&mut world, &checkout, 1, agent).as_deref(),
        Some("namespace shop uses 2 cpus of its quota of 2 cpus, and a task needs 1 cpus")
    );
    assert_eq!(try_launch(&mut world, &data, 0, agent), None);
    assert!(through_snapshot(&world.state) == world.state);
    world.report_state(first, TaskState::Finished);
    assert_eq!(try_launch(&mut world, &checkout, 1, agent), None);
}

#[test]
fn a_limit_lowered_below_usage_blocks_starts_and_is_reported() {
    let mut world = World::new();
    let agent = world.agent(10, 4096);
    let key = service_in("shop/checkout", "web");
    world.serve(&key, spec("a", 3));
    world.launch(&key, 0, agent);
    world.launch(&key, 1, agent);
    let shop = declaring("shop");
    let health = |world: &World| object_status(&world.state, &world.object(&shop)).health;
    declare(&mut world, "shop", limit(2));
    assert_eq!(health(&world), Health::Healthy);
    declare(&mut world, "shop", limit(1));
    assert_eq!(health(&world), Health::Degraded);
    let message = "namespace shop uses 2 cpus, which exceeds its quota of 1 cpus: no task starts there until usage drops";
    assert_eq!(
        try_launch(&mut world, &key, 2, agent).as_deref(),
        Some(message)
    );
    let memory = RoundMemory::default();
    let why = explain_object(&world.state, &memory, &shop, world.now).unwrap();
    assert_eq!((&*why[0].reason, &*why[0].message), ("Limit", message));
    let none = Resources::default();
    assert!(explain_quota(&world.state, &key.namespace, &none).is_some());
    // What no manifest declares has no limit.
    world.commit(Vec::new(), vec![shop.clone()]);
    assert!(explain_quota(&world.state, &key.namespace, &none).is_none());
    assert_eq!(try_launch(&mut world, &key, 2, agent), None);
}

#[test]
fn a_namespace_exists_while_it_has_objects_or_a_manifest_declares_it() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let is_there = |world: &World, expected: &[&str]| {
        let spaces: Vec<&str> = world.state.namespace_paths().into_iter().collect();
        assert_eq!(spaces, expected);
    };
    let web = service_in("shop/checkout", "web");
    for name in ["api", "web"] {
        world.serve(&service_in("shop/checkout", name), spec("a", 1));
    }
    is_there(&world, &["shop", "shop/checkout"]);
    declare(&mut world, "data", json!({}));
    is_there(&world, &["data", "shop", "shop/checkout"]);
    let task = world.launch(&web, 0, agent);
    let prune = ["api", "web"].map(|name| service_in("shop/checkout", name));
    world.commit(Vec::new(), prune.to_vec());
    is_there(&world, &["data", "shop", "shop/checkout"]);
    world.report_state(task, TaskState::Killed);
    is_there(&world, &["data"]);
    world.commit(Vec::new(), vec![declaring("data")]);
    is_there(&world, &[]);
}

#[test]
fn a_limit_filled_by_orphaned_volumes_is_reported() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let key = service_in("shop/data", "db");
    world.serve(&key, with_volume(spec("a", 1), 200));
    let task = world.launch(&key, 0, agent);
    world.report_state(task, TaskState::Running);
    declare(&mut world, "shop", json!({"limit": {"disk": "300Mi"}}));
    let shape = Resources::new(MilliCpus(0), Bytes(0), Bytes(200 << 20));
    let why = |world: &World| explain_quota(&world.state, &ns("shop"), &shape).unwrap();
    let full = why(&world).message;
    assert!(full.ends_with("a task needs 200Mi disk"), "{full}");
    world.commit(Vec::new(), vec![key]);
    world.report_state(task, TaskState::Killed);
    let text_line = format!("{full}; orphaned volumes use 200Mi of that: ");
    let message = why(&world).message;
    assert!(message.starts_with(&text_line), "{message}");
}

#[test]
fn a_manual_change_applies_and_is_drift_and_an_empty_one_is_refused() {
    let mut world = World::new();
    declare(&mut world, "shop", json!({"weight": 2}));
    let shop = declaring("shop");
    world.set_manually(&shop, "/spec/weight", json!(3));
    assert_eq!(world.state.weight_of("shop"), 3);
    assert_eq!(world.object(&shop).sync().to_string(), "OutOfSync");
    for (path, value) in [("/spec/weight", json!(0)), ("/spec/limit", json!("much"))] {
        let refusal = refused(world.set_manually(&shop, path, value));
        assert_eq!(refusal.code, Code::UnsettableField);
    }
    let weigh = |path: &str| {
        let namespace = ns(path);
        Command::SetNamespace(SetNamespace {
            namespace,
            weight: 7,
        })
    };
    assert_eq!(world.refused(weigh("shop")).code, Code::UnsettableField);
    world.done(weigh("data"));
    assert_eq!(world.state.weight_of("data"), 7);
    world.commit(Vec::new(), vec![shop]);
    assert_eq!(world.state.weight_of("shop"), 1);
}

#[test]
fn a_manual_guarantee_cannot_exceed_the_available_amount_and_an_excess_may_be_lowered() {
    let mut world = World::new();
    let sure = |cpus: &str| json!({"guarantee": {"cpus": cpus}});
    for (path, cpus) in [("shop", "10"), ("shop/a", "4"), ("shop/b", "6")] {
        declare(&mut world, path, sure(cpus));
    }
    let set = |world: &mut World, path: &str, cpus: &str| {
        world.set_manually(&declaring(path), "/spec/guarantee/cpus", json!(cpus))
    };
    let message =
        "namespace shop is guaranteed 10 cpus, but the guarantees within it total 11 cpus";
    let refusal = refused(set(&mut world, "shop/a", "5"));
    assert!(refusal.message.ends_with(message), "{refusal}");
    assert_eq!(refusal.code, Code::UnsettableField);
    refused(set(&mut world, "shop", "9"));
    refused(world.set_manually(&declaring("shop"), "/spec/limit", json!({"cpus": "9"})));
    // As another source may, which knows nothing of these.
    declare(&mut world, "shop/c", sure("3"));
    refused(set(&mut world, "shop/c", "4"));
    let lowered = set(&mut world, "shop/c", "2");
    assert!(matches!(lowered, Reply::Done { .. }), "{lowered:?}");
}

#[test]
fn only_an_administrator_of_the_parent_sets_the_limits_of_a_namespace() {
    let world = World::new();
    let wanted = |path: &str| {
        let set = SetField {
            object: declaring(path),
            path: "/spec/limit".to_owned(),
            value: json!({}),
        };
        Command::SetField(set).required_role(&world.state)
    };
    let shop = AccessScope::In(ns("shop"));
    assert_eq!(wanted("shop/checkout"), Some((Role::Admin, shop)));
    assert_eq!(
        wanted("shop"),
        Some((Role::Admin, AccessScope::ClusterWide))
    );
}

#[test]
fn nothing_takes_effect_before_every_member_supports_it() {
    let mut world = World::at(1);
    let agent = world.agent(10, 4096);
    let key = service_in("shop", "web");
    world.serve(&key, spec("a", 3));
    declare(&mut world, "shop", limit(0));
    assert_eq!(try_launch(&mut world, &key, 0, agent), None);
    world.raise(2);
    assert!(try_launch(&mut world, &key, 1, agent).is_some());
}

#[test]
fn a_demand_blocked_by_a_limit_gets_an_offer_once_it_is_raised() {
    let mut leader = Leader::new();
    let agent = leader.world.agent(10, 4096);
    declare(&mut leader.world, "shop", limit(2));
    leader.wanting("shop/checkout", 5);
    for (raised, offer) in [(2, 2), (3, 1)] {
        declare(&mut leader.world, "shop", limit(raised));
        let turn = leader.one();
        assert_eq!(offered(&turn), [(agent, offer)]);
        let workload = turn.request.offers[0].workload;
        leader.count(&turn, |request| {
            let slots = 0..offer;
            let ops = slots.map(|slot| alone(launch(workload, 1, slot + 10 * offer, agent)));
            request.operations = ops.collect();
        });
        leader.settle();
    }
}

const PATHS: [&str; 3] = ["a", "a/b", "a/b/c"];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn no_launch_goes_beyond_a_limit_at_any_level(
        steps in prop::collection::vec((0..4_u8, 0..PATHS.len(), 0..6_u64), 1..40)
    ) {
        let mut world = World::new();
        let agent = world.agent(100, 65_536);
        let keys = PATHS.map(|path| service_in(path, "web"));
        for key in &keys {
            world.serve(key, spec("a", 40));
        }
        for (slot, (what, place, cpus)) in (0..).zip(steps) {
            let key = &keys[place];
            match what {
                0 | 1 => {
                    if try_launch(&mut world, key, slot, agent).is_some() {
                        continue;
                    }
                    for path in key.namespace.ancestors() {
                        let declared = world.state.declared(path);
                        let most = declared.and_then(|spec| spec.limit.get("cpus"));
                        let held = world.state.usage_of(path).cpus.0;
                        prop_assert!(most.is_none_or(|most| held <= most), "{}: {}", path, held);
                    }
                }
                2 => {
                    let live = world.state.live_tasks_of(world.workload(key)).next();
                    if let Some(task) = live.map(|task| task.id()) {
                        world.report_state(task, TaskState::Finished);
                    }
                }
                _ => declare(&mut world, PATHS[place], limit(cpus)),
            }
        }
    }
}
