//! The names of task addresses: headless services, host names and reverse lookups.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use kelson_agent_catalog::{Catalog, Entry, retain_best};
use kelson_model::discovery::Endpoint;

use super::zone::{Miss, Node, find};

/// Resolves a service to its ready tasks, or to its virtual IP if some answer only at host ports.
/// A partial list would split software that discovers its peers by DNS. An autoscaled service
/// without tasks also resolves to its virtual IP, where a connection starts one.
pub(crate) fn headless_node(catalog: &Catalog, entry: &Entry) -> Node {
    let (network, ejections) = (catalog.network(), catalog.ejections());
    let needs_host_port = |endpoint: &&Endpoint| match endpoint.task_address {
        Some(_) => !endpoint.ports.is_empty() && network.direct(endpoint).is_none(),
        None => endpoint.ports.iter().any(|it| it.container_port.is_some()),
    };
    let mut ready = Vec::from_iter(entry.ready());
    if entry.service.names.includes_unready {
        ready = entry.endpoints.iter().collect();
    } else {
        retain_best(&mut ready, |it| ejections.of_endpoint(it));
    }
    let is_idle = ready.is_empty() && entry.service.autoscaled.is_some();
    match entry
        .service
        .virtual_ip
        .filter(|_| is_idle || ready.iter().any(needs_host_port))
    {
        Some(address) => Node::VirtualIp(address),
        None => Node::addresses(ready.iter().map(|it| it.task_address.unwrap_or(it.address))),
    }
}

/// Resolves `SERVICE-SLOT.NAMESPACE…`, also before the task is ready.
pub(crate) fn host_name_node(catalog: &Catalog, labels: &[&str]) -> Result<Node, Miss> {
    let (label, namespace) = labels.split_first().ok_or(Miss::Absent)?;
    let (name, slot) = label
        .rsplit_once('-')
        .filter(|it| it.1.parse::<u32>().is_ok())
        .ok_or(Miss::Absent)?;
    let entry = find(catalog, &[&[name], namespace].concat())?;
    let address = slot_address(&entry, slot).ok_or(Miss::Absent)?;
    Ok(Node::Addresses(vec![address]))
}

fn slot_address(entry: &Entry, slot: &str) -> Option<IpAddr> {
    let tasks = entry
        .endpoints
        .iter()
        .filter(|it| entry.service.names.has_host_names && it.slot == slot);
    tasks.max_by_key(|it| (it.is_ready, it.task))?.task_address
}

/// Resolves a label such as `10-216-0-2` below a service.
pub(crate) fn address_node(entry: &Entry, label: &str) -> Option<Node> {
    let address: IpAddr = label.replace('-', ".").parse().ok()?;
    entry
        .endpoints
        .iter()
        .any(|it| it.task_address == Some(address))
        .then(|| Node::Addresses(vec![address]))
}

/// Answers for `localhost` and for the reverse names of the cluster's ranges, which no upstream
/// server knows. Also returns the number of labels of the zone.
pub(crate) fn local_node(
    catalog: &Catalog,
    labels: &[&str],
) -> Option<(usize, Result<Node, Miss>)> {
    let localhost = || Ok(Node::Pointer("localhost".to_owned()));
    match labels {
        [.., "localhost"] => Some((
            0,
            Ok(Node::Addresses(vec![
                Ipv4Addr::LOCALHOST.into(),
                Ipv6Addr::LOCALHOST.into(),
            ])),
        )),
        ["1", zeros @ .., "ip6", "arpa"] if zeros == ["0"; 31] => Some((2, localhost())),
        [d, c, b, a, "in-addr", "arpa"] => {
            let address: Ipv4Addr = format!("{a}.{b}.{c}.{d}").parse().ok()?;
            let node = match address {
                Ipv4Addr::LOCALHOST => localhost(),
                _ if is_ours(catalog, address) => name_of(catalog, address.into())
                    .map(Node::Pointer)
                    .ok_or(Miss::Absent),
                _ => return None,
            };
            Some((labels.len() - 1, node))
        }
        _ => None,
    }
}

fn is_ours(catalog: &Catalog, address: Ipv4Addr) -> bool {
    let network = catalog.network();
    address.is_loopback()
        || catalog.range().is_some_and(|(first, prefix)| {
            (address.to_bits() ^ first.to_bits()).leading_zeros() >= u32::from(prefix)
        })
        || network
            .settings()
            .is_some_and(|it| it.task_addresses && it.range.contains(address.into()))
        || network.node_of(address.into()).is_some()
}

/// A name that resolves back to a task address.
fn name_of(catalog: &Catalog, address: IpAddr) -> Option<String> {
    let entry = catalog.service_at(address)?;
    let (service, slot) = (
        &entry.service.name,
        &entry
            .endpoints
            .iter()
            .find(|it| it.task_address == Some(address))?
            .slot,
    );
    let host = service.sibling(&format!("{}-{slot}", service.name));
    Some(
        match slot_address(&entry, slot) == Some(address) && catalog.service(&host).is_none() {
            true => host.host_name(),
            false => service.subset_host_name(&address.to_string().replace('.', "-")),
        },
    )
}
