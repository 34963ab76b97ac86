//! Blocking rtnetlink requests.

use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd as _, OwnedFd};

use ipnet::Ipv4Net;
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST, NetlinkMessage,
    NetlinkPayload,
};
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage as Request};
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{SendFlags, sendto};
use socket2::{Domain, Socket, Type};

const CREATE: u16 = NLM_F_CREATE | NLM_F_EXCL;

/// Where a route leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextHop {
    /// To a router.
    Gateway(Ipv4Addr),
    /// To an interface, with a preferred source address.
    Interface(u32, Option<Ipv4Addr>),
    /// To sockets of this namespace, which can bind any address of the destination.
    Local,
    /// Nowhere: senders get an error.
    Unreachable,
}

/// Configures the network namespace in which its socket was created. Errors are those of Linux.
#[derive(Debug)]
pub struct Netlink(Socket);

impl From<OwnedFd> for Netlink {
    fn from(socket: OwnedFd) -> Self {
        Self(socket.into())
    }
}

impl Netlink {
    /// The index of `lo` in every namespace.
    pub const LOOPBACK: u32 = 1;

    /// Opens a socket in this thread's namespace.
    pub fn open() -> io::Result<Self> {
        Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW, None).map(Self)
    }

    /// Creates a veth pair whose peer is in another namespace.
    pub fn add_veth(&self, name: &str, peer: &str, namespace: &OwnedFd) -> io::Result<()> {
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
    pub fn set_up(&self, name: &str) -> io::Result<u32> {
        let mut link = named(name);
        link.header.flags = LinkFlags::Up;
        link.header.change_mask = LinkFlags::Up;
        self.request(Request::SetLink(link), 0)?;
        self.index_of(name)
    }

    /// Returns the index of an interface.
    pub fn index_of(&self, name: &str) -> io::Result<u32> {
        Ok(rustix::net::netdevice::name_to_index(&self.0, name)?)
    }

    /// Deletes an interface, if it exists.
    pub fn delete_link(&self, name: &str) -> io::Result<()> {
        unless(libc::ENODEV, self.request(Request::DelLink(named(name)), 0)).map(drop)
    }

    /// Gives an interface a point-to-point address, which also routes `peer` through it.
    pub fn add_address(&self, link: u32, own: Ipv4Addr, peer: Ipv4Addr) -> io::Result<()> {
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

    /// Adds a route. Returns `false` if one with this destination and metric exists.
    pub fn add_route(&self, to: Ipv4Net, metric: u32, hop: NextHop) -> io::Result<bool> {
        let request = Request::NewRoute(route(to, metric, Some(hop)));
        unless(libc::EEXIST, self.request(request, CREATE))
    }

    /// Adds a route, or replaces the one with this destination and metric.
    pub fn replace_route(&self, to: Ipv4Net, metric: u32, hop: NextHop) -> io::Result<()> {
        let request = Request::NewRoute(route(to, metric, Some(hop)));
        self.request(request, NLM_F_CREATE | NLM_F_REPLACE)
    }

    /// Deletes a route of the main table, if it exists.
    pub fn delete_route(&self, to: Ipv4Net, metric: u32) -> io::Result<()> {
        let request = Request::DelRoute(route(to, metric, None));
        unless(libc::ESRCH, self.request(request, 0)).map(drop)
    }

    fn request(&self, request: Request, flags: u16) -> io::Result<()> {
        let mut message = NetlinkMessage::from(request);
        message.header.flags = NLM_F_REQUEST | NLM_F_ACK | flags;
        message.finalize();
        let mut buffer = vec![0; message.buffer_len()];
        message.serialize(&mut buffer);
        // With an explicit address, Linux checks the sender's privileges and not also those of the
        // socket's creator, which end at its own user namespace.
        sendto(
            &self.0,
            &buffer,
            SendFlags::empty(),
            &SocketAddrNetlink::new(0, 0),
        )?;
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

/// Returns whether a request had an effect, given the error that means that it had none.
fn unless(code: i32, result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error) if error.raw_os_error() == Some(code) => Ok(false),
        result => result.map(|()| true),
    }
}

/// Without a next hop, the message matches any.
fn route(to: Ipv4Net, metric: u32, hop: Option<NextHop>) -> RouteMessage {
    let mut route = RouteMessage::default();
    let (header, attributes) = (&mut route.header, &mut route.attributes);
    header.address_family = AddressFamily::Inet;
    header.table = RouteHeader::RT_TABLE_MAIN;
    header.protocol = RouteProtocol::Static;
    header.destination_prefix_length = to.prefix_len();
    attributes.push(RouteAttribute::Destination(RouteAddress::Inet(
        to.network(),
    )));
    attributes.push(RouteAttribute::Priority(metric));
    (header.kind, header.scope) = match hop {
        Some(NextHop::Gateway(gateway)) => {
            attributes.push(RouteAttribute::Gateway(RouteAddress::Inet(gateway)));
            (RouteType::Unicast, RouteScope::Universe)
        }
        Some(NextHop::Interface(index, source)) => {
            attributes.push(RouteAttribute::Oif(index));
            attributes.extend(source.map(|it| RouteAttribute::PrefSource(RouteAddress::Inet(it))));
            (RouteType::Unicast, RouteScope::Link)
        }
        Some(NextHop::Local) => {
            header.table = libc::RT_TABLE_LOCAL;
            attributes.push(RouteAttribute::Oif(Netlink::LOOPBACK));
            (RouteType::Local, RouteScope::Host)
        }
        Some(NextHop::Unreachable) => (RouteType::Unreachable, RouteScope::Universe),
        None => (RouteType::Unspec, RouteScope::NoWhere),
    };
    route
}

fn named(name: &str) -> LinkMessage {
    let mut link = LinkMessage::default();
    link.attributes.push(LinkAttribute::IfName(name.to_owned()));
    link
}
