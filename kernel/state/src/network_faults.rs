//! Attributes failed probes to nodes.
//!
//! A node that is cut off sees all of its peers fail, so only *witnesses* count: nodes that reach
//! at least one other. A node is blamed if most of its witnesses agree.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use kelson_model::agent::{AgentState, PortRange};
use kelson_model::id::AgentId;
use kelson_model::node_health::{ConditionKind, NodeCondition, PEER_SAMPLE, ProbeReport};

use crate::endpoints::ip_of;
use crate::record::{Agent, NetworkFault};
use crate::state::State;

/// The faults of ready agents that the current probe results imply.
pub fn diagnose(state: &State) -> BTreeMap<AgentId, NetworkFault> {
    let ready = || {
        state
            .agents
            .values()
            .filter(|it| it.state == AgentState::Ready)
    };
    let mut reports = ready().filter_map(|it| it.probes());
    if reports.all(|it| it.silent_hosts.is_empty() && it.failed_ports.is_empty()) {
        return BTreeMap::new();
    }
    let nodes = ready().filter_map(|it| Some((ip_of(it).filter(|ip| !ip.is_loopback())?, &**it)));
    let nodes: Vec<(IpAddr, &Agent)> = nodes.collect();
    let votes = Votes::count(&nodes);
    let faults = nodes.iter().filter_map(|(ip, it)| {
        let mut fault = votes.fault_of(*ip, it)?;
        // A lost address explains the failed probes, so no firewall is to blame.
        if let Some(lost) = it.condition(ConditionKind::AddressLost) {
            fault.condition.remedy.clone_from(&lost.remedy);
        }
        Some((it.id, fault))
    });
    faults.collect()
}

#[derive(Default)]
struct Votes<'a> {
    hosts: BTreeSet<IpAddr>,
    witnesses: BTreeMap<IpAddr, &'a ProbeReport>,
    silent: BTreeMap<IpAddr, usize>,
    failed: BTreeMap<(IpAddr, u16), usize>,
}

impl<'a> Votes<'a> {
    fn count(nodes: &[(IpAddr, &'a Agent)]) -> Self {
        let mut votes = Self {
            hosts: nodes.iter().map(|(ip, _)| *ip).collect(),
            witnesses: nodes
                .iter()
                .filter_map(|(ip, it)| Some((*ip, it.probes()?)))
                .collect(),
            ..Self::default()
        };
        // With two nodes, or if none reaches any other, there is no third party to ask.
        let has_third_party =
            votes.hosts.len() > 2 && votes.witnesses.values().any(|it| it.reaches_peers);
        if has_third_party || votes.witnesses.len() < votes.hosts.len() {
            votes.witnesses.retain(|_, it| it.reaches_peers);
        }
        for (own, report) in &votes.witnesses {
            for host in report.silent_hosts.iter().filter(|it| *it != own) {
                *votes.silent.entry(*host).or_default() += 1;
            }
            for port in report.failed_ports.iter().filter(|it| it.0 != *own) {
                *votes.failed.entry(*port).or_default() += 1;
            }
        }
        votes
    }

    fn is_majority(&self, host: IpAddr, votes: usize) -> bool {
        let others = self.witnesses.len() - usize::from(self.witnesses.contains_key(&host));
        2 * votes > others.min(PEER_SAMPLE)
    }

    fn is_silent(&self, host: IpAddr) -> bool {
        self.silent
            .get(&host)
            .is_some_and(|it| self.is_majority(host, *it))
    }

    fn fault_of(&self, ip: IpAddr, agent: &Agent) -> Option<NetworkFault> {
        let PortRange { first, last } = agent.description.ports;
        let fault = |reason: &str, message, remedy, tasks| {
            let (kind, reason) = (ConditionKind::NetworkUnreachable, reason.to_owned());
            Some(NetworkFault {
                condition: NodeCondition {
                    kind,
                    reason,
                    message,
                    remedy,
                },
                tasks,
            })
        };
        if self.is_silent(ip) {
            return fault(
                "NoAnswer",
                format!("other nodes get no answer from {ip}, although its agent is connected"),
                format!(
                    "check its routes, and open TCP and UDP ports {first}-{last} to all nodes in its firewall"
                ),
                None,
            );
        }
        let own = agent.probes()?;
        let missed = own
            .silent_hosts
            .iter()
            .filter(|it| self.hosts.contains(it) && !self.is_silent(**it));
        if !own.reaches_peers && missed.count() >= 2 {
            return fault(
                "Isolated",
                format!("{ip} reaches no other node"),
                "check its routes, and allow outgoing connections to other nodes in its firewall"
                    .to_owned(),
                None,
            );
        }
        // Nothing tells which end of a single broken link is at fault, so both get the condition.
        let is_mutual = |other: &&IpAddr| {
            let theirs = self
                .witnesses
                .get(other)
                .filter(|_| **other != ip && !self.is_silent(**other));
            theirs.is_some_and(|it| it.silent_hosts.contains(&ip))
        };
        if let Some(other) = own.silent_hosts.iter().find(is_mutual) {
            return fault(
                "BrokenLink",
                format!("{ip} and {other} do not reach each other"),
                "check the routes and firewalls between the two nodes".to_owned(),
                None,
            );
        }
        // A port that also fails locally is the task's problem. One outside the range may be closed
        // on purpose.
        let failed = self.failed.range((ip, first)..=(ip, last.max(first)));
        let filtered = failed.filter(|((_, port), votes)| {
            own.covers_own_ports && !own.fails(ip, *port) && self.is_majority(ip, **votes)
        });
        let tasks: BTreeSet<_> = filtered
            .filter_map(|((_, port), _)| agent.used_ports.get(port).copied())
            .collect();
        tasks.first()?;
        fault(
            "PortsFiltered",
            "ports of its tasks answer on the node, but not to other nodes".to_owned(),
            format!(
                "open ports {first}-{last} in its firewall, and accept packets that are forwarded to the kelson* interfaces; for Docker, ufw or iptables, start the agent with --firewall-allow CIDR"
            ),
            Some(tasks.into_iter().collect()),
        )
    }
}
