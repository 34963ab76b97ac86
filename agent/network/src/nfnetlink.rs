//! Blocking netfilter netlink requests, and the framing of their messages.

use std::io::{self, Read as _};
use std::net::Ipv4Addr;

use netlink_packet_core::{
    NLA_F_NESTED, NLA_TYPE_MASK, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR,
};
use socket2::{Domain, Socket, Type};

/// Larger than any datagram of the kernel.
pub(crate) const DATAGRAM: usize = 64 << 10;
/// The netlink header and `nfgenmsg`.
const HEADERS: usize = 20;

/// The address family of an nftables table, with its number in netlink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    /// IPv4 and IPv6.
    Inet = 1,
    Ip = 2,
}

impl std::fmt::Display for Family {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Inet => "inet",
            Self::Ip => "ip",
        })
    }
}

/// A sequence of netlink attributes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attributes<'a>(pub(crate) &'a [u8]);

impl<'a> Attributes<'a> {
    /// Iterates over types and values.
    pub(crate) fn all(self) -> impl Iterator<Item = (u16, Self)> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let [a, b, c, d] = *rest.first_chunk()?;
            let length = usize::from(u16::from_ne_bytes([a, b]));
            let value = rest.get(4..length)?;
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            Some((u16::from_ne_bytes([c, d]) & NLA_TYPE_MASK, Self(value)))
        })
    }

    pub(crate) fn get(self, kind: u16) -> Option<Self> {
        self.all().find(|it| it.0 == kind).map(|it| it.1)
    }

    pub(crate) fn string(self) -> Option<&'a str> {
        str::from_utf8(self.0.strip_suffix(&[0])?).ok()
    }

    pub(crate) fn address(self) -> Option<Ipv4Addr> {
        self.0.first_chunk::<4>().map(|it| Ipv4Addr::from(*it))
    }

    pub(crate) fn port_at(self, offset: usize) -> Option<u16> {
        Some(u16::from_be_bytes(*self.0.get(offset..)?.first_chunk()?))
    }
}

/// Encodes one attribute, which must be shorter than 64 KiB.
pub(crate) fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = (4 + value.len()) as u16;
    let mut bytes = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

pub(crate) fn nested(kind: u16, value: &[u8]) -> Vec<u8> {
    attribute(kind | NLA_F_NESTED, value)
}

/// One message of a datagram.
pub(crate) struct Message<'a> {
    pub(crate) kind: u16,
    payload: &'a [u8],
}

impl<'a> Message<'a> {
    pub(crate) fn all(mut rest: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || {
            let [a, b, c, d, e, f] = *rest.first_chunk()?;
            let length = u32::from_ne_bytes([a, b, c, d]) as usize;
            let (kind, payload) = (u16::from_ne_bytes([e, f]), rest.get(16..length)?);
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            Some(Self { kind, payload })
        })
    }

    /// What follows the four bytes of the protocol's own header.
    pub(crate) fn attributes(&self) -> Attributes<'a> {
        Attributes(self.payload.get(4..).unwrap_or_default())
    }

    /// Returns `None` for another address family.
    pub(crate) fn of_family(&self, wanted: Family) -> Option<Attributes<'a>> {
        let ([family, ..], rest) = self.payload.split_first_chunk::<4>()?;
        (*family == wanted as u8).then_some(Attributes(rest))
    }
}

pub(crate) fn open() -> io::Result<Socket> {
    let protocol = Some(libc::NETLINK_NETFILTER.into());
    Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW, protocol)
}

/// Lists IPv4 objects. A table or set that does not exist has none.
pub(crate) fn dump(
    socket: &Socket,
    kind: u16,
    attributes: &[u8],
    each: impl FnMut(Attributes),
) -> io::Result<()> {
    request(socket, Family::Ip, kind, NLM_F_DUMP, attributes, each)
}

/// Updates or deletes an IPv4 object, if it still exists.
pub(crate) fn change(socket: &Socket, kind: u16, attributes: &[u8]) -> io::Result<()> {
    request(socket, Family::Ip, kind, NLM_F_ACK, attributes, |_| {})
}

/// Sends a request about the objects of a family, and passes on their attributes.
pub(crate) fn request(
    socket: &Socket,
    family: Family,
    kind: u16,
    flags: u16,
    attributes: &[u8],
    mut each: impl FnMut(Attributes),
) -> io::Result<()> {
    exchange(
        socket,
        kind,
        flags,
        [family as u8, 0, 0, 0],
        attributes,
        |it| it.of_family(family).into_iter().for_each(&mut each),
    )
}

/// Sends a request and passes on its replies. Generic netlink has the same framing.
pub(crate) fn exchange(
    mut socket: &Socket,
    kind: u16,
    flags: u16,
    header: [u8; 4],
    attributes: &[u8],
    mut each: impl FnMut(&Message),
) -> io::Result<()> {
    let length = ((HEADERS + attributes.len()) as u32).to_ne_bytes();
    let (kind, flags) = (kind.to_ne_bytes(), (NLM_F_REQUEST | flags).to_ne_bytes());
    socket.send(&[&length[..], &kind, &flags, &[0; 8], &header, attributes].concat())?;
    let mut buffer = vec![0; DATAGRAM];
    loop {
        let length = socket.read(&mut buffer)?;
        for message in Message::all(buffer.get(..length).unwrap_or_default()) {
            if matches!(message.kind, NLMSG_DONE | NLMSG_ERROR) {
                let code = message.payload.first_chunk();
                return match code.map_or(0, |it| i32::from_ne_bytes(*it).saturating_neg()) {
                    ..=0 | libc::ENOENT => Ok(()),
                    code => Err(io::Error::from_raw_os_error(code)),
                };
            }
            each(&message);
        }
    }
}
