//! Reads the open connections of this node's containers, and cuts the forbidden ones.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::Path;

use crate::vip::ContainerNetwork;
use kelson_agent_network::nftables::rules::virtual_ips::NAME_SERVERS;
use kelson_agent_network::{Netns, Origin, TrackedFlow, abort_socket, is_local};
use kelson_model::policy::Direction;
use kelson_model::policy_check::{Directory, Flow, Verdict};
use kelson_model::template::Protocol;

use super::compiler::Compiler;

/// Visits the flows that the lists apply to. Runs in the namespace of the table.
fn visit(compiler: &Compiler, mut each: impl FnMut(Flow, TrackedFlow)) -> io::Result<()> {
    let local: BTreeSet<IpAddr> = compiler.local.iter().map(|it| it.0).collect();
    let (topology, mut nodes) = (&compiler.topology, compiler.topology.nodes_by_alias());
    TrackedFlow::for_each(|it| {
        let (source, server) = (*it.client.ip(), *it.reached.ip());
        if it.mark & (Origin::Probe.bit() | TrackedFlow::CUT) != 0
            || NAME_SERVERS.contains(it.dialed.ip()) && it.dialed.port() == 53
            || !(local.contains(&source.into()) || local.contains(&server.into()))
        {
            return;
        }
        let own = || topology.address.filter(|_| is_local(source));
        let flow = Flow {
            source: source.into(),
            source_node: *nodes.entry(source).or_insert_with(own),
            tasks_behind: topology
                .range_start
                .filter(|_| topology.hosts.contains(&server.into())),
            is_ingress: it.mark & Origin::Ingress.bit() != 0,
            destination: it.reached.into(),
            protocol: if it.is_udp {
                Protocol::Udp
            } else {
                Protocol::Tcp
            },
        };
        each(flow, it);
    })
}

/// Counts the connections that are open, or closed so recently that Linux still tracks them.
pub(super) fn count(compiler: &Compiler, netns: &Netns) -> io::Result<Vec<(Flow, u64)>> {
    let mut counts = BTreeMap::new();
    netns.enter(|| {
        visit(compiler, |flow, tracked| {
            // The probes of proxies complete no handshake.
            if tracked.is_udp || tracked.is_assured {
                *counts.entry(flow).or_default() += 1;
            }
        })
    })??;
    Ok(counts.into_iter().collect())
}

pub(super) fn cut(compiler: &Compiler, netns: &Netns, data_dir: &Path) -> io::Result<()> {
    let directory = Directory::new(compiler.tasks.values().map(AsRef::as_ref));
    let is_denied = |flow: &Flow| {
        let connection = directory.connection(*flow);
        let is_here =
            |it: &Direction| connection.subject(*it).map(|it| it.agent) == compiler.topology.agent;
        let directions = Direction::BOTH.into_iter().filter(is_here);
        directions
            .flat_map(|it| connection.check(it, |owner| compiler.policies.get(owner).cloned()))
            .any(|it| matches!(it, Verdict::Denied(..)))
    };
    let (mut verdicts, mut denied) = (BTreeMap::new(), Vec::new());
    netns.enter(|| {
        visit(compiler, |flow, tracked| {
            if *verdicts.entry(flow).or_insert_with_key(is_denied) {
                denied.push(tracked);
            }
        })?;
        TrackedFlow::cut(&denied)
    })??;
    if !denied.is_empty() {
        tracing::info!(
            count = denied.len(),
            "cut the connections that network policy forbids"
        );
    }
    denied.retain(|it| !it.is_udp);
    if let Err(error) = abort(denied, data_dir) {
        tracing::warn!(%error, "the cut connections are reset only when they next send");
    }
    Ok(())
}

/// Aborts the local end, which resets the other. An idle connection would not notice otherwise.
fn abort(mut flows: Vec<TrackedFlow>, data_dir: &Path) -> io::Result<()> {
    let mut containers = ContainerNetwork::all(data_dir);
    while !flows.is_empty()
        && let Some(container) = containers.next()
    {
        container.enter(|| {
            let mut own = BTreeSet::from_iter(
                flows
                    .iter()
                    .flat_map(|it| [*it.client.ip(), *it.reached.ip()]),
            );
            own.retain(|it| !it.is_loopback() && is_local(*it));
            for flow in flows.extract_if(.., |it| own.contains(it.client.ip())) {
                abort_socket(flow.client, flow.dialed)?;
            }
            let mut accepted = flows.extract_if(.., |it| own.contains(it.reached.ip()));
            accepted.try_for_each(|it| abort_socket(it.reached, it.seen_as))
        })?;
    }
    Ok(())
}
