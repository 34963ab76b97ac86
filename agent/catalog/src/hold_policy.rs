//! Predicts whether network policy will allow a connection to a task that does not exist yet.
//!
//! This decides only what is held and so wakes a service. A released connection passes the same
//! firewall rules as any other.

use std::net::{IpAddr, Ipv4Addr};

use kelson_model::discovery::Service;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::load::Autoscaled;
use kelson_model::object::ObjectKey;
use kelson_model::policy::Direction;
use kelson_model::policy_check::{Connection, Flow, Identity, Owner, Verdict};
use kelson_model::template::Protocol;

use crate::contents::Contents;

/// Who opens a connection on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// The ingress.
    Ingress,
    /// Any other program that has the node's address.
    Node,
    /// A container or a program with this source address.
    Address(IpAddr),
}

/// Assumes a task on this node, at the start of the task range, that listens on `port`.
pub(crate) fn allows(
    contents: &Contents,
    caller: Caller,
    service: &Service,
    autoscaled: &Autoscaled,
    port: u16,
) -> bool {
    let node = contents
        .network
        .own()
        .map_or(Ipv4Addr::LOCALHOST.into(), |it| it.address);
    let range_start = contents
        .network
        .settings()
        .map_or(Ipv4Addr::UNSPECIFIED, |it| it.range.parts().0);
    let address = autoscaled.has_task_addresses.then_some(range_start.into());
    let (source, client) = match caller {
        Caller::Ingress | Caller::Node => (node, None),
        Caller::Address(source) => (source, contents.policy.group_at(source)),
    };
    let server = Identity {
        task: TaskId(0),
        workload: ObjectKey::new(
            &service.kind,
            service.name.namespace.clone(),
            &service.name.name,
        ),
        agent: AgentId(0),
        node: Some(node),
        address,
        ports: autoscaled.ports.clone(),
        owners: autoscaled.policies.iter().map(|it| it.0.clone()).collect(),
        is_protected: !autoscaled.policies.is_empty(),
    };
    let flow = Flow {
        source,
        source_node: client.is_none().then_some(node),
        is_ingress: caller == Caller::Ingress,
        destination: (address.unwrap_or(node), port).into(),
        tasks_behind: address.is_none().then_some(range_start.into()),
        protocol: Protocol::Tcp,
    };
    let connection = Connection {
        flow,
        client: client.as_ref(),
        server: Some(&server),
    };
    let inbound = |owner: &Owner| {
        Some(
            autoscaled
                .policies
                .iter()
                .find(|it| it.0 == *owner)?
                .1
                .clone(),
        )
    };
    let verdicts = [
        connection.check(Direction::Outbound, |it| contents.policy.policy_of(it)),
        connection.check(Direction::Inbound, inbound),
    ];
    !verdicts.iter().flatten().any(Verdict::is_denial)
}
