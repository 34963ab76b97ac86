//! The host name and `/etc/hosts` of a container. An init step defaults to the main program's.

use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs};

use kelson_agent_core::StepPlan;
use kelson_model::template::HostEntry;

use super::bundle::Bundles;

impl Bundles<'_> {
    pub(super) fn hostname(&self, step: &StepPlan) -> String {
        let given = step.hostname.as_ref().or(self.plan.main.hostname.as_ref());
        given.cloned().unwrap_or_else(|| {
            let name = self
                .order
                .peer_host_name()
                .map_or_else(|| self.order.name.replace('.', "-"), |it| it.0);
            name.chars().take(63).collect()
        })
    }

    /// The content of `/etc/hosts`.
    pub(super) fn hosts(&self, step: &StepPlan) -> String {
        let (own, name) = (
            self.address.unwrap_or(Ipv4Addr::LOCALHOST),
            self.hostname(step),
        );
        let mut hosts = match self.address {
            Some(_) => "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost".to_owned(),
            None => std::fs::read_to_string("/etc/hosts").unwrap_or_default(),
        };
        // The first name is the one that `hostname --fqdn` prints.
        hosts += &match (name.split_once('.'), self.order.peer_host_name()) {
            (Some((short, _)), _) => format!("\n{own}\t{name} {short}\n"),
            (None, Some((_, full))) => format!("\n{own}\t{full} {name}\n"),
            (None, None) => format!("\n{own}\t{name}\n"),
        };
        let run = if step.run.extra_hosts.is_empty() {
            &self.plan.main.run
        } else {
            &step.run
        };
        for HostEntry { name, address } in &run.extra_hosts {
            let address = match address.as_str() {
                HostEntry::OWN => own.to_string(),
                HostEntry::NODE => self.node_address(step).to_string(),
                _ => address.clone(),
            };
            hosts += &format!("{address}\t{name}\n");
        }
        hosts
    }

    /// A private network cannot reach the node's loopback, so it gets another address of the node.
    fn node_address(&self, step: &StepPlan) -> IpAddr {
        let advertised = step.environment.get("KELSON_HOST_ADDRESS");
        let resolved = advertised.and_then(|it| (it.as_str(), 0).to_socket_addrs().ok());
        let others = kelson_agent_network::local_addresses()
            .into_iter()
            .map(IpAddr::V4);
        let mut all = resolved
            .into_iter()
            .flatten()
            .map(|it| it.ip())
            .chain(others);
        all.find(|it| self.address.is_none() || it.is_ipv4() && !it.is_loopback())
            .unwrap_or(Ipv4Addr::LOCALHOST.into())
    }
}
