//! Lists and ends tracked flows. A busy socket would otherwise keep its first NAT decision and its
//! first verdict forever.

use std::io;
use std::net::SocketAddrV4;

use socket2::Socket;

use crate::nfnetlink::{self, Attributes, attribute, nested};

const UPDATE: u16 = 0x100;
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;

const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const STATUS: u16 = 3;
const SEEN_REPLY: u8 = 1 << 1;
const ASSURED: u8 = 1 << 2;
const MARK: u16 = 8;
const ZONE: u16 = 18;
const FILTER: u16 = 25;
const FILTER_BY_PROTOCOL: u32 = 1 << 3;

const TUPLE_IP: u16 = 1;
const TUPLE_PROTOCOL: u16 = 2;
const PROTOCOL_NUMBER: u16 = 1;
/// The attributes of an address and a port.
const SOURCE: (u16, u16) = (1, 2);
const DESTINATION: (u16, u16) = (2, 3);

const PROTOCOL_INFO: u16 = 4;
const TCP_INFO: u16 = 1;
const TCP_STATE: u16 = 1;
const TCP_CLIENT_FLAGS: u16 = 4;
const STATE_ESTABLISHED: u8 = 3;
const STATE_FIN_WAIT: u8 = 4;
const STATE_CLOSE_WAIT: u8 = 5;
const STATE_CLOSE: u8 = 8;
const FLAG_CLOSE_INIT: u8 = 1 << 2;

const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;

/// Deletes the UDP or TCP flows for which `is_stale(dialed, reached)` holds. Returns the client and
/// the dialed address of those that had got a reply.
///
/// # Errors
/// Linux lacks `nf_conntrack_netlink`, or the caller a privilege.
pub fn delete_flows(
    is_udp: bool,
    is_stale: impl Fn(SocketAddrV4, SocketAddrV4) -> bool,
) -> io::Result<Vec<(SocketAddrV4, SocketAddrV4)>> {
    let flows = find_flows(is_udp, is_stale)?;
    flows.delete().map(|()| flows.answered)
}

/// Flows that are about to be deleted.
#[derive(Debug)]
pub struct StaleFlows {
    socket: Socket,
    keys: Vec<Vec<u8>>,
    /// The client and the dialed address of those that have got a reply.
    pub answered: Vec<(SocketAddrV4, SocketAddrV4)>,
}

impl StaleFlows {
    /// Deletes those that still exist.
    pub fn delete(&self) -> io::Result<()> {
        self.keys
            .iter()
            .try_for_each(|key| nfnetlink::change(&self.socket, DELETE, key))
    }
}

/// Finds what [`delete_flows`] would delete.
pub fn find_flows(
    is_udp: bool,
    is_stale: impl Fn(SocketAddrV4, SocketAddrV4) -> bool,
) -> io::Result<StaleFlows> {
    let protocol = [if is_udp { UDP } else { TCP }];
    let mut answered = Vec::new();
    let mut key_if_stale = |flow: Attributes| {
        let (original, reply) = (flow.get(ORIGINAL)?, flow.get(REPLY)?);
        // Linux before 5.8 ignores the filter.
        let is_match = original.get(TUPLE_PROTOCOL)?.get(PROTOCOL_NUMBER)?.0 == protocol;
        (is_match && is_stale(end(original, DESTINATION)?, end(reply, SOURCE)?)).then(|| {
            let status = flow.get(STATUS).and_then(|it| it.0.last());
            if status.is_some_and(|it| it & SEEN_REPLY != 0) {
                answered.extend(end(original, SOURCE).zip(end(original, DESTINATION)));
            }
            key_of(flow, original)
        })
    };
    let tuple = nested(TUPLE_PROTOCOL, &attribute(PROTOCOL_NUMBER, &protocol));
    let fields = attribute(ORIGINAL, &FILTER_BY_PROTOCOL.to_ne_bytes());
    let filter = [nested(ORIGINAL, &tuple), nested(FILTER, &fields)].concat();
    let (socket, mut keys) = (nfnetlink::open()?, Vec::new());
    nfnetlink::dump(&socket, GET, &filter, |it| keys.extend(key_if_stale(it)))?;
    Ok(StaleFlows {
        socket,
        keys,
        answered,
    })
}

