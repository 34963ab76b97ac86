//! ChangeWorkloadCa, and the names in the certificates of tasks.

use kelson_model::access::Role;
use kelson_model::capability::Capability;
use kelson_model::id::{AgentId, Index, TaskId};
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_model::task::TaskState;
use kelson_state::certificate_names::names_of;
use kelson_state::command::ChangeWorkloadCa::{Acknowledge, Advance, Create, Reseal, Rotate};
use kelson_state::command::{ChangeWorkloadCa, Command};
use kelson_state::record::SealedCa;
use serde_json::{Value, json};

use crate::support::world::{World, install, service, service_in, through_snapshot, volume_agent};

fn ca(name: &str) -> SealedCa {
    SealedCa {
        certificate: name.to_owned(),
        encrypted: format!("key of {name}"),
    }
}

fn command(change: ChangeWorkloadCa) -> Command {
    Command::ChangeWorkloadCa(Box::new(change))
}

pub(crate) fn rotate(name: &str) -> Command {
    command(Rotate(ca(name), Millis(10_000)))
}

fn world() -> (World, AgentId) {
    let (mut world, mut framework) = (World::new(), install("2"));
    framework.description.kinds[0].schema = json!({"$ref": "urn:kelson:template"});
    world.done(Command::InstallFramework(Box::new(framework)));
    let mut node = volume_agent(8, 8192);
    node.attributes
        .extend(Capability::ALL.iter().map(Capability::advertised));
    let agent = world.attach(node);
    (world, agent)
}

fn start(world: &mut World, agent: AgentId, key: &ObjectKey, mut spec: Value) -> TaskId {
    spec["run"] = json!({"command": "a", "certificate": {"path": "tls"}});
    world.serve(key, spec);
    world.launch(key, 0, agent)
}

fn trusted(world: &World) -> String {
    let ca = world.state.workload_ca.as_ref().unwrap();
    Vec::from_iter(ca.trusted().map(|it| it.1)).join(" ")
}

fn phase(world: &World) -> Index {
    world.state.workload_ca.as_ref().unwrap().phase
}

#[test]
fn a_phase_ends_only_after_each_agent_with_a_certificate_has_acknowledged_it() {
    let (mut world, agent) = world();
    world.agent(1, 64);
    start(&mut world, agent, &service("web"), json!({}));
    world.done(command(Create(ca("old"))));
    world.done(command(Create(ca("late"))));
    let mut earlier = phase(&world);
    world.done(rotate("new"));
    for (during, after) in [("old new", "new old"), ("new old", "new")] {
        let current = phase(&world);
        world.done(command(Acknowledge(agent, earlier)));
        world.done(command(Advance(current)));
        assert_eq!(Vec::from_iter(world.state.awaited_by_ca()), [agent]);
        world.done(command(Acknowledge(agent, current)));
        world.done(command(Advance(earlier)));
        assert_eq!(trusted(&world), during);
        assert!(through_snapshot(&world.state) == world.state);
        world.done(command(Advance(current)));
        assert_eq!(trusted(&world), after);
        earlier = current;
    }
}

#[test]
fn a_second_rotation_keeps_every_ca_that_has_issued_and_a_restore_keeps_them_all() {
    let (mut world, _) = world();
    for name in ["first", "unused", "second"] {
        world.done(rotate(name));
    }
    world.done(command(Advance(phase(&world))));
    world.done(rotate("third"));
    assert_eq!(trusted(&world), "second third first");
    let encrypted = "newer".to_owned();
    let resealed = SealedCa {
        encrypted,
        ..ca("third")
    };
    world.done(command(Reseal(resealed.clone())));
    let restored = world.state.restored_as("other", 1000, &[]);
    let stored = restored.workload_ca.as_deref().unwrap();
    assert_eq!(
        (&stored.issuer, &stored.next),
        (&ca("second"), &Some(resealed))
    );
}

#[test]
fn an_administrator_rotates_and_only_a_member_advances() {
    let needs = |command: Command| command.required_role(&World::new().state).unwrap().0;
    assert_eq!(needs(rotate("new")), Role::Admin);
    assert_eq!(needs(command(Advance(Index(1)))), Role::Member);
}

#[test]
fn only_the_agent_of_a_live_task_that_asks_for_a_certificate_gets_names() {
    let (mut world, agent) = world();
    let other = world.agent(1, 64);
    let task = start(&mut world, agent, &service("web"), json!({}));
    world.serve(&service("plain"), json!({"run": {"command": "a"}}));
    let plain = world.launch(&service("plain"), 0, agent);
    let names = names_of(&world.state, Some(agent), task).unwrap();
    assert_eq!(names.common_name, "web.default");
    let own = format!("tsk-{}.web.default.kelson-task.internal", task.0);
    assert_eq!(Vec::from_iter(names.hosts), [own]);
    assert_eq!(names_of(&world.state, Some(other), task), None);
    assert_eq!(names_of(&world.state, Some(agent), plain), None);
    world.report_state(task, TaskState::Failed);
    assert_eq!(names_of(&world.state, Some(agent), task), None);
}

#[test]
fn no_alias_or_namespace_spells_the_name_of_another_workload() {
    let (mut world, agent) = world();
    let mut hosts = |namespace: &str, aliases: Value| {
        let spec = json!({"ports": [{"name": "sql"}], "network": {"aliases": aliases}});
        let task = start(&mut world, agent, &service_in(namespace, "db"), spec);
        names_of(&world.state, None, task).unwrap().hosts
    };
    let own = hosts("shop/eu", json!(["sql"]));
    let expected = [
        "*.db.eu.shop.kelson-task.internal",
        "*.sql.eu.shop.kelson-task.internal",
        "0.db.eu.shop.kelson-task.internal",
        "db.eu.shop",
        "db.eu.shop.kelson.internal",
        "sql.eu.shop",
        "sql.eu.shop.kelson.internal",
        "tsk-1.db.eu.shop.kelson-task.internal",
    ];
    assert_eq!(Vec::from_iter(&own), expected);
    for (namespace, aliases) in [
        (
            "shop",
            json!(["db.eu", "db.eu.shop.kelson.internal", "sql"]),
        ),
        ("internal/kelson/shop/eu", json!(["sql"])),
    ] {
        assert!(hosts(namespace, aliases).is_disjoint(&own), "{namespace}");
    }
}

#[test]
fn a_container_has_its_host_name_and_its_kubernetes_names() {
    let (mut world, agent) = world();
    let network = json!({"resolvableHostname": true, "kubernetes": {"subdomain": "peers"}});
    let spec = json!({"ports": [{"name": "sql"}], "network": network});
    let task = start(&mut world, agent, &service_in("shop", "db"), spec);
    let hosts = names_of(&world.state, None, task).unwrap().hosts;
    for name in [
        "db.shop.svc",
        "db-0.shop",
        "db-0.peers.shop.svc.cluster.local",
    ] {
        assert!(hosts.contains(name), "{name} is not in {hosts:?}");
    }
    // This name is that of a host of the second workload too.
    let nested = service_in("shop/peers", "db");
    start(
        &mut world,
        agent,
        &nested,
        json!({"ports": [{"name": "sql"}]}),
    );
    let hosts = names_of(&world.state, None, task).unwrap().hosts;
    assert!(!hosts.contains("db-0.peers.shop"), "{hosts:?}");
}
