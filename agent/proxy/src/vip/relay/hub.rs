//! The namespace in which the relay listens, and its links to clients.

use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use ipnet::Ipv4Net;
use kelson_agent_network::{Netlink, Netns, NextHop};
use kelson_shim::proc::{self, descriptor_path};
use kelson_shim::record::ProcessIdentity;
use serde::{Deserialize, Serialize};
use socket2::Socket;

use super::sockets::Sockets;
use crate::vip::frontends::Frontend;
use crate::vip::plane::during;
use crate::vip::site::Site;

/// The source addresses of clients.
const CLIENTS: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 128, 0), 19);
const BACKLOG: i32 = 4096;
const FILE: &str = "hub.json";

/// Where a successor finds the hub, while its holder lives.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Location {
    boot_id: String,
    holder: Option<ProcessIdentity>,
    /// Unused, but part of the file's format.
    user: PathBuf,
    network: PathBuf,
    id: u64,
}

pub(super) struct Hub {
    site: Site,
    /// Its end of every link, and the name server.
    pub(super) address: Ipv4Addr,
    network: Arc<OwnedFd>,
    netlink: Netlink,
    sockets: Sockets,
}

impl Hub {
    /// Adopts the hub of a predecessor, or creates one.
    pub(super) fn open(site: Site, address: Ipv4Addr) -> io::Result<Self> {
        let namespace = adopt(&site).map_or_else(Netns::create, Ok);
        let namespace = namespace.map_err(during("create a network namespace"))?;
        let netlink = namespace.enter(Netlink::open)??;
        let (user, network) = (namespace.user_descriptor()?, namespace.descriptor()?);
        netlink.set_up("lo")?;
        netlink.replace_route(address.into(), 0, NextHop::Local)?;
        let location = Location {
            boot_id: proc::boot_id(),
            holder: proc::identify(std::process::id()),
            user: descriptor_path(&user).into(),
            network: descriptor_path(&network).into(),
            id: namespace.id()?,
        };
        if let Err(error) = fs::write(site.file(FILE), serde_json::to_vec(&location)?) {
            tracing::warn!(%error, "cannot write {FILE}; a handover will end relayed connections");
        }
        Ok(Self {
            site,
            address,
            network,
            netlink,
            sockets: Sockets::new(namespace),
        })
    }

    /// Makes the range bindable. Linux then refuses connections to its unbound ports.
    pub(super) fn claim(&self, range: Ipv4Net) -> io::Result<()> {
        self.netlink.replace_route(range, 0, NextHop::Local)
    }

    pub(super) fn bind(&mut self, frontend: Frontend) -> io::Result<Socket> {
        let socket = self.sockets.take(frontend.is_udp)?;
        // A predecessor may still listen.
        socket.set_reuse_port(true)?;
        socket.set_reuse_address(true)?;
        socket.bind(&frontend.address.into())?;
        if !frontend.is_udp {
            socket.listen(BACKLOG)?;
        }
        Ok(socket)
    }

    /// Routes DNS and the range from a client's namespace. Returns whether anything was missing.
    pub(super) fn connect(
        &self,
        client: &Netlink,
        id: u64,
        range: Option<Ipv4Net>,
    ) -> io::Result<bool> {
        let (outer, inner) = (self.site.link(), format!("client{id:x}"));
        if client.set_up(&outer).is_err() || self.netlink.index_of(&inner).is_err() {
            // Closing sockets can keep an earlier hub or client alive for a while.
            client.delete_link(&outer)?;
            self.netlink.delete_link(&inner)?;
            if let Err(error) = self.add_link(client, &outer, &inner) {
                client.delete_link(&outer)?;
                return Err(error);
            }
        }
        let (fallback, mut was_missing) = (self.site.fallback_metric(), false);
        for to in range.into_iter().chain([self.address.into()]) {
            was_missing |= client.add_route(to, fallback, NextHop::Unreachable)?;
            was_missing |=
                client.add_route(to, self.site.metric(), NextHop::Gateway(self.address))?;
        }
        Ok(was_missing)
    }

    fn add_link(&self, client: &Netlink, outer: &str, inner: &str) -> io::Result<()> {
        client.add_veth(outer, inner, &self.network)?;
        let (outer, inner) = (client.set_up(outer)?, self.netlink.set_up(inner)?);
        // Addresses rotate with the index, clear of an earlier client's closing connections.
        let start = (inner % CLIENTS.hostmask().to_bits()) as usize;
        for address in CLIENTS.hosts().skip(start).chain(CLIENTS.hosts()) {
            // The route reserves the address, and vanishes with the link.
            if self
                .netlink
                .add_route(address.into(), 1, NextHop::Interface(inner, None))?
            {
                self.netlink.add_address(inner, self.address, address)?;
                return client.add_address(outer, address, self.address);
            }
        }
        Err(io::Error::other(format!("{CLIENTS} has no free address")))
    }
}

fn adopt(site: &Site) -> Option<Netns> {
    let at: Location = serde_json::from_slice(&fs::read(site.file(FILE)).ok()?).ok()?;
    (at.boot_id == proc::boot_id() && proc::is_alive(at.holder?)).then_some(())?;
    let namespace = Netns::open(&at.network).ok()?;
    (namespace.id().ok()? == at.id).then_some(namespace)
}
