//! Address blocks, task addresses, aliases and host ports.

use kelson_state::version::CLUSTER_VERSION;
use std::collections::BTreeSet;
use std::net::IpAddr;

use kelson_model::agent::AgentState;
use kelson_model::capability::Capability;
use kelson_model::code::Code;
use kelson_model::discovery::{HOST_ID, ScopedName};
use kelson_model::id::{AgentId, TaskId};
use kelson_model::node_health::ConditionKind;
use kelson_model::object::{DesiredObject, Health, ObjectKey, RolloutState};
use kelson_model::policy::Direction;
use kelson_model::policy_check::{Directory, Flow, Verdict};
use kelson_model::request::{DeclareGone, SetVirtualIpRange};
use kelson_model::task::TaskState;
use kelson_model::task_network::{Block, GROUP};
use kelson_model::template::Protocol;
use kelson_scheduler_api::Op;
use kelson_state::command::{Command, RecordUnknownTasks};
use kelson_state::endpoints::service_view;
use kelson_state::policy::{identity_of, tasks_behind};
use kelson_state::report::object_status;
use serde_json::{Value, json};

use crate::support::sources::{accept, declaring};
use crate::support::world::{
    SOURCE, World, desired, install, launch, ns, service, service_in, spec, through_snapshot,
    volume_agent, with_ports, with_volume,
};

fn world() -> World {
    with_web(World::new())
}

fn with_web(mut world: World) -> World {
    let mut framework = install("2");
    framework.description.kinds[0].schema = json!({"$ref": "urn:kelson:template"});
    world.done(Command::InstallFramework(Box::new(framework)));
    world.serve(&service("web"), container(&[]));
    world
}

fn container(aliases: &[&str]) -> Value {
    json!({"run": {"image": "a"}, "network": {"aliases": aliases}})
}

fn attach(world: &mut World) -> AgentId {
    let mut node = volume_agent(1000, 1 << 20);
    node.address = "192.168.0.1".to_owned();
    node.attributes
        .extend(Capability::ALL.iter().map(Capability::advertised));
    node.attributes
        .insert(HOST_ID.to_owned(), "host".to_owned());
    world.attach(node)
}

fn cluster(network: &Value) -> Vec<DesiredObject> {
    vec![desired(
        &ObjectKey::new("Cluster", ns("default"), "network"),
        json!({"network": network}),
    )]
}

/// Returns how many of the launches were refused.
fn launch_many(world: &mut World, agent: AgentId, count: u32) -> usize {
    let workload = world.workload(&service("web"));
    world
        .operate(
            "default",
            (0..count)
                .map(|slot| launch(workload, 1, slot, agent))
                .collect(),
        )
        .len()
}

fn start(world: &mut World, agent: AgentId) -> (TaskId, Option<IpAddr>) {
    let task = world.launch(&service("web"), 0, agent);
    (task, world.state.task_address(task))
}

pub(crate) fn unmanaged(agent: AgentId, task: u64, address: Option<IpAddr>) -> Command {
    Command::RecordUnknownTasks(RecordUnknownTasks {
        agent,
        incarnation: 1,
        tasks: vec![(TaskId(task), "web.2 of Service default/web".to_owned())],
        addresses: Vec::from_iter(address.map(|it| (TaskId(task), it))),
    })
}

/// Adds a row to each table of the task network.
pub(crate) fn put_rows(world: &mut World) {
    world.commit(cluster(&json!({})), Vec::new());
    let agent = attach(world);
    world.done(unmanaged(agent, 9000, Some([10, 216, 0, 2].into())));
}

#[test]
fn containers_of_a_new_cluster_get_addresses_and_a_group_shares_one() {
    let mut world = world();
    let agent = attach(&mut world);
    let (first, address) = start(&mut world, agent);
    let view = service_view(&world.state, &world.object(&service("web")));
    assert!(address.is_some() && view.virtual_ip.is_some() && view.problems.is_empty());
    assert_eq!(view.endpoints[0].task_address, address);
    world.report_state(first, TaskState::Finished);
    world.serve(&service("process"), spec("a", 1));
    world.launch(&service("process"), 0, agent);
    assert!(world.state.task_addresses.is_empty());

    let launches = ["a", "a", "b"].map(|group| {
        let mut op = launch(world.workload(&service("web")), 1, 0, agent);
        if let Op::Launch { environment, .. } = &mut op {
            environment.insert(GROUP.to_owned(), group.to_owned());
        }
        op
    });
    assert!(world.operate("default", launches.into()).is_empty());
    let block = Block::of(address.unwrap());
    assert!(
        world
            .state
            .task_addresses
            .values()
            .copied()
            .eq([3, 3, 4].map(|it| block.address(it)))
    );
    assert!(through_snapshot(&world.state) == world.state);
}

