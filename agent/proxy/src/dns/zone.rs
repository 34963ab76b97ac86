//! Maps the names of the cluster's zones to data.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use kelson_agent_catalog::{Catalog, Ejections, Entry, Lookup, retain_best};
use kelson_model::discovery::{Endpoint, ScopedName};
use kelson_model::template::Protocol;

use super::task_names::{address_node, headless_node, host_name_node};

/// What an existing name holds.
pub(crate) enum Node {
    /// It only has names below it.
    Empty,
    VirtualIp(Ipv4Addr),
    Addresses(Vec<IpAddr>),
    Targets(ScopedName, Vec<Target>),
    /// The name of an address.
    Pointer(String),
}

impl Node {
    pub(crate) fn addresses(all: impl Iterator<Item = IpAddr>) -> Self {
        let mut addresses = Vec::from_iter(all);
        addresses.sort_unstable();
        addresses.dedup();
        Self::Addresses(addresses)
    }
}

/// The data of an SRV record.
pub(crate) struct Target {
    pub(crate) task: u64,
    pub(crate) address: IpAddr,
    pub(crate) port: u16,
}

/// Why a name has no node.
pub(crate) enum Miss {
    Absent,
    /// The kernel was asked for this service.
    Pending(ScopedName),
    /// The kernel did not answer.
    Unknown,
}

/// Starts the label of a task. Its ID has an underscore, which a host name must not.
pub(crate) const TASK_PREFIX: &str = "tsk-";

/// Resolves `[_PORT._PROTOCOL.]SERVICE.NAMESPACE…`.
pub(crate) fn service_node(catalog: &Catalog, labels: &[&str]) -> Result<Node, Miss> {
    let (prefix, host) = split_prefix(labels);
    let is_headless = |entry: &Entry| {
        let names = &entry.service.names;
        let mut listed = names.kubernetes.iter().flat_map(|it| &it.headless);
        names.is_headless || listed.any(|it| host.first() == Some(&it.as_str()))
    };
    match find(catalog, host) {
        Ok(entry) if prefix.is_empty() && is_headless(&entry) => Ok(headless_node(catalog, &entry)),
        Ok(entry) => select(
            &entry,
            &catalog.ejections(),
            prefix,
            entry.service.virtual_ip,
            entry.ready(),
        ),
        Err(Miss::Absent | Miss::Unknown) if is_namespace(catalog, labels) => Ok(Node::Empty),
        Err(Miss::Absent) if prefix.is_empty() => host_name_node(catalog, host),
        Err(Miss::Unknown) if prefix.is_empty() => {
            host_name_node(catalog, host).or(Err(Miss::Unknown))
        }
        Err(miss) => Err(miss),
    }
}

/// Resolves `[_PORT._PROTOCOL.]LABEL.SERVICE.NAMESPACE…`.
pub(crate) fn task_node(catalog: &Catalog, labels: &[&str]) -> Result<Node, Miss> {
    let (prefix, host) = split_prefix(labels);
    let labelled = host
        .split_first()
        .ok_or(Miss::Absent)
        .and_then(|(label, service)| {
            let entry = find(catalog, service)?;
            labelled_node(&entry, &catalog.ejections(), prefix, label)
        });
    match labelled {
        Err(Miss::Absent) if prefix.is_empty() => service_node(catalog, host).map(|_| Node::Empty),
        other => other,
    }
}

fn labelled_node(
    entry: &Entry,
    ejections: &Ejections,
    prefix: &[&str],
    label: &str,
) -> Result<Node, Miss> {
    if let Some(subset) = entry.subsets.iter().find(|it| it.label == label) {
        // Members that are forming a cluster must find each other before they listen.
        let none = Ejections::default();
        let ejections = if subset.includes_unready {
            &none
        } else {
            ejections
        };
        return select(
            entry,
            ejections,
            prefix,
            subset.virtual_ip,
            entry.members(subset),
        );
    }
    let task = label.strip_prefix(TASK_PREFIX);
    let endpoints = match task.and_then(|it| it.parse::<u64>().ok()) {
        Some(task) => Vec::from_iter(entry.endpoints.iter().find(|it| it.task.0 == task)),
        None => entry.of_slot(label),
    };
    match endpoints.is_empty() {
        true => address_node(entry, label)
            .filter(|_| prefix.is_empty())
            .ok_or(Miss::Absent),
        false => select(entry, ejections, prefix, None, endpoints.into_iter()),
    }
}

