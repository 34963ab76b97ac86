//! Sends syslog messages over TCP (RFC 6587), TLS (RFC 5425) or UDP (RFC 5426).
//!
//! Syslog has no acknowledgements, and a successful write only fills a buffer. A connection is
//! therefore closed after a few seconds: a receiver that closes its side in return has read
//! everything, whereas one that exits with unread data resets the connection.

use std::io::{self, ErrorKind, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use kelson_model::config::ConfigValues;
use kelson_trust::{ExternalTls, HttpStream};
use reqwest::Url;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket, lookup_host};
use tokio::time::{Instant, sleep, timeout};

use crate::exporter::{CONNECT_TIMEOUT, EXPORT_TIMEOUT, ExportError};
use crate::record::Group;
use crate::syslog_format::Formatter;

/// These two bound what is sent twice after a failure.
const CONNECTION_AGE: Duration = Duration::from_secs(3);
const CONNECTION_BYTES: usize = 32 << 20;
/// How long to look for a close that the receiver began, which confirms nothing.
const SETTLE_TIME: Duration = Duration::from_millis(1);
/// UDP has no flow control, so the sender pauses for a millisecond after so many datagrams.
const DATAGRAM_BURST: usize = 32;

enum Transport {
    Tcp,
    Tls(ExternalTls),
    Udp,
}

/// How messages on a connection are delimited.
#[derive(Clone, Copy)]
enum Framing {
    Newline,
    OctetCounting,
}

struct Connection {
    stream: Box<dyn HttpStream>,
    opened_at: Instant,
    bytes: usize,
}

pub(crate) struct Syslog {
    host: String,
    port: u16,
    transport: Transport,
    framing: Framing,
    formatter: Formatter,
    connection: Option<Connection>,
}

impl Syslog {
    pub(crate) fn new(url: &Url, values: &ConfigValues, node: &str) -> Result<Self, String> {
        let (transport, port) = match url.scheme() {
            "syslog+tls" => (
                Transport::Tls(ExternalTls::new(
                    values.get("ca.pem"),
                    values.get("client.pem"),
                )?),
                6514,
            ),
            "syslog+udp" => (Transport::Udp, 514),
            _ => (Transport::Tcp, 514),
        };
        // RFC 5425 requires octet counting. Over plain TCP, many receivers know only newlines.
        let framing = match (values.get("framing"), &transport) {
            (Some("octet-counting"), _) | (None, Transport::Tls(_)) => Framing::OctetCounting,
            (Some("newline"), _) | (None, Transport::Tcp | Transport::Udp) => Framing::Newline,
            (Some(_), _) => return Err("`framing` must be newline or octet-counting".to_owned()),
        };
        Ok(Self {
            host: url
                .host_str()
                .unwrap_or_default()
                .trim_matches(['[', ']'])
                .to_owned(),
            port: url.port().unwrap_or(port),
            transport,
            framing,
            formatter: Formatter::new(values, node)?,
            connection: None,
        })
    }

    fn failure(&self, error: &io::Error) -> ExportError {
        ExportError::Retry(
            format!("cannot send to {}:{}: {error}", self.host, self.port),
            None,
        )
    }

    pub(crate) async fn send(&mut self, groups: &[Group]) -> Result<(), ExportError> {
        let result = match self.transport {
            Transport::Udp => self.send_datagrams(groups).await,
            Transport::Tcp | Transport::Tls(_) => self.send_frames(groups).await,
        };
        result.map_err(|error| self.failure(&error))
    }

