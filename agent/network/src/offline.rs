//! A network namespace that has only its loopback interface.

use std::fs;
use std::io;
use std::net::Ipv4Addr;

use crate::netlink::Netlink;
use crate::netns::Netns;

/// Brings up the loopback interface of a new namespace, and also gives it `address`, so that a
/// program can bind and dial the address that it is configured with.
///
/// # Errors
/// The namespace cannot be entered or configured.
pub fn set_up_offline(namespace: &Netns, address: Ipv4Addr) -> io::Result<()> {
    namespace.enter(|| {
        fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")?;
        let inside = Netlink::open()?;
        let loopback = inside.set_up("lo")?;
        match address.is_loopback() {
            true => Ok(()),
            false => inside.add_address(loopback, address, address),
        }
    })?
}