#[test]
fn turning_addresses_on_moving_the_range_and_turning_them_off_touch_no_task() {
    let mut world = World::at(3);
    world.raise(CLUSTER_VERSION);
    let mut world = with_web(world);
    let agent = attach(&mut world);
    let mut tasks = vec![start(&mut world, agent)];
    for network in [
        json!({}),
        json!({"range": "172.20.0.0/24"}),
        json!({"taskAddresses": false}),
    ] {
        world.commit(cluster(&network), Vec::new());
        tasks.push(start(&mut world, agent));
    }
    assert_eq!(
        [tasks[0].1, tasks[2].1, tasks[3].1],
        [None, Some([172, 20, 0, 2].into()), None]
    );
    assert_eq!(world.state.blocks_of(agent).len(), 2);
    assert!(!world.state.has_upgrades());
    for (task, address) in tasks {
        assert_eq!(
            (world.task(task).assignment, world.state.task_address(task)),
            (1, address)
        );
        world.report_state(task, TaskState::Finished);
    }
    assert!(world.state.block_leases.is_empty() && world.state.services.is_empty());
}

#[test]
fn blocks_follow_demand_and_a_full_range_is_a_node_condition() {
    let mut world = world();
    world.commit(cluster(&json!({"range": "10.9.0.0/23"})), Vec::new());
    let busy = attach(&mut world);
    assert_eq!(launch_many(&mut world, busy, 503), 1);
    let late = attach(&mut world);
    assert!(
        [busy, late]
            .iter()
            .all(|it| world.the_agent(*it).lacks_addresses())
    );
    for task in (100..=502).map(TaskId) {
        world.report_state(task, TaskState::Finished);
    }
    for agent in [busy, late] {
        assert!(
            world.state.blocks_of(agent).len() == 1 && !world.the_agent(agent).lacks_addresses()
        );
    }
    world.set_agent(busy, AgentState::Unreachable);
    world.done(Command::DeclareGone(DeclareGone { agent: busy }));
    assert_eq!(world.state.blocks_of(busy), []);
}

#[test]
fn settings_that_would_break_the_cluster_are_refused() {
    let mut world = world();
    attach(&mut world);
    attach(&mut world);
    for (network, expected) in [
        (
            json!({"range": "10.208.0.0/12"}),
            "overlaps the virtual IP range",
        ),
        (
            json!({"range": "192.168.0.0/16"}),
            "contains the address of agt_1",
        ),
        (json!({"range": "10.9.0.0/24"}), "only 1 of 2 nodes"),
        (json!({"range": "10.9.0.0/25"}), "smaller than"),
        (
            json!({"encryption": "wireguard"}),
            "agt_1 (machine) cannot encrypt",
        ),
    ] {
        let accept = world.stage(SOURCE, cluster(&network), Vec::new());
        let refusal = world.refused(accept);
        assert!(refusal.message.contains(expected), "{refusal:?}");
    }
}

#[test]
fn the_default_range_yields_to_virtual_ips_unless_it_is_declared_or_in_use() {
    for (is_declared, is_used) in [(false, false), (true, false), (false, true)] {
        let mut world = world();
        let agent = attach(&mut world);
        let range = "10.216.0.0/13".parse().unwrap();
        let command = Command::SetVirtualIpRange(SetVirtualIpRange { range });
        if is_declared {
            world.commit(cluster(&json!({})), Vec::new());
        } else if is_used {
            start(&mut world, agent);
        } else {
            world.done(command);
            assert!(!range.contains(start(&mut world, agent).1.unwrap()));
            continue;
        }
        assert_eq!(world.refused(command).code, Code::BadNetwork);
    }
}