    /// Tries each address, for its share of the time.
    async fn dial(&mut self) -> io::Result<TcpStream> {
        let addresses = Vec::from_iter(lookup_host((&*self.host, self.port)).await?);
        let share = CONNECT_TIMEOUT / u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX);
        let mut failure = io::Error::from(ErrorKind::HostUnreachable);
        for address in addresses {
            match timeout(share, TcpStream::connect(address)).await {
                Ok(Ok(tcp)) => return Ok(tcp),
                Ok(Err(error)) => failure = error,
                Err(elapsed) => failure = elapsed.into(),
            }
        }
        Err(failure)
    }

    async fn connect(&mut self) -> io::Result<Connection> {
        let tcp = self.dial().await?;
        tcp.set_nodelay(true)?;
        let stream: Box<dyn HttpStream> = match &self.transport {
            Transport::Tls(tls) => tls.connect(&self.host, Box::new(tcp)).await?,
            Transport::Tcp | Transport::Udp => Box::new(tcp),
        };
        Ok(Connection {
            stream,
            opened_at: Instant::now(),
            bytes: 0,
        })
    }

    async fn send_frames(&mut self, groups: &[Group]) -> io::Result<()> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => timeout(CONNECT_TIMEOUT, self.connect()).await??,
        };
        let mut frames = Vec::new();
        self.formatter
            .format(groups, |header, body| match self.framing {
                Framing::OctetCounting => {
                    let _ = write!(frames, "{} ", header.len() + body.len());
                    frames.extend_from_slice(header);
                    frames.extend_from_slice(body);
                }
                // No content may start another message, and Fluent Bit also splits at NUL.
                Framing::Newline => {
                    let safe = |it: &u8| if matches!(it, b'\n' | 0) { b' ' } else { *it };
                    frames.extend(header.iter().chain(body).map(safe));
                    frames.push(b'\n');
                }
            });
        // A slow receiver times out only if it makes no progress.
        for chunk in frames.chunks(128 << 10) {
            timeout(EXPORT_TIMEOUT, connection.stream.write_all(chunk)).await??;
        }
        timeout(EXPORT_TIMEOUT, connection.stream.flush()).await??;
        connection.bytes += frames.len();
        self.connection = Some(connection);
        Ok(())
    }

    async fn send_datagrams(&mut self, groups: &[Group]) -> io::Result<()> {
        let addresses = timeout(CONNECT_TIMEOUT, lookup_host((&*self.host, self.port))).await??;
        let address = addresses
            .min_by_key(|it| it.is_ipv6())
            .ok_or(ErrorKind::HostUnreachable)?;
        let any: IpAddr = match address.is_ipv4() {
            true => Ipv4Addr::UNSPECIFIED.into(),
            false => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(address).await?;
        let mut datagrams = Vec::new();
        self.formatter.format(groups, |header, body| {
            datagrams.push([header, body].concat())
        });
        for burst in datagrams.chunks(DATAGRAM_BURST) {
            for datagram in burst {
                socket.send(datagram).await?;
            }
            sleep(Duration::from_millis(1)).await;
        }
        // A closed port is reported by ICMP.
        socket.take_error()?.map_or(Ok(()), Err)
    }

    pub(crate) async fn confirm(&mut self) -> Result<bool, ExportError> {
        let is_due = |it: &mut Connection| {
            it.opened_at.elapsed() >= CONNECTION_AGE || it.bytes >= CONNECTION_BYTES
        };
        if let Some(connection) = self.connection.take_if(is_due) {
            connection
                .close()
                .await
                .map_err(|error| self.failure(&error))?;
        }
        Ok(self.connection.is_none())
    }
}

impl Connection {
    async fn close(mut self) -> io::Result<()> {
        if let Ok(ended) = timeout(SETTLE_TIME, self.await_end()).await {
            return ended.and(Err(io::Error::other("the receiver closed the connection")));
        }
        timeout(EXPORT_TIMEOUT, self.stream.shutdown()).await??;
        timeout(EXPORT_TIMEOUT, self.await_end()).await?
    }

    async fn await_end(&mut self) -> io::Result<()> {
        match self.stream.read_u8().await {
            Ok(_) => Err(io::Error::other(
                "the receiver sent data, so it expects another protocol",
            )),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
            Err(error) => Err(error),
        }
    }
}
