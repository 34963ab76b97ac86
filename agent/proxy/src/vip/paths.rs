//! The addresses at which connections can have reached the endpoints of one service.
//!
//! A port is reached at its host port or at its task address, and can have connections on both
//! after the path has changed. Probes judge the host port, and their verdict holds for both.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use kelson_agent_catalog::{Ejection, Ejections};
use kelson_model::discovery::{Endpoint, Reachability};
use kelson_model::id::TaskId;

use super::frontends::ANY_PORT;

/// What is known about the port behind a backend.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Path {
    pub(crate) task: TaskId,
    pub(crate) ejection: Option<Ejection>,
    pub(crate) is_reachable: bool,
    /// For undeclared ports, this covers all tasks of the group, which share the address.
    pub(crate) is_eligible: bool,
    /// Absent for undeclared ports.
    pub(crate) host_port: Option<SocketAddrV4>,
    pub(crate) direct: Option<SocketAddrV4>,
}

pub(crate) type Paths = BTreeMap<SocketAddrV4, Path>;

pub(crate) fn paths_of(endpoints: &[Endpoint], ejections: &Ejections) -> Paths {
    let mut paths = Paths::new();
    for endpoint in endpoints {
        let whole = Path {
            task: endpoint.task,
            ejection: ejections.of_endpoint(endpoint),
            is_reachable: endpoint.reachability == Reachability::Reachable,
            is_eligible: endpoint.is_eligible(),
            host_port: None,
            direct: endpoint.task_address.and_then(any_port),
        };
        if let Some(address) = whole.direct {
            let group = paths.entry(address).or_insert(whole);
            group.ejection = group.ejection.max(whole.ejection);
            group.is_eligible &= whole.is_eligible;
        }
        for port in &endpoint.ports {
            let path = Path {
                ejection: ejections.get(endpoint.target(port)),
                host_port: backend(endpoint.target(port)),
                direct: endpoint.direct_target(port).and_then(backend),
                ..whole
            };
            paths.extend(path.addresses().map(|it| (it, path)));
        }
    }
    paths
}

impl Path {
    pub(crate) fn addresses(self) -> impl Iterator<Item = SocketAddrV4> {
        self.host_port.into_iter().chain(self.direct)
    }

    pub(crate) fn is_dead(self) -> bool {
        self.ejection == Some(Ejection::Dead)
    }
}

pub(crate) fn any_port(address: IpAddr) -> Option<SocketAddrV4> {
    backend((address, ANY_PORT).into())
}

pub(crate) fn backend(target: SocketAddr) -> Option<SocketAddrV4> {
    Some(SocketAddrV4::new(ipv4(target.ip())?, target.port()))
}

pub(crate) fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address.to_canonical() {
        // Linux reads it as loopback in `connect`, but not in a NAT rule.
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Some(Ipv4Addr::LOCALHOST),
        IpAddr::V4(it) => Some(it),
        IpAddr::V6(_) => None,
    }
}
