//! A new network namespace and its link to the host.

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;

use ipnet::Ipv4Net;
use rustix::thread::UnshareFlags;

use crate::error::{NetworkError, during};
use crate::netlink::{Netlink, NextHop};
use crate::subnet::{INTERFACE, Subnet};

/// A network namespace with `lo`, `eth0` and a default route.
#[derive(Debug)]
pub struct Sandbox {
    /// Keeps the namespace alive.
    pub namespace: OwnedFd,
    /// The address of `eth0`.
    pub address: Ipv4Addr,
}

/// Creates a namespace with the first free address among the indexes that `next` returns.
pub(crate) fn create(subnet: Subnet, next: impl Fn() -> u32) -> Result<Sandbox, NetworkError> {
    let (namespace, inside) = new_namespace().map_err(during("create a network namespace"))?;
    let host = Netlink::open().map_err(during("open a netlink socket"))?;
    for _ in 0..subnet.capacity() {
        let (address, gateway) = (subnet.address(next()), subnet.gateway());
        let name = format!("{INTERFACE}{:08x}", address.to_bits());
        match host.add_veth(&name, "eth0", &namespace) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
            created => created.map_err(during("create a veth pair"))?,
        }
        let configure = || {
            let setting = |path: String| fs::write(format!("/proc/sys/net/{path}"), "1");
            // Lets ports be published on loopback. The firewall keeps containers out of it.
            setting(format!("ipv4/conf/{name}/route_localnet"))?;
            // Otherwise the host could accept a container's router advertisements.
            match setting(format!("ipv6/conf/{name}/disable_ipv6")) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                written => written?,
            }
            host.add_address(host.set_up(&name)?, gateway, address)?;
            inside.set_up("lo")?;
            inside.add_address(inside.set_up("eth0")?, address, gateway)?;
            inside.replace_route(Ipv4Net::default(), 0, NextHop::Gateway(gateway))
        };
        configure().map_err(during("configure a veth pair"))?;
        return Ok(Sandbox { namespace, address });
    }
    Err(NetworkError::Exhausted(subnet))
}

/// Uses a short-lived thread, so that no other code ever runs in the namespace.
fn new_namespace() -> io::Result<(OwnedFd, Netlink)> {
    let thread = std::thread::Builder::new().spawn(|| {
        #[expect(
            deprecated,
            reason = "the successor is unsafe only because of CLONE_FILES"
        )]
        rustix::thread::unshare(UnshareFlags::NEWNET)?;
        // Images that run as a non-root user expect to bind port 80 and to ping, as in Docker.
        fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")?;
        // This fails in a user namespace that does not map all groups.
        let _is_allowed = fs::write("/proc/sys/net/ipv4/ping_group_range", "0 2147483647");
        let namespace = File::open("/proc/thread-self/ns/net")?;
        Ok((namespace.into(), Netlink::open()?))
    })?;
    thread
        .join()
        .map_err(|_| io::Error::other("the thread panicked"))?
}
