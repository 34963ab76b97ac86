//! Finds a host firewall that drops the traffic of a root agent's containers.
//!
//! *Flow*: the name server and a port of another node are probed from the node and from a few
//! containers. If only the node gets through, the fault lies between the two.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::vip::ContainerNetwork;
use futures_util::future::join_all;
use kelson_model::node_health::{ConditionKind, NodeCondition};
use tokio::sync::watch;
use tokio::time::sleep;

use super::handshake::{Answer, probe, socket_for};
use crate::node::Node;

const INTERVAL: Duration = Duration::from_secs(1);
/// Outlasts the repair of Kelson's own rules.
const FAILED_CHECKS: u32 = 5;
/// All of them must fail, so that one which has changed its own network does not count.
const SAMPLE: usize = 3;

/// Keeps the node's `ContainerNetworkBlocked` condition up to date. `is_failing` follows each
/// single check.
pub(crate) async fn watch_containers(
    node: Arc<Node>,
    data_dir: PathBuf,
    is_failing: watch::Sender<bool>,
) {
    let mut failures = 0_u32;
    loop {
        sleep(INTERVAL).await;
        let containers = Vec::from_iter(ContainerNetwork::all(&data_dir).take(SAMPLE));
        let remote = node.findings.borrow().remote_port;
        let name_server = node
            .virtual_ips
            .name_server()
            .map(|it| SocketAddr::from((it, 53)));
        let cause = match tokio::join!(
            is_blocked(&containers, remote, &node),
            is_blocked(&containers, name_server, &node)
        ) {
            (true, _) => Some((
                "ForwardDropped",
                "its firewall does not forward the packets of containers",
            )),
            (_, true) => Some((
                "InputDropped",
                "its firewall drops the DNS queries of containers",
            )),
            _ => None,
        };
        is_failing.send_replace(cause.is_some());
        failures = cause.map_or(0, |_| failures.saturating_add(1));
        let condition = cause
            .filter(|_| failures >= FAILED_CHECKS)
            .map(|(reason, message)| NodeCondition {
                kind: ConditionKind::ContainerNetworkBlocked,
                reason: reason.to_owned(),
                message: message.to_owned(),
                remedy: REMEDY.to_owned(),
            });
        node.blocked_containers.send_replace(condition);
    }
}

const REMEDY: &str = "for Docker, ufw or iptables, start the agent with --firewall-allow and the \
    nodes' CIDR; for firewalld, add the container subnet as a source of the zone trusted; in other \
    nftables chains, accept the kelson* interfaces";

async fn is_blocked(
    containers: &[ContainerNetwork],
    target: Option<SocketAddr>,
    node: &Node,
) -> bool {
    let Some(target) = target.filter(|it| it.is_ipv4() && !containers.is_empty()) else {
        return false;
    };
    let Ok(expected @ (Answer::Accepted | Answer::Refused)) = probe(target, socket_for).await
    else {
        return false;
    };
    let mut probes = Vec::new();
    for container in containers {
        probes.push(probe(target, move |it| container.enter(|| socket_for(it))));
    }
    let mut answers = join_all(probes).await.into_iter();
    // Network policy refuses what a client may not dial, and a server may not know the client.
    let is_denial = |answer| node.policy.may_deny(target, answer == Answer::Refused);
    // The target itself may have failed meanwhile.
    answers.all(|it| it.is_ok_and(|answer| answer != expected && !is_denial(answer)))
        && probe(target, socket_for)
            .await
            .is_ok_and(|it| it == expected)
}
