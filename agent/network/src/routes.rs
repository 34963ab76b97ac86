//! The routes and addresses of this thread's network namespace.

use std::net::{Ipv4Addr, UdpSocket};
use std::{fs, io};

use ipnet::Ipv4Net;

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
        let table = fs::read_to_string("/proc/thread-self/net/route")?;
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
