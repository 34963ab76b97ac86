//! Receives the TCP packets that nftables rules pass to `log group`.

use std::io::{self, Read as _};
use std::os::fd::{AsRawFd, RawFd};

use netlink_packet_core::NLM_F_ACK;
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use socket2::Socket;

use crate::nfnetlink::{self, Attributes, Message, attribute};
use crate::syn_packet::Syn;

const PACKET: u16 = 0x400;
const PAYLOAD: u16 = 9;
const PREFIX: u16 = 10;

const CONFIG: u16 = 0x401;
const COMMAND: u16 = 1;
const BIND: u8 = 1;
const MODE: u16 = 2;
/// Copies the first 120 bytes of a packet: the longest IPv4 and TCP headers.
const COPY_HEADERS: [u8; 6] = [0, 0, 0, 120, 2, 0];
const BATCH_SIZE: u16 = 5;

/// Firewalls log to low groups.
const FIRST_GROUP: u16 = 0x8000;
const GROUPS_TRIED: u16 = 64;
/// Linux allocates only what is queued.
const BACKLOG: usize = 16 << 20;

/// A log group of this thread's network namespace.
#[derive(Debug)]
pub struct SynLog {
    socket: Socket,
    /// The number for `log group`.
    pub group: u16,
}

impl SynLog {
    /// Binds a free group. The same seed gives the same group while that is free.
    ///
    /// # Errors
    /// Linux lacks `nfnetlink_log`, or the caller a privilege.
    pub fn open(seed: u16) -> io::Result<Self> {
        let socket = nfnetlink::open()?;
        set_socket_recv_buffer_size_force(&socket, BACKLOG)
            .or_else(|_| socket.set_recv_buffer_size(BACKLOG))?;
        let settings = [
            attribute(COMMAND, &[BIND]),
            attribute(MODE, &COPY_HEADERS),
            attribute(BATCH_SIZE, &1_u32.to_be_bytes()),
        ]
        .concat();
        let bind = |step| {
            let group = FIRST_GROUP | seed.wrapping_add(step);
            let [high, low] = group.to_be_bytes();
            nfnetlink::exchange(
                &socket,
                CONFIG,
                NLM_F_ACK,
                [0, 0, high, low],
                &settings,
                |_| {},
            )
            .map(|()| group)
        };
        let group =
            bind(0).or_else(|error| (1..GROUPS_TRIED).find_map(|it| bind(it).ok()).ok_or(error))?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, group })
    }

    /// Reads the packets of one datagram, each with whether its rule has this prefix.
    ///
    /// # Errors
    /// `WouldBlock` if there is none. Any other error means that packets were lost.
    pub fn read(&self, prefix: &str) -> io::Result<Vec<(Syn, bool)>> {
        let mut buffer = [0; 2048];
        let length = (&self.socket).read(&mut buffer)?;
        let messages = Message::all(buffer.get(..length).unwrap_or_default());
        let packets = messages
            .filter(|it| it.kind == PACKET)
            .filter_map(|message| {
                let fields = message.of_family(nfnetlink::Family::Ip)?;
                let has_prefix = fields.get(PREFIX).and_then(Attributes::string) == Some(prefix);
                Some((Syn::parse(fields.get(PAYLOAD)?.0)?, has_prefix))
            });
        Ok(packets.collect())
    }
}

impl AsRawFd for SynLog {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }
}
