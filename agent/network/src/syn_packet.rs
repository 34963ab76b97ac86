//! Repeats or refuses the first packet of a TCP connection, in its client's network namespace.

use std::io;
use std::net::SocketAddrV4;

use socket2::{Domain, Socket, Type};

const TCP: u8 = 6;
const TTL: u8 = 64;
const RST_ACK: u8 = 0x14;
const MIN_HEADER: usize = 20;

/// The first packet of a TCP connection, without data.
#[derive(Debug, Clone)]
pub struct Syn {
    /// Its source.
    pub client: SocketAddrV4,
    /// Its destination.
    pub dialed: SocketAddrV4,
    /// Its sequence number, which a retransmission shares.
    pub sequence: u32,
    /// Its TCP header, with the options.
    header: Vec<u8>,
}

impl Syn {
    /// Reads an IPv4 packet that carries TCP.
    pub(crate) fn parse(packet: &[u8]) -> Option<Self> {
        let tcp = packet.get(usize::from(packet.first()? & 0xf) * 4..)?;
        let header = tcp
            .get(..usize::from(tcp.get(12)? >> 4) * 4)
            .filter(|it| it.len() >= MIN_HEADER)?;
        let end = |address: usize, port: usize| {
            let address: [u8; 4] = *packet.get(address..)?.first_chunk()?;
            Some(SocketAddrV4::new(
                address.into(),
                u16::from_be_bytes(*header.get(port..)?.first_chunk()?),
            ))
        };
        Some(Self {
            client: end(12, 0)?,
            dialed: end(16, 2)?,
            sequence: u32::from_be_bytes(*header.get(4..)?.first_chunk()?),
            header: header.to_vec(),
        })
    }
}

/// A raw socket. Its packets take the same path as those of its namespace's programs.
#[derive(Debug)]
pub struct PacketSender(Socket);

impl PacketSender {
    /// Opens one in this thread's network namespace.
    ///
    /// # Errors
    /// The caller lacks `CAP_NET_RAW` there.
    pub fn open() -> io::Result<Self> {
        Socket::new(
            Domain::IPV4,
            Type::RAW.nonblocking(),
            Some(libc::IPPROTO_RAW.into()),
        )
        .map(Self)
    }

    /// Retransmits a SYN, which its client would do only after a second or more.
    ///
    /// # Errors
    /// It has no route, or a rule drops it.
    pub fn repeat(&self, syn: &Syn) -> io::Result<()> {
        self.send(syn.client, syn.dialed, syn.header.clone())
    }

    /// Makes the client's `connect` fail with `ECONNREFUSED`.
    ///
    /// # Errors
    /// As for [`Self::repeat`].
    pub fn refuse(&self, syn: &Syn) -> io::Result<()> {
        let header: [&[u8]; 6] = [
            &syn.dialed.port().to_be_bytes(),
            &syn.client.port().to_be_bytes(),
            &[0; 4],
            &syn.sequence.wrapping_add(1).to_be_bytes(),
            &[5 << 4, RST_ACK],
            &[0; 6],
        ];
        self.send(syn.dialed, syn.client, header.concat())
    }

    fn send(&self, from: SocketAddrV4, to: SocketAddrV4, mut tcp: Vec<u8>) -> io::Result<()> {
        let addresses = [from.ip().octets(), to.ip().octets()].concat();
        // A logged packet may have left its checksum to the network device.
        tcp.splice(16..18, [0; 2]);
        let sum = checksum(&[addresses.as_slice(), &[0, TCP, 0, tcp.len() as u8], &tcp].concat());
        tcp.splice(16..18, sum.to_be_bytes());
        // Linux fills in the length, the ID and the checksum.
        let ip = [0x45, 0, 0, 0, 0, 0, 0x40, 0, TTL, TCP, 0, 0];
        self.0
            .send_to(&[ip.as_slice(), &addresses, &tcp].concat(), &to.into())
            .map(drop)
    }
}

/// The Internet checksum of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    !bytes.as_chunks::<2>().0.iter().fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    })
}
