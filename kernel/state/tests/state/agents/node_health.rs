//! Node conditions, and which node gets the blame for failed probes.

use core::net::IpAddr;

use kelson_model::agent::{AgentDescription, AgentState};
use kelson_model::cluster::NEWER_BINARY_ATTRIBUTE;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::node_health::{ConditionKind, NodeCondition, ProbeReport};
use kelson_model::object::{Health, RolloutState};
use kelson_model::task::TaskState;
use kelson_model::time::WallTime;
use kelson_scheduler_api::Op;
use kelson_state::command::{
    Command, RecordNodeHealth, RegisterAgent, SetClusterVersion, SetNetworkFault,
};
use kelson_state::network_faults::diagnose;
use kelson_state::record::NetworkFault;
use kelson_state::report::{
    explain_node_conditions, node_conditions, object_status, status_report,
};
use serde_json::json;

use crate::support::world::{
    World, launch, node_description, service, spec, status, through_snapshot, with_ports,
};

fn ip(node: u8) -> IpAddr {
    [192, 0, 2, node].into()
}

fn cluster(nodes: u8) -> World {
    let mut world = World::new();
    for node in 1..=nodes {
        world.attach(AgentDescription {
            address: ip(node).to_string(),
            ..node_description(4, 1024)
        });
    }
    world
}

fn condition(kind: ConditionKind) -> NodeCondition {
    NodeCondition {
        kind,
        reason: "Cause".to_owned(),
        message: "it fails".to_owned(),
        remedy: "repair it".to_owned(),
    }
}

fn report(node: u8, kinds: &[ConditionKind], probes: Option<ProbeReport>) -> Command {
    let conditions = kinds.iter().copied().map(condition).collect();
    Command::RecordNodeHealth(RecordNodeHealth {
        agent: AgentId(node.into()),
        incarnation: 1,
        conditions,
        probes,
    })
}

/// Ports of the first node fail.
fn failing(ports: &[u16]) -> Option<ProbeReport> {
    let failed_ports = ports.iter().map(|it| (ip(1), *it)).collect();
    Some(ProbeReport {
        reaches_peers: true,
        covers_own_ports: true,
        silent_hosts: Vec::new(),
        failed_ports,
    })
}

pub(crate) fn commands() -> [Command; 2] {
    let fault = Some(NetworkFault {
        condition: condition(ConditionKind::NetworkUnreachable),
        tasks: Some(vec![TaskId(1)]),
    });
    [
        report(1, &[ConditionKind::DiskPressure], failing(&[20_000])),
        Command::SetNetworkFault(SetNetworkFault {
            agent: AgentId(1),
            fault,
        }),
    ]
}

fn blamed(world: &World) -> String {
    let faults = diagnose(&world.state).into_iter();
    Vec::from_iter(faults.map(|(id, it)| format!("{} {}", id.0, it.condition.reason))).join(", ")
}

#[test]
fn pressure_refuses_launches_until_it_is_cleared_or_the_agent_restarts() {
    let (mut world, agent) = (cluster(1), AgentId(1));
    let workload = world.serve(&service("web"), spec("a", 2));
    let kinds = [
        ConditionKind::DiskPressure,
        ConditionKind::NetworkUnreachable,
        ConditionKind::DiskPressure,
    ];
    (0..2).for_each(|_| world.done(report(1, &kinds, None)));
    world.state = through_snapshot(&world.state);
    assert_eq!(node_conditions(&world.state).count(), 1);
    let refused = world.operate("default", vec![launch(workload, 1, 0, agent)]);
    assert_eq!(refused[0].reason, "the agent has DiskPressure");
    world.done(report(1, &[], None));
    world.launch(&service("web"), 0, agent);
    let events = world
        .state
        .events
        .iter()
        .filter_map(|it| it.reason.strip_prefix("NodeCondition"));
    assert_eq!(Vec::from_iter(events), ["Raised", "Cleared"]);

    world.done(report(1, &kinds, None));
    let token = world.the_agent(agent).token.to_string();
    world.apply(Command::RegisterAgent(RegisterAgent {
        agent: Some(agent),
        token,
        incarnation: 2,
        description: node_description(4, 1024),
        cluster: String::new(),
    }));
    assert_eq!(world.the_agent(agent).health, None);
}

#[test]
fn a_duplicate_name_and_an_unused_binary_show_in_the_status() {
    let mut world = cluster(2);
    let rows = |world: &World| {
        let rows = status_report(&world.state, None, WallTime(0)).node_conditions;
        Vec::from_iter(
            rows.iter()
                .map(|it| format!("{} {}", it.agent, it.condition.kind)),
        )
    };
    assert_eq!(rows(&world), ["agt_2 DuplicateName"]);
    world.set_agent(AgentId(1), AgentState::Gone);
    world.attach(AgentDescription {
        name: "other".to_owned(),
        attributes: [(NEWER_BINARY_ATTRIBUTE.to_owned(), "9.0.0".to_owned())].into(),
        ..node_description(4, 1024)
    });
    assert_eq!(rows(&world), ["agt_3 NewerBinaryUnused"]);
}

