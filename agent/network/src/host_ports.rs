//! Reads the port mappings of all agents on this host from their nftables tables.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use socket2::Socket;

use crate::conntrack::UDP;
use crate::firewall::is_port_table;
use crate::nfnetlink::{self, Attributes, attribute};
use crate::routes::is_local;
use crate::ruleset::TABLE;

const GET_TABLE: u16 = 0xa01;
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
        let (socket, mut tables, mut all) = (nfnetlink::open()?, Vec::new(), Self::default());
        nfnetlink::dump(&socket, GET_TABLE, &[], |table| {
            let name = table.get(TABLE).and_then(Attributes::string);
            tables.extend(name.filter(|it| is_port_table(it)).map(str::to_owned));
        })?;
        for table in tables {
            let addresses = elements(&socket, &table, "addresses", |it| {
                it.get(KEY)?.get(VALUE)?.address()
            })?;
            let ports = elements(&socket, &table, "ports", |it| {
                // Each part of a concatenation is padded to four bytes.
                let (key, data) = (it.get(KEY)?.get(VALUE)?, it.get(DATA)?.get(VALUE)?);
                let mapping = Mapping {
                    is_udp: key.0.first() == Some(&UDP),
                    addresses: addresses.clone(),
                    container: SocketAddrV4::new(data.address()?, data.port_at(4)?),
                };
                Some((key.port_at(4)?, mapping))
            })?;
            for (port, mapping) in ports {
                all.0.entry(port).or_default().push(mapping);
            }
        }
        Ok(all)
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