/// A TCP connection or UDP flow that Linux tracks.
#[derive(Debug)]
pub struct TrackedFlow {
    /// UDP instead of TCP.
    pub is_udp: bool,
    /// The client, before any translation.
    pub client: SocketAddrV4,
    /// The address that the client dialed.
    pub dialed: SocketAddrV4,
    /// The destination after translation.
    pub reached: SocketAddrV4,
    /// The client after translation.
    pub seen_as: SocketAddrV4,
    /// For TCP, whether its handshake was completed.
    pub is_assured: bool,
    /// For TCP, whether it is established and the server has not closed its side.
    pub is_open: bool,
    /// The connection mark.
    pub mark: u32,
    key: Vec<u8>,
}

impl TrackedFlow {
    /// The bit in the mark of a connection that [`Self::cut`] has ended. A rule must reset it.
    pub const CUT: u32 = crate::marks::CUT_MARK;

    /// Visits the flows of this thread's network namespace.
    ///
    /// # Errors
    /// Linux lacks `nf_conntrack_netlink`, or the caller a privilege.
    pub fn for_each(mut visit: impl FnMut(Self)) -> io::Result<()> {
        nfnetlink::dump(&nfnetlink::open()?, GET, &[], |it| {
            Self::parse(it).into_iter().for_each(&mut visit);
        })
    }

    fn parse(flow: Attributes) -> Option<Self> {
        let (original, reply) = (flow.get(ORIGINAL)?, flow.get(REPLY)?);
        let protocol = original
            .get(TUPLE_PROTOCOL)?
            .get(PROTOCOL_NUMBER)?
            .0
            .first();
        let mark = flow.get(MARK).and_then(|it| it.0.first_chunk());
        Some(Self {
            is_udp: *protocol.filter(|it| [TCP, UDP].contains(it))? == UDP,
            client: end(original, SOURCE)?,
            dialed: end(original, DESTINATION)?,
            reached: end(reply, SOURCE)?,
            seen_as: end(reply, DESTINATION)?,
            is_assured: flow.get(STATUS)?.0.last()? & ASSURED != 0,
            is_open: is_open(flow).unwrap_or(false),
            mark: mark.map_or(0, |it| u32::from_be_bytes(*it)),
            key: key_of(flow, original),
        })
    }

    /// Deletes UDP flows and marks TCP connections. A deleted connection would be tracked again
    /// with its next packet, possibly with the server as its client.
    ///
    /// # Errors
    /// As for [`Self::for_each`].
    pub fn cut(flows: &[Self]) -> io::Result<()> {
        let socket = nfnetlink::open()?;
        // Only a closed entry is replaced by a new connection between the same ports.
        let closed = [
            attribute(TCP_STATE, &[STATE_CLOSE]),
            attribute(TCP_CLIENT_FLAGS, &[FLAG_CLOSE_INIT; 2]),
        ];
        let closed = nested(PROTOCOL_INFO, &nested(TCP_INFO, &closed.concat()));
        flows.iter().try_for_each(|it| {
            let mark = attribute(MARK, &(it.mark | Self::CUT).to_be_bytes());
            match it.is_udp {
                true => nfnetlink::change(&socket, DELETE, &it.key),
                false => nfnetlink::change(
                    &socket,
                    UPDATE,
                    &[it.key.clone(), mark, closed.clone()].concat(),
                ),
            }
        })
    }
}

fn is_open(flow: Attributes) -> Option<bool> {
    let tcp = flow.get(PROTOCOL_INFO)?.get(TCP_INFO)?;
    Some(match *tcp.get(TCP_STATE)?.0.first()? {
        STATE_FIN_WAIT | STATE_CLOSE_WAIT => {
            tcp.get(TCP_CLIENT_FLAGS)?.0.first()? & FLAG_CLOSE_INIT != 0
        }
        state => state == STATE_ESTABLISHED,
    })
}

fn key_of(flow: Attributes, original: Attributes) -> Vec<u8> {
    let zone = flow.get(ZONE).map(|it| attribute(ZONE, it.0));
    [nested(ORIGINAL, original.0), zone.unwrap_or_default()].concat()
}

fn end(tuple: Attributes, (address, port): (u16, u16)) -> Option<SocketAddrV4> {
    Some(SocketAddrV4::new(
        tuple.get(TUPLE_IP)?.get(address)?.address()?,
        tuple.get(TUPLE_PROTOCOL)?.get(port)?.port_at(0)?,
    ))
}
