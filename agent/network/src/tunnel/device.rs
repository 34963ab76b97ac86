//! Brings the device, its routes and its table to the desired state.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::{fs, io};

use ipnet::Ipv4Net;

use super::spec::{TunnelSpec, device_name};
use super::wireguard::WireGuard;
use crate::error::{NetworkError, during};
use crate::netlink::{Netlink, NextHop, unless};
use crate::nftables::{Kind, Table, TableId, rules};
use crate::routes::{HostRoute, is_local, uplink_mtu};
use crate::subnet::INTERFACE;

/// The top byte of the metric of every tunnel's routes, and of the number of its routing table.
const TAG: u32 = 0x4c;
const VXLAN_OVERHEAD: u32 = 50;
const WIREGUARD_OVERHEAD: u32 = 60;
/// For a host without blocks: the reverse path filter rejects a device that has no address.
const PLACEHOLDER: Ipv4Addr = Ipv4Addr::new(169, 254, 63, 1);

/// The tunnel of one agent's host. Its methods block.
#[derive(Debug)]
pub struct Tunnel {
    table: Table,
    /// What the device reflects; `None` if all of it must be set again.
    linked: Option<TunnelSpec>,
}

impl Tunnel {
    /// Changes nothing yet. A device that exists is adopted.
    ///
    /// # Errors
    /// The caller lacks `CAP_NET_ADMIN`.
    pub fn new(data_dir: &Path) -> Result<Self, NetworkError> {
        Ok(Self {
            table: Table::open(TableId::of(Kind::Tunnel, data_dir), data_dir)?,
            linked: None,
        })
    }

    /// Returns the MTU of the device, if it exists with the right transport.
    #[must_use]
    pub fn mtu(spec: &TunnelSpec) -> Option<u32> {
        let (host, name) = (Netlink::open().ok()?, device_name(spec.id));
        host.mtu_of(&name)
            .ok()
            .filter(|_| host.group_of(&name) == Some(spec.fingerprint()))
    }

    /// Drops the networks from `spec` that would newly shadow a route of the host, and returns
    /// those routes.
    ///
    /// # Errors
    /// The routes cannot be read.
    pub fn avoid_overlaps(spec: &mut TunnelSpec) -> io::Result<Vec<HostRoute>> {
        let overlap = |one: &Ipv4Net, other: &Ipv4Net| one.contains(other) || other.contains(one);
        let mut foreign = HostRoute::overlapping(Ipv4Net::default())?;
        foreign.retain(|it| {
            it.metric >> 24 != TAG
                && !it.interface.starts_with(INTERFACE)
                && spec
                    .ranges
                    .iter()
                    .any(|range| overlap(range, &it.destination))
        });
        if !foreign.is_empty() {
            let routed = routes(spec.id)?;
            let is_safe =
                |it: &Ipv4Net| !foreign.iter().any(|route| overlap(it, &route.destination));
            spec.ranges.retain(is_safe);
            spec.blocks
                .retain(|it| is_safe(it) || is_local(TunnelSpec::host_in(it)));
            for peer in spec.peers.values_mut() {
                peer.blocks.retain(|it| is_safe(it) || routed.contains(it));
            }
        }
        Ok(foreign)
    }

    /// Applies what has changed, and sets the `suspects` among the peers again. Returns whether it
    /// has reverted a change by another program.
    ///
    /// # Errors
    /// `nft` or a system call failed; the next call starts over.
    pub fn apply(
        &mut self,
        spec: &TunnelSpec,
        suspects: &BTreeSet<Ipv4Addr>,
    ) -> Result<bool, NetworkError> {
        let (host, name) = (
            Netlink::open().map_err(during("open a netlink socket"))?,
            device_name(spec.id),
        );
        let mut old = self
            .linked
            .take()
            .filter(|it| it.fingerprint() == spec.fingerprint());
        // This comes first, so that no failure leaves VXLAN running in place of WireGuard.
        if host
            .group_of(&name)
            .is_some_and(|it| it != spec.fingerprint())
        {
            host.delete_link(&name)
                .and_then(|()| host.unroute_marked(metric(spec.id)))
                .map_err(during("delete the old tunnel"))?;
        }
        let mut has_drifted = self.table.sync(rules::tunnel::contents(spec))?;
        let routed = routes(spec.id).map_err(during("read the routes"))?;
        has_drifted |= old
            .take_if(|it| destinations(it) != routed || host.index_of(&name).is_err())
            .is_some();
        let device = Device {
            host,
            name,
            spec,
            old,
        };
        has_drifted |= device
            .configure(&routed, suspects)
            .map_err(during("configure the tunnel"))?;
        self.linked = Some(spec.clone());
        Ok(has_drifted)
    }

    /// Deletes an agent's table. With an ID, it first deletes that device and its routes.
    ///
    /// # Errors
    /// `nft` or a system call failed.
    pub fn remove(data_dir: &Path, id: Option<u32>) -> Result<(), NetworkError> {
        let delete = |id| {
            let host = Netlink::open()?;
            host.delete_link(&device_name(id))?;
            host.unroute_marked(metric(id))?;
            routes(id)?
                .into_iter()
                .try_for_each(|it| host.delete_route(it, metric(id)))
        };
        id.map_or(Ok(()), delete)
            .map_err(during("delete the tunnel"))?;
        Table::delete(TableId::of(Kind::Tunnel, data_dir))
    }
}

