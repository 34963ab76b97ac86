//! Reads the port mappings of all agents on this host from their nftables tables.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;

use socket2::Socket;

use crate::conntrack::UDP;
use crate::network::{PortMapping, PortScope};
use crate::nfnetlink::{self, Attributes, attribute};
use crate::nftables::{Kind, TABLE, TableId};
use crate::routes::is_local;

const GET_ELEMENTS: u16 = 0xa0d;
const SET: u16 = 2;
const ELEMENTS: u16 = 3;
const KEY: u16 = 1;
const DATA: u16 = 2;
const VALUE: u16 = 1;

#[derive(Debug, PartialEq, Eq)]
struct Mapping {
    is_udp: bool,
    /// Empty for all local addresses.
    addresses: Vec<Ipv4Addr>,
    container: SocketAddrV4,
}

/// The containers behind this host's ports.
///
/// Linux translates a destination only once, so other DNAT rules must name the container directly.
#[derive(Debug, Default)]
pub struct HostPorts(BTreeMap<u16, Vec<Mapping>>);

impl HostPorts {
    /// Reads the current mappings.
    ///
    /// # Errors
    /// The caller lacks `CAP_NET_ADMIN`.
    pub fn read() -> io::Result<Self> {
        let (socket, mut all) = (nfnetlink::open()?, Self::default());
        for table in Kind::Containers.names()? {
            let addresses = elements(&socket, &table, "addresses", |it| {
                it.get(KEY)?.get(VALUE)?.address()
            })?;
            let ports = elements(&socket, &table, "ports", |it| {
                let ((is_udp, port), container) = (host_port(it)?, container(it)?);
                let addresses = addresses.clone();
                Some((
                    port,
                    Mapping {
                        is_udp,
                        addresses,
                        container,
                    },
                ))
            })?;
            for (port, mapping) in ports {
                all.0.entry(port).or_default().push(mapping);
            }
        }
        Ok(all)
    }

    /// Lists the mappings of one agent, each with the address of its container.
    ///
    /// # Errors
    /// The caller lacks `CAP_NET_ADMIN`.
    pub fn of_agent(data_dir: &Path) -> io::Result<Vec<(Ipv4Addr, PortMapping)>> {
        Self::of_table(TableId::of(Kind::Containers, data_dir))
    }

    pub(crate) fn of_table(id: TableId) -> io::Result<Vec<(Ipv4Addr, PortMapping)>> {
        let (socket, table) = (nfnetlink::open()?, &id.to_string());
        let keys = |set| elements(&socket, table, set, host_port).map(BTreeSet::from_iter);
        // Read twice, so that a port which is being added or removed never looks public.
        let mut restricted = keys("restricted")?;
        let ports = elements(&socket, table, "ports", |it| {
            host_port(it).zip(container(it))
        })?;
        restricted.extend(keys("restricted")?);
        let loopback = keys("loopback")?;
        let mappings = ports.into_iter().map(|(key @ (is_udp, host), to)| {
            let scope = match (loopback.contains(&key), restricted.contains(&key)) {
                (true, _) => PortScope::Loopback,
                (false, true) => PortScope::Cluster,
                (false, false) => PortScope::Node,
            };
            (
                *to.ip(),
                PortMapping {
                    is_udp,
                    host,
                    container: to.port(),
                    scope,
                },
            )
        });
        Ok(mappings.collect())
    }

    /// Returns the container behind an address, or the address itself.
    #[must_use]
    pub fn resolve(&self, is_udp: bool, address: SocketAddrV4) -> SocketAddrV4 {
        let is_published = |it: &&Mapping| match it.addresses.is_empty() {
            true => is_local(*address.ip()),
            false => it.addresses.contains(address.ip()),
        };
        let all = self.0.get(&address.port()).into_iter().flatten();
        let found = all.filter(|it| it.is_udp == is_udp).find(is_published);
        found.map_or(address, |it| it.container)
    }

    /// Returns the ports whose mappings differ.
    #[must_use]
    pub fn difference(&self, other: &Self) -> BTreeSet<u16> {
        let ports = self.0.keys().chain(other.0.keys()).copied();
        ports
            .filter(|it| self.0.get(it) != other.0.get(it))
            .collect()
    }
}

/// Whether an element's key is UDP, and its port. Each part of it is padded to four bytes.
fn host_port(element: Attributes) -> Option<(bool, u16)> {
    let key = element.get(KEY)?.get(VALUE)?;
    Some((key.0.first() == Some(&UDP), key.port_at(4)?))
}

fn container(element: Attributes) -> Option<SocketAddrV4> {
    let data = element.get(DATA)?.get(VALUE)?;
    Some(SocketAddrV4::new(data.address()?, data.port_at(4)?))
}

fn elements<T>(
    socket: &Socket,
    table: &str,
    set: &str,
    parse: impl Fn(Attributes) -> Option<T>,
) -> io::Result<Vec<T>> {
    let name = |kind, name: &str| attribute(kind, format!("{name}\0").as_bytes());
    let (query, mut all) = ([name(TABLE, table), name(SET, set)].concat(), Vec::new());
    nfnetlink::dump(socket, GET_ELEMENTS, &query, |message| {
        let elements = message.get(ELEMENTS).into_iter().flat_map(Attributes::all);
        all.extend(elements.filter_map(|it| parse(it.1)));
    })?;
    Ok(all)
}
