//! Versions 1 and 2 of the PROXY protocol, which passes a client's address over TCP.

use std::io;
use std::net::{IpAddr, SocketAddr};

use kelson_model::route::ProxyProtocol;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

const MAX_LINE: usize = 107;
const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
const LOCAL: u8 = 0x20;
const PROXY: u8 = 0x21;
/// Unspecified, UDP and Unix sockets, whose addresses a receiver ignores.
const OTHER_FAMILIES: [u8; 5] = [0x00, 0x12, 0x22, 0x31, 0x32];
const TCP4: u8 = 0x11;
const TCP6: u8 = 0x21;
/// The extension with which another cluster's ingress names the host that it forwards. Its type is
/// of the custom range, which cloud load balancers also use, so its value has a prefix.
const MOVED_HOST: u8 = 0xE7;
const MOVED_PREFIX: &[u8] = b"kelson:";

/// How a connection starts.
#[derive(Clone, Copy)]
pub(crate) enum Header {
    /// With a source and a destination.
    Proxied(SocketAddr, SocketAddr),
    /// The peer speaks for itself, as in a health check.
    Local,
    Missing,
}

/// A header, with the host of [`encode_forwarded`] if it has one.
type Parsed = (Header, Option<String>);

/// Consumes the header and nothing after it.
pub(crate) async fn read(stream: &mut TcpStream) -> io::Result<Parsed> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    let header = match &first {
        b"P" => parse_line(&read_line(stream).await?).map(|it| (it, None)),
        b"\r" => read_binary(stream).await?,
        _ => Some((Header::Missing, None)),
    };
    header.ok_or_else(|| io::Error::other("the PROXY protocol header is invalid"))
}

/// Consumes the header of [`encode_forwarded`], if a TLS connection starts with one.
pub(crate) async fn read_forwarded(stream: &mut TcpStream) -> io::Result<Parsed> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    if &first != b"\r" {
        return Ok((Header::Local, None));
    }
    let header = read_binary(stream).await?.filter(|it| it.1.is_some());
    header.ok_or_else(|| io::Error::other("a PROXY protocol header is not expected"))
}

async fn read_line(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    while line.len() < MAX_LINE && !line.ends_with(b"\n") {
        let mut part = vec![0; MAX_LINE - line.len()];
        let count = stream.peek(&mut part).await?;
        let end = part.iter().position(|it| *it == b'\n');
        part.truncate(end.map_or(count.max(1), |it| it + 1));
        stream.read_exact(&mut part).await?;
        line.append(&mut part);
    }
    Ok(line)
}

fn parse_line(line: &[u8]) -> Option<Header> {
    let fields: Vec<_> = str::from_utf8(line)
        .ok()?
        .strip_suffix("\r\n")?
        .split(' ')
        .collect();
    let address =
        |ip: &str, port: &str| Some(SocketAddr::new(ip.parse().ok()?, port.parse().ok()?));
    match fields.as_slice() {
        ["PROXY", "UNKNOWN", ..] => Some(Header::Local),
        ["PROXY", "TCP4" | "TCP6", from, to, from_port, to_port] => Some(Header::Proxied(
            address(from, from_port)?,
            address(to, to_port)?,
        )),
        _ => None,
    }
}

async fn read_binary(stream: &mut TcpStream) -> io::Result<Option<Parsed>> {
    let mut head = [0; 16];
    stream.read_exact(&mut head).await?;
    let [signature @ .., command, family, high, low] = head;
    if signature != SIGNATURE {
        return Ok(None);
    }
    let mut rest = vec![0; u16::from_be_bytes([high, low]).into()];
    stream.read_exact(&mut rest).await?;
    let header = match (command, family) {
        (LOCAL, _) => Some(Header::Local),
        (PROXY, _) if OTHER_FAMILIES.contains(&family) => Some(Header::Local),
        (PROXY, TCP4) => parse_addresses::<4>(&rest),
        (PROXY, TCP6) => parse_addresses::<16>(&rest),
        _ => None,
    };
    let extensions = match family {
        TCP4 => rest.get(12..),
        TCP6 => rest.get(36..),
        _ => None,
    };
    Ok(header.map(|it| (it, extensions.and_then(parse_moved_host))))
}

/// An ingress sends no other extension. Those of other senders are skipped.
fn parse_moved_host(extensions: &[u8]) -> Option<String> {
    let [MOVED_HOST, _, _, value @ ..] = extensions else {
        return None;
    };
    String::from_utf8(value.strip_prefix(MOVED_PREFIX)?.to_vec()).ok()
}

fn parse_addresses<const N: usize>(bytes: &[u8]) -> Option<Header>
where
    IpAddr: From<[u8; N]>,
{
    let (from, rest) = bytes.split_first_chunk::<N>()?;
    let (to, rest) = rest.split_first_chunk::<N>()?;
    let (from_port, rest) = rest.split_first_chunk::<2>()?;
    let address = |ip: &[u8; N], port: &[u8; 2]| {
        SocketAddr::new(IpAddr::from(*ip), u16::from_be_bytes(*port))
    };
    Some(Header::Proxied(
        address(from, from_port),
        address(to, rest.first_chunk()?),
    ))
}

pub(crate) fn encode(version: ProxyProtocol, from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    let is_ipv4 = from.is_ipv4() && to.is_ipv4();
    let [source, destination] = [from, to].map(|it| match it.ip() {
        IpAddr::V4(ip) if !is_ipv4 => IpAddr::V6(ip.to_ipv6_mapped()),
        ip => ip,
    });
    let (name, family, length) = if is_ipv4 {
        ("TCP4", TCP4, 12)
    } else {
        ("TCP6", TCP6, 36)
    };
    if version == ProxyProtocol::V1 {
        return format!(
            "PROXY {name} {source} {destination} {} {}\r\n",
            from.port(),
            to.port()
        )
        .into_bytes();
    }
    let mut header = SIGNATURE.to_vec();
    header.extend([PROXY, family, 0, length]);
    for ip in [source, destination] {
        match ip {
            IpAddr::V4(ip) => header.extend(ip.octets()),
            IpAddr::V6(ip) => header.extend(ip.octets()),
        }
    }
    header.extend([from, to].iter().flat_map(|it| it.port().to_be_bytes()));
    header
}

/// The header of a TLS connection that is passed on to the cluster to which `host` has moved.
pub(crate) fn encode_forwarded(from: SocketAddr, to: SocketAddr, host: &str) -> Vec<u8> {
    let sized = |bytes: &[u8]| {
        let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
        [length.to_be_bytes().as_slice(), bytes].concat()
    };
    let plain = encode(ProxyProtocol::V2, from, to);
    let (head, addresses) = (plain.get(..14), plain.get(16..));
    let mut body = addresses.unwrap_or_default().to_vec();
    body.push(MOVED_HOST);
    body.extend(sized(&[MOVED_PREFIX, host.as_bytes()].concat()));
    [head.unwrap_or_default(), sized(&body).as_slice()].concat()
}