fn metric(id: u32) -> u32 {
    (TAG << 24) | id
}

fn routes(id: u32) -> io::Result<BTreeSet<Ipv4Net>> {
    let all = HostRoute::overlapping(Ipv4Net::default())?.into_iter();
    Ok(all
        .filter(|it| it.metric == metric(id))
        .map(|it| it.destination)
        .collect())
}

fn destinations(spec: &TunnelSpec) -> BTreeSet<Ipv4Net> {
    spec.peers
        .values()
        .flat_map(|it| &it.blocks)
        .chain(&spec.ranges)
        .copied()
        .collect()
}

/// One pass over the device.
struct Device<'a> {
    host: Netlink,
    name: String,
    spec: &'a TunnelSpec,
    /// What it already reflects.
    old: Option<TunnelSpec>,
}

impl Device<'_> {
    /// Returns whether the rule for encrypted traffic had been deleted.
    fn configure(
        &self,
        routed: &BTreeSet<Ipv4Net>,
        suspects: &BTreeSet<Ipv4Addr>,
    ) -> io::Result<bool> {
        let (host, spec, metric) = (&self.host, self.spec, metric(self.spec.id));
        for range in spec.ranges.iter().filter(|it| !routed.contains(it)) {
            host.replace_route(*range, metric, NextHop::Unreachable)?;
        }
        let wireguard = self.create()?;
        let link = host.set_up(&self.name)?;
        if self.old.as_ref().is_none_or(|it| it.blocks != spec.blocks) {
            self.set_addresses(link)?;
        }
        if self.old.as_ref().is_none_or(|it| it.peers != spec.peers) {
            self.prune_peers(link, wireguard.as_ref())?;
        }
        let current = self.old.as_ref().filter(|it| it.source() == spec.source());
        for (address, peer) in &spec.peers {
            if current.and_then(|it| it.peers.get(address)) == Some(peer)
                && !suspects.contains(address)
            {
                continue;
            }
            match wireguard.as_ref().zip(peer.key) {
                Some((device, key)) => {
                    device.put_peer(key, SocketAddrV4::new(*address, spec.port), &peer.blocks)?
                }
                None => host.set_vxlan_peer(link, *address, spec.port_of(peer), true)?,
            }
            for block in &peer.blocks {
                // This host may have held the block before.
                unless(
                    libc::EADDRNOTAVAIL,
                    host.delete_address(link, TunnelSpec::host_in(block)),
                )?;
                host.route_block(
                    *block,
                    metric,
                    NextHop::Interface(link, spec.source()),
                    *address,
                )?;
            }
        }
        for stale in routed.difference(&destinations(spec)) {
            host.delete_route(*stale, metric)?;
        }
        Ok(wireguard.is_some() && host.route_marked(metric, link)? && self.old.is_some())
    }

    fn create(&self) -> io::Result<Option<WireGuard>> {
        let Self {
            host, name, spec, ..
        } = self;
        let (wireguard, overhead) = match &spec.encrypted {
            Some(encrypted) => {
                let key = encrypted
                    .key
                    .ok_or_else(|| io::Error::other("this node cannot encrypt"))?;
                unless(libc::EEXIST, host.add_wireguard(name, spec.fingerprint()))?;
                let device = WireGuard::open(name)?;
                device.listen(key, spec.port)?;
                // Traffic to host ports arrives from addresses that are routed over the uplink.
                fs::write(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"), "2")?;
                (Some(device), WIREGUARD_OVERHEAD)
            }
            None => {
                unless(libc::EEXIST, host.add_vxlan(name, spec))?;
                (None, VXLAN_OVERHEAD)
            }
        };
        let uplink = uplink_mtu(Some(spec.address))?;
        let mtu = uplink
            .min(spec.mtu.unwrap_or(uplink))
            .saturating_sub(overhead);
        if host.mtu_of(name)? != mtu {
            host.set_tunnel_mtu(name, mtu)?;
        }
        Ok(wireguard)
    }

    fn set_addresses(&self, link: u32) -> io::Result<()> {
        let blocks = &self.spec.blocks;
        for own in blocks
            .iter()
            .map(TunnelSpec::host_in)
            .chain(blocks.is_empty().then_some(PLACEHOLDER))
        {
            unless(libc::EEXIST, self.host.add_address(link, own, own))?;
        }
        for returned in self
            .old
            .iter()
            .flat_map(|it| &it.blocks)
            .filter(|it| !blocks.contains(it))
        {
            unless(
                libc::EADDRNOTAVAIL,
                self.host
                    .delete_address(link, TunnelSpec::host_in(returned)),
            )?;
        }
        Ok(())
    }

    fn prune_peers(&self, link: u32, wireguard: Option<&WireGuard>) -> io::Result<()> {
        let peers = &self.spec.peers;
        let Some(device) = wireguard else {
            let known = self.old.iter().flat_map(|it| &it.peers);
            return known
                .filter(|it| !peers.contains_key(it.0))
                .try_for_each(|(address, it)| {
                    self.host
                        .set_vxlan_peer(link, *address, self.spec.port_of(it), false)
                });
        };
        let wanted = BTreeSet::from_iter(peers.values().filter_map(|it| it.key));
        device
            .peers()?
            .into_iter()
            .filter(|it| !wanted.contains(it))
            .try_for_each(|it| device.remove_peer(it))
    }
}