#[test]
fn a_node_that_joins_without_wireguard_gets_no_tasks() {
    let mut world = world();
    world.commit(cluster(&json!({"encryption": "wireguard"})), Vec::new());
    let (remote, on_loopback) = (attach(&mut world), world.agent(1, 64));
    let kinds = [remote, on_loopback].map(|it| world.the_agent(it).pressure().map(|it| it.kind));
    assert_eq!(kinds, [Some(ConditionKind::EncryptionUnavailable), None]);
    assert_eq!(launch_many(&mut world, remote, 1), 1);
    world.commit(Vec::new(), vec![cluster(&json!({})).remove(0).key]);
    assert!(world.state.network_settings().is_encrypted());
}

#[test]
fn a_restored_cluster_avoids_the_addresses_of_lost_entries() {
    let mut world = world();
    let agent = attach(&mut world);
    let backup = world.state.clone();
    launch_many(&mut world, agent, 300);
    let lost = Vec::from_iter((*world.state.task_addresses).clone());
    world.state = through_snapshot(&backup.restored_as("new", 1000, &[]));
    assert_eq!(world.state.task_network().id, backup.task_network().id);
    let newcomer = attach(&mut world);
    world.set_agent(agent, AgentState::Ready);
    let tasks = lost.iter().map(|it| (it.0, String::new())).collect();
    world.done(Command::RecordUnknownTasks(RecordUnknownTasks {
        agent,
        incarnation: 1,
        tasks,
        addresses: lost.clone(),
    }));
    assert!(
        lost.iter()
            .all(|it| world.state.blocks_of(agent).contains(&Block::of(it.1)))
    );
    assert_eq!(
        [agent, newcomer].map(|it| launch_many(&mut world, it, 300)),
        [0, 0]
    );
    assert_eq!(
        BTreeSet::from_iter(world.state.task_addresses.values()).len(),
        900
    );
    world.done(unmanaged(agent, 1, Some(lost[0].1)));
    assert_eq!(world.state.task_addresses.len(), 601);
}

#[test]
fn an_alias_has_one_owner_in_a_namespace_and_restarts_no_task() {
    let mut world = world();
    let alias = ScopedName::from_key(&service("app"));
    let templates = |world: &World| {
        world
            .object(&service("web"))
            .history
            .last()
            .unwrap()
            .template_ids
            .clone()
    };
    let before = templates(&world);
    world.serve(&service("web"), container(&["app"]));
    assert_eq!(templates(&world), before);
    world.serve(&service_in("shop", "other"), container(&["app"]));
    for (name, aliases) in [("other", &["app"][..]), ("other", &["web"]), ("app", &[])] {
        let accept = world.stage(
            SOURCE,
            vec![desired(&service(name), container(aliases))],
            Vec::new(),
        );
        let refusal = world.refused(accept);
        assert!(
            refusal
                .message
                .contains(&format!("also used by {}", service("web"))),
            "{refusal:?}"
        );
    }
    world.commit(
        vec![
            desired(&service("other"), container(&["app"])),
            desired(&service("web"), container(&[])),
        ],
        Vec::new(),
    );
    assert_eq!(
        world.state.alias_target(&alias),
        Some(alias.sibling("other"))
    );
}

#[test]
fn a_slot_with_a_volume_keeps_its_host_port_while_others_come_and_go() {
    let mut world = world();
    let (agent, plain) = (
        attach(&mut world),
        with_ports(spec("a", 1), json!([{"name": "a"}])),
    );
    world.serve(&service("db"), with_volume(plain.clone(), 1));
    world.serve(&service("api"), plain);
    let ports = ["db", "api", "api", "api", "api", "db"].map(|name| {
        let task = world.launch(&service(name), 0, agent);
        world.report_state(task, TaskState::Running);
        world.report_state(task, TaskState::Finished);
        world.task(task).ports["a"] - 20_000
    });
    // The last port is left to the agent while another is free.
    assert_eq!(ports, [0, 1, 2, 1, 2, 0]);
}

#[test]
fn one_number_serves_tcp_and_udp() {
    let mut world = world();
    let agent = attach(&mut world);
    let ports =
        json!([{"name": "a", "port": 20_001, "protocol": "udp"}, {"name": "b", "port": 20_001}]);
    world.serve(&service("dns"), with_ports(spec("a", 1), ports));
    let task = world.launch(&service("dns"), 0, agent);
    assert_eq!(world.seen(task).port_numbers(), [20_001; 2]);
    assert_eq!(world.the_agent(agent).free_ports(), 3);
    world.report_state(task, TaskState::Finished);
    assert_eq!(world.the_agent(agent).free_ports(), 4);
}

