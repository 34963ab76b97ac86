//! A client that reads, over a connection that stays.

use anyhow::Result;
use kelson_load_generator::exchange;
use kelson_trust::{Dialer, HttpClient};

use crate::load::Caller;

/// Fetches the same again and again.
#[derive(Debug)]
pub struct Reader {
    client: HttpClient,
    path: String,
}

impl Reader {
    pub(crate) fn new(dialer: Dialer, path: &str) -> Reader {
        Reader {
            client: dialer.into_http_client(),
            path: path.to_owned(),
        }
    }
}

impl Caller for Reader {
    async fn call(&mut self) -> Result<()> {
        exchange(&self.client, "GET", &self.path, String::new()).await?;
        Ok(())
    }
}
