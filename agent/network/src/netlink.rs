//! Blocking rtnetlink requests.

use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd as _, OwnedFd};

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage as Request};
use socket2::{Domain, Socket, Type};

const CREATE: u16 = NLM_F_CREATE | NLM_F_EXCL;

/// A socket in the network namespace of the thread that opened it.
pub(crate) struct Netlink(Socket);

impl Netlink {
    pub(crate) fn open() -> io::Result<Self> {
        Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW, None).map(Self)
    }

    /// Creates a veth pair whose peer is in another namespace.
    pub(crate) fn add_veth(&self, name: &str, peer: &str, namespace: &OwnedFd) -> io::Result<()> {
        let (mut link, mut peer) = (named(name), named(peer));
        peer.attributes
            .push(LinkAttribute::NetNsFd(namespace.as_raw_fd()));
        link.attributes.push(LinkAttribute::LinkInfo(vec![
            LinkInfo::Kind(InfoKind::Veth),
            LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(peer))),
        ]));
        // udev replaces a random MAC address, after the peer may have cached it.
        link.attributes
            .push(LinkAttribute::Address(vec![0x02, 0x6b, 0x65, 0x6c, 0, 1]));
        self.request(Request::NewLink(link), CREATE)
    }

    /// Brings an interface up and returns its index.
    pub(crate) fn set_up(&self, name: &str) -> io::Result<u32> {
        let mut link = named(name);
        link.header.flags = LinkFlags::Up;
        link.header.change_mask = LinkFlags::Up;
        self.request(Request::SetLink(link), 0)?;
        Ok(rustix::net::netdevice::name_to_index(&self.0, name)?)
    }

    /// Gives an interface a point-to-point address, which also routes `peer` through it.
    pub(crate) fn add_address(&self, link: u32, own: Ipv4Addr, peer: Ipv4Addr) -> io::Result<()> {
        let mut address = AddressMessage::default();
        address.header.family = AddressFamily::Inet;
        address.header.prefix_len = 32;
        address.header.index = link;
        address.attributes = vec![
            AddressAttribute::Local(own.into()),
            AddressAttribute::Address(peer.into()),
        ];
        self.request(Request::NewAddress(address), CREATE)
    }

    pub(crate) fn add_default_route(&self, gateway: Ipv4Addr) -> io::Result<()> {
        let mut route = RouteMessage::default();
        route.header.address_family = AddressFamily::Inet;
        route.header.table = RouteHeader::RT_TABLE_MAIN;
        route.header.protocol = RouteProtocol::Static;
        route.header.scope = RouteScope::Universe;
        route.header.kind = RouteType::Unicast;
        route.attributes = vec![RouteAttribute::Gateway(RouteAddress::Inet(gateway))];
        self.request(Request::NewRoute(route), CREATE)
    }

    fn request(&self, request: Request, flags: u16) -> io::Result<()> {
        let mut message = NetlinkMessage::from(request);
        message.header.flags = NLM_F_REQUEST | NLM_F_ACK | flags;
        message.finalize();
        let mut buffer = vec![0; message.buffer_len()];
        message.serialize(&mut buffer);
        self.0.send(&buffer)?;
        buffer.resize(4096, 0);
        let length = (&self.0).read(&mut buffer)?;
        buffer.truncate(length);
        let reply = NetlinkMessage::<Request>::deserialize(&buffer).map_err(io::Error::other)?;
        match reply.payload {
            NetlinkPayload::Error(ack) if ack.code.is_none() => Ok(()),
            NetlinkPayload::Error(error) => Err(error.to_io()),
            _ => Err(io::Error::other("unexpected netlink reply")),
        }
    }
}

fn named(name: &str) -> LinkMessage {
    let mut link = LinkMessage::default();
    link.attributes.push(LinkAttribute::IfName(name.to_owned()));
    link
}