#[test]
fn a_rootless_node_that_joins_inside_the_range_is_reported() {
    let mut world = world();
    world.commit(cluster(&json!({"range": "192.168.0.0/16"})), Vec::new());
    let agent = attach(&mut world);
    assert!(
        world
            .the_agent(agent)
            .conditions()
            .any(|it| it.reason == "RangeOverlap")
    );
}

#[test]
fn a_headless_workload_across_rootless_nodes_is_degraded() {
    let (mut world, key) = (world(), service("db"));
    let workload = world.serve(
        &key,
        json!({"run": {"image": "a"}, "network": {"headless": true}}),
    );
    let healthy = Op::SetStatus {
        workload,
        generation: 1,
        health: Health::Healthy,
        rollout: RolloutState::Complete,
        reason: String::new(),
        message: String::new(),
    };
    assert!(world.operate("default", vec![healthy]).is_empty());
    let [alone, split] = [0, 1].map(|slot| {
        let agent = attach(&mut world);
        let task = world.launch(&key, slot, agent);
        world.report_state(task, TaskState::Running);
        object_status(&world.state, &world.object(&key))
    });
    assert_eq!(
        [alone.health, split.health],
        [Health::Healthy, Health::Degraded]
    );
    assert_eq!(split.reason.as_deref(), Some("NoTunnel"));
}

#[test]
fn a_preview_reaches_only_itself_the_outside_and_what_its_fleet_allows() {
    let mut world = world();
    let agent = attach(&mut world);
    let fleet = json!({"overlay": "app", "each": {"branches": "*"}});
    world.commit(vec![declaring("Environment", "pr", fleet)], Vec::new());
    let declare = |world: &mut World, allow_to: Value| {
        let spec = json!({
            "overlay": "app", "namespace": "pr/a", "may": {"namespaces": ["pr/a"]},
            "instance": {"name": "a", "from": {"branch": "a"}, "allowTo": allow_to},
        });
        accept(
            world,
            "Environment/pr",
            vec![declaring("Environment", "pr-a", spec)],
        );
    };
    declare(&mut world, json!([]));
    let keys = ["web", "db", "process"].map(|it| service_in("pr/a", it));
    let specs = [container(&[]), container(&[]), spec("a", 1)];
    let objects = keys.iter().zip(specs).map(|(key, it)| desired(key, it));
    accept(&mut world, "Environment/pr-a", objects.collect());
    let [web, db, _] = keys.each_ref().map(|it| world.launch(it, 0, agent));
    let (production, _) = start(&mut world, agent);

    let reasons = keys.each_ref().map(|key| {
        let found = world.state.explain_not_isolated(&world.object(key));
        found.map(|it| it.reason).unwrap_or_default()
    });
    assert_eq!(reasons, ["", "", "NotIsolated"]);

    let tasks = [web, db, production];
    let [web, db, production] = tasks.map(|it| world.state.task_address(it).unwrap());
    let may_leave = |world: &World, source: IpAddr, to: IpAddr| {
        let state = &world.state;
        let all = tasks.map(|it| identity_of(state, state.tasks.get(it).unwrap()).unwrap());
        assert!(all.iter().all(|it| !it.is_protected));
        let flow = Flow {
            source,
            source_node: None,
            is_ingress: false,
            destination: (to, 5432).into(),
            tasks_behind: tasks_behind(state, to),
            protocol: Protocol::Tcp,
        };
        let directory = Directory::new(&all);
        let connection = directory.connection(flow);
        let verdicts = connection.check(Direction::Outbound, |it| state.policy_of(it));
        !verdicts.iter().any(Verdict::is_denial)
    };
    for (to, is_allowed) in [
        (db, true),
        (IpAddr::from([198, 51, 100, 1]), true),
        (production, false),
        (IpAddr::from([192, 168, 0, 1]), false),
        (IpAddr::from([169, 254, 1, 1]), false),
    ] {
        assert_eq!(may_leave(&world, web, to), is_allowed, "{to}");
    }
    assert!(may_leave(&world, production, db));
    declare(&mut world, json!([{"namespace": "default"}]));
    assert!(may_leave(&world, web, production));
}