/// Splits off the leading labels that start with an underscore.
pub(crate) fn split_prefix<'a>(labels: &'a [&'a str]) -> (&'a [&'a str], &'a [&'a str]) {
    labels.split_at(labels.iter().take_while(|it| it.starts_with('_')).count())
}

fn path_of(labels: &[&str]) -> String {
    Vec::from_iter(labels.iter().rev().copied()).join("/")
}

pub(crate) fn is_namespace(catalog: &Catalog, labels: &[&str]) -> bool {
    labels.is_empty() || catalog.has_namespace(&path_of(labels))
}

/// Looks up `SERVICE.NAMESPACE…`, and follows an alias.
pub(crate) fn find(catalog: &Catalog, labels: &[&str]) -> Result<Arc<Entry>, Miss> {
    let mut found = match labels {
        [] | [_] => Lookup::Absent,
        [name, namespace] => catalog.lookup(namespace, name),
        [name, namespace @ ..] => catalog.lookup(&path_of(namespace), name),
    };
    if let Lookup::Found(entry) = &found
        && let Some(target) = &entry.service.names.alias_of
    {
        found = catalog.lookup(entry.service.name.namespace.as_str(), target);
    }
    match found {
        Lookup::Found(entry) => Ok(entry),
        Lookup::Absent => Err(Miss::Absent),
        Lookup::Pending(name) => Err(Miss::Pending(name)),
        Lookup::Unknown => Err(Miss::Unknown),
    }
}

/// Returns the node that a prefix selects below a name with these endpoints.
pub(crate) fn select<'a>(
    entry: &Entry,
    ejections: &Ejections,
    prefix: &[&str],
    virtual_ip: Option<Ipv4Addr>,
    endpoints: impl Iterator<Item = &'a Endpoint>,
) -> Result<Node, Miss> {
    match (prefix, virtual_ip) {
        ([], Some(address)) => Ok(Node::VirtualIp(address)),
        ([], None) => {
            let mut endpoints = Vec::from_iter(endpoints);
            retain_best(&mut endpoints, |it| ejections.of_endpoint(it));
            // A task without ports has nothing at its node's address.
            let address = |it: &Endpoint| {
                it.task_address
                    .filter(|_| it.ports.is_empty())
                    .unwrap_or(it.address)
            };
            let has_ports = endpoints.iter().any(|it| !it.ports.is_empty());
            endpoints.retain(|it| it.ports.is_empty() != has_ports);
            Ok(Node::addresses(endpoints.into_iter().map(address)))
        }
        (["_tcp" | "_udp"], _) => Ok(Node::Empty),
        ([port, protocol], _) => targets(entry, ejections, Some(port), protocol, endpoints),
        _ => Err(Miss::Absent),
    }
}

/// Returns the SRV data for the label of a port, or for all ports of a protocol.
pub(crate) fn targets<'a>(
    entry: &Entry,
    ejections: &Ejections,
    port: Option<&str>,
    protocol: &str,
    endpoints: impl Iterator<Item = &'a Endpoint>,
) -> Result<Node, Miss> {
    let protocol = match protocol {
        "_tcp" => Protocol::Tcp,
        "_udp" => Protocol::Udp,
        _ => return Err(Miss::Absent),
    };
    let name = port.and_then(|it| it.strip_prefix('_'));
    let is_meant = |it: &kelson_model::discovery::EndpointPort| {
        it.protocol == protocol && name.is_none_or(|name| it.name.eq_ignore_ascii_case(name))
    };
    // Without any task, the service's ports are unknown and might include this one.
    let mut ports = entry.endpoints.iter().flat_map(|it| &it.ports);
    if !entry.endpoints.is_empty() && !ports.any(is_meant) {
        return Err(Miss::Absent);
    }
    let mut targets = Vec::new();
    for endpoint in endpoints {
        let ports = endpoint.ports.iter().filter(|it| is_meant(it));
        targets.extend(ports.map(|port| Target {
            task: endpoint.task.0,
            address: endpoint.address,
            port: port.host_port,
        }));
    }
    retain_best(&mut targets, |it| {
        ejections.get((it.address.to_canonical(), it.port).into())
    });
    Ok(Node::Targets(entry.service.name.clone(), targets))
}
