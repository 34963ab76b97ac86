//! A DNS client that repeats one query.

use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Record, RecordType};

/// Queries in flight under load.
const WINDOW: usize = 32;

pub(crate) struct Lookup {
    socket: UdpSocket,
    query: Vec<u8>,
}

impl Lookup {
    pub(crate) fn new(port: u16, name: &str, kind: RecordType) -> Result<Self> {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        socket.connect(("127.0.0.1", port))?;
        socket.set_read_timeout(Some(Duration::from_secs(10)))?;
        let mut query = Message::query();
        query.add_query(Query::query(name.parse()?, kind));
        Ok(Self {
            socket,
            query: query.to_vec()?,
        })
    }

    pub(crate) fn answers(&self) -> Result<Vec<Record>> {
        self.socket.send(&self.query)?;
        Ok(Message::from_vec(&self.receive()?)?.answers)
    }

    pub(crate) fn address(&self) -> Result<IpAddr> {
        let address = self.answers()?.iter().find_map(|it| it.data.ip_addr());
        address.context("the name has no address")
    }

    /// Answers per second. Each must equal the first, which must have an address.
    pub(crate) fn rate(self, duration: Duration) -> Result<f64> {
        self.address()?;
        for _ in 0..WINDOW {
            self.socket.send(&self.query)?;
        }
        let (first, begun, mut count) = (self.receive()?, Instant::now(), 0.0);
        while begun.elapsed() < duration {
            self.socket.send(&self.query)?;
            ensure!(self.receive()? == first, "the answer has changed");
            count += 1.0;
        }
        Ok(count / begun.elapsed().as_secs_f64())
    }

    fn receive(&self) -> Result<Vec<u8>> {
        let mut buffer = vec![0; 512];
        let length = self.socket.recv(&mut buffer)?;
        buffer.truncate(length);
        Ok(buffer)
    }
}
