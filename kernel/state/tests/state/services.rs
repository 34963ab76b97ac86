//! Service names, virtual IPs, subsets and the readiness of endpoints.

use core::net::Ipv4Addr;

use kelson_model::address_range::AddressRange;
use kelson_model::agent::AgentState;
use kelson_model::discovery::ScopedName;
use kelson_model::object::ObjectKey;
use kelson_model::request::SetVirtualIpRange;
use kelson_model::task::{StopReason, TaskState};
use kelson_scheduler_api::{RefusalRow, StateWrite};
use kelson_state::command::{Command, CommitTurn};
use kelson_state::endpoints::{endpoints_of, explain_endpoints};
use kelson_state::record::ServiceRecord;
use serde_json::{Value, json};

use crate::support::world::{
    World, counted, desired, ns, seat, service, spec, through_snapshot, with_ports,
};

fn listening(instances: u64) -> Value {
    with_ports(spec("a", instances), json!([{"name": "http"}]))
}

fn record(world: &World, name: &str) -> Option<ServiceRecord> {
    world
        .state
        .services
        .get(&ScopedName::from_key(&service(name)))
        .cloned()
}

fn address(world: &World, name: &str) -> Option<Ipv4Addr> {
    record(world, name)?.address
}

fn set_range(world: &mut World, range: &str) {
    let range = range.parse().unwrap();
    world.done(Command::SetVirtualIpRange(SetVirtualIpRange { range }));
}

fn publish(world: &mut World, name: &str, subsets: &str) -> Vec<RefusalRow> {
    let write = StateWrite {
        group: 0,
        key: format!("of/{}/kelson.subsets", world.workload(&service(name)).0),
        value: Some(subsets.into()),
    };
    let turn = CommitTurn {
        writes: vec![write],
        ..world.turn(&seat("default"))
    };
    counted(world.apply(Command::CommitTurn(turn)))
}

fn explained(world: &World, key: &ObjectKey) -> String {
    format!("{:?}", explain_endpoints(&world.state, &world.object(key)))
}

