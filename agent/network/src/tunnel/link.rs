//! The rtnetlink requests of a tunnel.

use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::link::{InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkInfo};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteFlags, RouteScope};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage as Request};

use super::spec::TunnelSpec;
use crate::netlink::{Netlink, NextHop, named, route, unless};
use crate::nftables::rules::tunnel::{MARK, SOURCE_PORTS};
use crate::routes::is_local;

const CREATE: u16 = NLM_F_CREATE | NLM_F_EXCL;
const REPLACE: u16 = NLM_F_CREATE | NLM_F_REPLACE;
const RULE_PRIORITY: u32 = 90;

/// Derived from the host's address, so that peers need neither ARP nor learning.
fn hardware_address(host: Ipv4Addr) -> Vec<u8> {
    [&[0x02, 0x6b], &host.octets()[..]].concat()
}

fn rule(table: u32) -> RuleMessage {
    let mut rule = RuleMessage::default();
    (rule.header.family, rule.header.action) = (AddressFamily::Inet, RuleAction::ToTable);
    rule.attributes = vec![
        RuleAttribute::Priority(RULE_PRIORITY),
        RuleAttribute::FwMark(MARK),
        RuleAttribute::FwMask(MARK),
        RuleAttribute::Table(table),
    ];
    rule
}

impl Netlink {
    pub(super) fn add_vxlan(&self, name: &str, spec: &TunnelSpec) -> io::Result<()> {
        let mut options = vec![
            InfoVxlan::Id(spec.id),
            InfoVxlan::Port(spec.port),
            // Some versions of Linux use the upper bound too.
            InfoVxlan::PortRange((SOURCE_PORTS.start, SOURCE_PORTS.end - 1)),
            InfoVxlan::Learning(false),
        ];
        options.extend(is_local(spec.address).then_some(InfoVxlan::Local(spec.address)));
        let mut link = named(name);
        link.attributes.extend([
            LinkAttribute::Group(spec.fingerprint()),
            LinkAttribute::Address(hardware_address(spec.address)),
            LinkAttribute::LinkInfo(vec![
                LinkInfo::Kind(InfoKind::Vxlan),
                LinkInfo::Data(InfoData::Vxlan(options)),
            ]),
        ]);
        self.request(Request::NewLink(link), CREATE)
    }

    pub(super) fn add_wireguard(&self, name: &str, group: u32) -> io::Result<()> {
        let mut link = named(name);
        link.attributes.extend([
            LinkAttribute::Group(group),
            LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Wireguard)]),
        ]);
        self.request(Request::NewLink(link), CREATE)
    }

    pub(super) fn group_of(&self, name: &str) -> Option<u32> {
        self.link_attribute(name, libc::IFLA_GROUP)
            .ok()
            .map(u32::from_ne_bytes)
    }

    pub(super) fn set_tunnel_mtu(&self, name: &str, mtu: u32) -> io::Result<()> {
        let mut link = named(name);
        link.attributes.push(LinkAttribute::Mtu(mtu));
        self.request(Request::SetLink(link), 0)
    }

    /// Adds or deletes the neighbor and forwarding entries that lead to a peer over VXLAN.
    pub(super) fn set_vxlan_peer(
        &self,
        link: u32,
        peer: Ipv4Addr,
        port: u16,
        is_wanted: bool,
    ) -> io::Result<()> {
        for (family, flags) in [
            (AddressFamily::Bridge, NeighbourFlags::Own),
            (AddressFamily::Inet, NeighbourFlags::empty()),
        ] {
            let mut entry = NeighbourMessage::default();
            (entry.header.family, entry.header.ifindex) = (family, link);
            (entry.header.state, entry.header.flags) = (NeighbourState::Permanent, flags);
            entry.attributes = vec![
                NeighbourAttribute::Destination(NeighbourAddress::Inet(peer)),
                NeighbourAttribute::LinkLayerAddress(hardware_address(peer)),
            ];
            if family == AddressFamily::Bridge {
                entry.attributes.push(NeighbourAttribute::Port(port));
            }
            match is_wanted {
                true => self.request(Request::NewNeighbour(entry), REPLACE),
                false => {
                    unless(libc::ENOENT, self.request(Request::DelNeighbour(entry), 0)).map(drop)
                }
            }?;
        }
        Ok(())
    }

    /// Routes a block to its host, which is a neighbor on the tunnel.
    pub(super) fn route_block(
        &self,
        block: Ipv4Net,
        metric: u32,
        hop: NextHop,
        peer: Ipv4Addr,
    ) -> io::Result<()> {
        let mut route = route(block, metric, Some(hop));
        (route.header.scope, route.header.flags) = (RouteScope::Universe, RouteFlags::Onlink);
        route
            .attributes
            .push(RouteAttribute::Gateway(RouteAddress::Inet(peer)));
        self.request(Request::NewRoute(route), REPLACE)
    }

    /// Sends marked packets into a device. Returns whether the rule or its route was missing.
    pub(super) fn route_marked(&self, table: u32, link: u32) -> io::Result<bool> {
        let mut all = route(Ipv4Net::default(), 0, Some(NextHop::Interface(link, None)));
        all.attributes.push(RouteAttribute::Table(table));
        let lacked_route = unless(libc::EEXIST, self.request(Request::NewRoute(all), CREATE))?;
        Ok(unless(
            libc::EEXIST,
            self.request(Request::NewRule(rule(table)), CREATE),
        )? || lacked_route)
    }

    pub(super) fn unroute_marked(&self, table: u32) -> io::Result<()> {
        unless(libc::ENOENT, self.request(Request::DelRule(rule(table)), 0)).map(drop)
    }
}
