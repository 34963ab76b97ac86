//! A client that reads, over a connection that stays.

use anyhow::Result;
use kelson_fleet::exchange;
use kelson_trust::{Connection, Dialer};
use tokio::io::BufStream;

use crate::load::Caller;

/// Fetches the same again and again.
#[derive(Debug)]
pub struct Reader {
    dialer: Dialer,
    request: String,
    /// Absent before the first call.
    connection: Option<BufStream<Connection>>,
}

impl Reader {
    pub(crate) fn new(dialer: Dialer, path: &str) -> Reader {
        Reader {
            dialer,
            request: format!("GET {path} HTTP/1.1\r\nHost: members\r\n\r\n"),
            connection: None,
        }
    }
}

impl Caller for Reader {
    async fn call(&mut self) -> Result<()> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => BufStream::new(self.dialer.connect().await?.0),
        };
        exchange(&mut connection, &self.request).await?;
        self.connection = Some(connection);
        Ok(())
    }
}