#[test]
fn a_lost_address_replaces_the_advice_about_firewalls() {
    let mut world = cluster(2);
    world.apply(Command::SetClusterVersion(SetClusterVersion { version: 5 }));
    let probes = ProbeReport {
        silent_hosts: vec![ip(2)],
        ..ProbeReport::default()
    };
    world.done(report(1, &[], Some(probes)));
    let remedy = |world: &World| diagnose(&world.state)[&AgentId(2)].condition.remedy.clone();
    world.done(report(
        2,
        &[],
        Some(ProbeReport {
            reaches_peers: true,
            ..ProbeReport::default()
        }),
    ));
    assert!(remedy(&world).contains("firewall"));
    let own = world.the_agent(AgentId(2)).probes().cloned();
    world.done(report(2, &[ConditionKind::AddressLost], own));
    world.state = through_snapshot(&world.state);
    assert_eq!(remedy(&world), "repair it");
}

#[test]
fn the_broken_node_is_blamed_and_not_its_observers() {
    // For each node, those that do not answer it. `?` is an older release, `x` a lost node.
    let cases = [
        ("23|1|1", "1 NoAnswer"),
        ("|1|1", "1 NoAnswer"),
        ("23||", "1 Isolated"),
        ("23|3|2", "2 NoAnswer, 3 NoAnswer"),
        ("3456|3456|12|12|12|12", "1 NoAnswer, 2 NoAnswer"),
        ("2|1|", "1 BrokenLink, 2 BrokenLink"),
        ("2|", "2 NoAnswer"),
        ("2|1", "1 NoAnswer, 2 NoAnswer"),
        ("23|?|?", "1 Isolated"),
        ("23|1|?", "1 NoAnswer"),
        ("|?|?", ""),
        ("23|x|x", ""),
    ];
    for (matrix, expected) in cases {
        let rows: Vec<&str> = matrix.split('|').collect();
        let mut world = cluster(rows.len() as u8);
        for (node, row) in (1_u8..).zip(&rows) {
            match *row {
                "?" => {}
                "x" => world.set_agent(AgentId(node.into()), AgentState::Unreachable),
                silent => {
                    let probes = ProbeReport {
                        reaches_peers: silent.len() + 1 < rows.len(),
                        silent_hosts: silent.bytes().map(|it| ip(it - b'0')).collect(),
                        ..ProbeReport::default()
                    };
                    world.done(report(node, &[], Some(probes)));
                }
            }
        }
        assert_eq!(blamed(&world), expected, "{matrix}");
    }
}

/// The Healthy Service `web`, with one task on the first of two nodes.
fn serving() -> (World, TaskId) {
    let (mut world, web, agent) = (cluster(2), service("web"), AgentId(1));
    let ports = json!([{"name": "http"}, {"name": "admin", "port": 81}]);
    let workload = world.serve(&web, with_ports(spec("a", 1), ports));
    let task = world.launch(&web, 0, agent);
    world.report_state(task, TaskState::Running);
    world.operate(
        "default",
        vec![Op::SetStatus {
            workload,
            generation: 1,
            health: Health::Healthy,
            rollout: RolloutState::Complete,
            reason: String::new(),
            message: String::new(),
        }],
    );
    (world, task)
}

#[test]
fn a_service_is_not_healthy_while_a_ready_task_keeps_failing_its_check() {
    let (mut world, task) = serving();
    for (sequence, message, health) in [
        (10, "health: no answer", Health::Progressing),
        (11, "", Health::Healthy),
    ] {
        let mut update = status(task, sequence, TaskState::Running);
        update.message = message.to_owned();
        world.report(update);
        for state in [&world.state, &through_snapshot(&world.state)] {
            assert_eq!(
                object_status(state, &world.object(&service("web"))).health,
                health
            );
        }
    }
}

#[test]
fn a_task_port_that_answers_only_locally_degrades_its_service() {
    let ((mut world, task), web, agent) = (serving(), service("web"), AgentId(1));
    let http = world.seen(task).ports()["http"];
    for (local, remote, expected) in [
        (None, 81, ""),
        (Some(http), http, ""),
        (None, http, "1 PortsFiltered"),
    ] {
        world.done(report(1, &[], failing(local.as_slice())));
        world.done(report(2, &[], failing(&[remote])));
        assert_eq!(blamed(&world), expected);
    }
    for (fault, health) in [
        (diagnose(&world.state).remove(&agent), Health::Degraded),
        (None, Health::Healthy),
    ] {
        let lines = usize::from(fault.is_some());
        world.done(Command::SetNetworkFault(SetNetworkFault { agent, fault }));
        assert_eq!(
            object_status(&world.state, &world.object(&web)).health,
            health
        );
        assert_eq!(
            explain_node_conditions(&world.state, &world.object(&web)).len(),
            lines
        );
    }
}
