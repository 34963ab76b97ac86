//! The routes and addresses of this thread's network namespace.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::{fs, io};

use ipnet::Ipv4Net;

use crate::netlink::Netlink;

const ROUTES: &str = "/proc/thread-self/net/route";
const ETHERNET_MTU: u32 = 1500;

/// A route of the main table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostRoute {
    /// Its interface, or `*`.
    pub interface: String,
    /// Its destination.
    pub destination: Ipv4Net,
    /// Its metric.
    pub metric: u32,
}

impl HostRoute {
    /// Lists the routes that overlap a range. Routes wider than /8 are left out: they are default
    /// routes, which VPN clients install in halves.
    ///
    /// # Errors
    /// `/proc` cannot be read.
    pub fn overlapping(range: Ipv4Net) -> io::Result<Vec<Self>> {
        let overlaps = |it: &Ipv4Net| it.contains(&range) || range.contains(it);
        let table = fs::read_to_string(ROUTES)?;
        let routes = table.lines().filter_map(Self::parse);
        Ok(routes
            .filter(|it| it.destination.prefix_len() >= 8 && overlaps(&it.destination))
            .collect())
    }

    fn parse(line: &str) -> Option<Self> {
        let column = |index| line.split_whitespace().nth(index);
        let address = |index| {
            Some(
                u32::from_str_radix(column(index)?, 16)
                    .ok()?
                    .to_ne_bytes()
                    .into(),
            )
        };
        Some(Self {
            interface: column(0)?.to_owned(),
            destination: Ipv4Net::with_netmask(address(1)?, address(7)?).ok()?,
            // Older versions of Linux print the highest metrics as negative numbers.
            metric: column(6)?.parse().unwrap_or(u32::MAX),
        })
    }
}

/// Returns whether an address belongs to this host. It sends no packet.
#[must_use]
pub fn is_local(address: Ipv4Addr) -> bool {
    // With `ip_nonlocal_bind`, only the route lookup of `connect` fails.
    let socket = UdpSocket::bind((address, 0));
    !address.is_unspecified() && socket.and_then(|it| it.connect(it.local_addr()?)).is_ok()
}

/// Lists the addresses of this host's interfaces.
pub fn local_addresses() -> BTreeSet<Ipv4Addr> {
    let trie = fs::read_to_string("/proc/thread-self/net/fib_trie").unwrap_or_default();
    let leaves = trie
        .split("|-- ")
        .filter(|it| it.contains("/32 host LOCAL"));
    leaves
        .filter_map(|it| it.lines().next()?.parse().ok())
        .collect()
}

/// Returns the smallest MTU among the interfaces that have a default route or a route to the
/// network of the node's address, or 1500 if there is none.
///
/// # Errors
/// The routes cannot be read.
pub fn uplink_mtu(address: Option<Ipv4Addr>) -> io::Result<u32> {
    let (table, netlink) = (fs::read_to_string(ROUTES)?, Netlink::open()?);
    let leads_out = |to: Ipv4Net| to.prefix_len() < 8 || address.is_some_and(|it| to.contains(&it));
    let uplinks = table
        .lines()
        .filter_map(HostRoute::parse)
        .filter(|it| it.interface != "lo" && leads_out(it.destination));
    // A route that rejects packets has no interface.
    Ok(uplinks
        .filter_map(|it| netlink.mtu_of(&it.interface).ok())
        .min()
        .unwrap_or(ETHERNET_MTU))
}