/// Adds a service with a subset to the codec's sample state.
pub(crate) fn put_rows(world: &mut World) {
    world.serve(&service("named"), listening(1));
    assert!(publish(world, "named", r#"{"a": {"slots": [1]}}"#).is_empty());
}

#[test]
fn an_address_comes_with_version_3_and_survives_updates_snapshots_and_restores() {
    let mut world = World::at(2);
    world.serve(&service("web"), listening(2));
    world.serve(&service("portless"), spec("a", 1));
    publish(&mut world, "web", r#"{"early": {"slots": []}}"#);
    assert!(world.state.services.is_empty() && world.state.address_pool.is_none());
    assert!(
        world
            .state
            .service(&ScopedName::from_key(&service("web")))
            .is_some()
    );
    world.raise(3);
    let first = record(&world, "web").unwrap();
    assert!(AddressRange::default().is_assignable(first.address.unwrap()));
    assert!(first.subsets["early"].address.is_some());
    assert_eq!(record(&world, "portless"), None);
    world.serve(&service("web"), listening(0));
    let backup = through_snapshot(&world.state);
    world.serve(&service("later"), listening(1));
    let unknown_to_backup = address(&world, "later");
    world.state = backup.restored_as("another", 1000, &[]);
    world.serve(&service("other"), listening(1));
    assert_ne!(address(&world, "other"), unknown_to_backup);
    assert_eq!(record(&world, "web").as_ref(), Some(&first));

    world.serve(&service("web"), spec("a", 1));
    assert_eq!(record(&world, "web"), None);
    world.serve(&service("web"), listening(1));
    assert_ne!(address(&world, "web"), first.address);
}

#[test]
fn the_first_kind_with_ports_owns_a_name_and_passes_its_address_on() {
    let (mut world, duo) = (World::new(), ObjectKey::new("Duo", ns("default"), "web"));
    let older = world.serve(&duo, json!({"lead": spec("a", 1), "worker": spec("a", 1)}));
    world.serve(&service("web"), listening(1));
    let first = record(&world, "web").unwrap();
    world.serve(&duo, json!({"lead": spec("a", 1), "worker": listening(1)}));
    assert_eq!(record(&world, "web").as_ref(), Some(&first));
    assert!(explained(&world, &duo).contains("web.default.kelson.internal belongs to Service"));
    world.commit(Vec::new(), vec![service("web")]);
    let second = record(&world, "web").unwrap();
    assert_eq!((second.workload, second.address), (older, first.address));
}

#[test]
fn a_full_range_is_reported_and_recovers_when_an_address_is_released_or_the_range_grows() {
    let mut world = World::new();
    set_range(&mut world, "10.9.0.0/26");
    let all = (10..57).map(|it| desired(&service(&format!("s{it}")), listening(1)));
    world.commit(all.collect(), Vec::new());
    publish(&mut world, "s11", r#"{"a": {"slots": [0]}}"#);
    world.serve(&service("waiting"), listening(1));
    assert!(explained(&world, &service("waiting")).contains("no address left"));
    let released = address(&world, "s10").unwrap();
    world.commit(Vec::new(), vec![service("s10")]);
    assert_eq!(address(&world, "waiting"), Some(released));
    set_range(&mut world, "10.9.0.0/24");
    assert_eq!(address(&world, "waiting"), Some(released));
    assert!(
        record(&world, "s11").unwrap().subsets["a"]
            .address
            .is_some()
    );
    set_range(&mut world, "172.20.0.0/16");
    assert!(
        world
            .state
            .services
            .values()
            .all(|it| it.address.unwrap().octets()[0] == 172)
    );
}

#[test]
fn an_unusable_range_is_rejected_with_the_reason() {
    for (range, reason) in [
        ("10.0.0.0", "expected"),
        ("fd00::/16", "expected"),
        ("10.0.0.0/99", "prefix length"),
        ("10.1.2.3/16", "use 10.1.0.0/16"),
        ("127.0.0.0/16", "inside"),
        ("192.168.0.0/13", "inside"),
    ] {
        let error = range.parse::<AddressRange>().unwrap_err().to_string();
        assert!(error.contains(reason), "{range}: {error}");
    }
}

#[test]
fn a_subset_keeps_its_address_when_its_slots_change_and_an_invalid_one_is_rejected() {
    let mut world = World::new();
    world.serve(&service("db"), listening(2));
    publish(
        &mut world,
        "db",
        r#"{"primary": {"slots": [0]}, "old": {"slots": []}}"#,
    );
    let before = record(&world, "db").unwrap().subsets["primary"]
        .address
        .unwrap();
    publish(&mut world, "db", r#"{"primary": {"slots": [1]}}"#);
    for invalid in [
        "[",
        r#"{"a.b": {"slots": []}}"#,
        r#"{"a": {"slots": [], "address": "10.0.0.1"}}"#,
    ] {
        assert_eq!(publish(&mut world, "db", invalid).len(), 1, "{invalid}");
    }
    let subsets = record(&world, "db").unwrap().subsets;
    assert_eq!(
        (subsets.len(), subsets["primary"].address),
        (1, Some(before))
    );
    assert_eq!(subsets["primary"].slots, [1]);
}

#[test]
fn endpoints_on_lost_agents_get_traffic_only_while_there_is_no_alternative() {
    let (mut world, web) = (World::new(), service("web"));
    let ready = |world: &World| -> Vec<u32> {
        let all = endpoints_of(&world.state, &world.object(&web));
        all.iter()
            .filter(|it| it.is_ready)
            .map(|it| it.slot)
            .collect()
    };
    world.serve(&web, listening(2));
    assert!(explained(&world, &web).contains("no task with ports"));
    assert!(explained(&world, &web).contains("NoServicePort"));
    let agents = [(); 2].map(|()| world.agent(4, 1024));
    let tasks = [
        world.launch(&web, 0, agents[0]),
        world.launch(&web, 1, agents[1]),
    ];
    assert!(explained(&world, &web).contains("2 starting"));
    world.report_state(tasks[0], TaskState::Running);
    world.set_agent(agents[0], AgentState::Unreachable);
    assert!(explained(&world, &web).contains("EndpointsUnreachable"));
    assert_eq!(ready(&world), [0]);
    world.report_state(tasks[1], TaskState::Running);
    assert_eq!(ready(&world), [0, 1]);
    world.set_agent(agents[1], AgentState::Unreachable);
    assert_eq!(ready(&world), [0, 1]);
    world.kill(tasks[0], StopReason::Replaced);
    world.state = world.state.restored_as("another", 1000, &[]);
    assert_eq!(ready(&world), [1]);
}
