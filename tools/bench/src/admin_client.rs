//! The way to members over TLS, as their administrator.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use kelson_model::id::Digest;
use kelson_model::principal::Principal;
use kelson_reconciler::client::{GrpcKernel, KernelPort as _};
use kelson_testkit::Members;
use kelson_trust::{ClientAuth, ClientTls, Credentials, Dialer, Protocol};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::reader::Reader;

/// How long an answer may take until this gives up.
const PATIENCE: Duration = Duration::from_secs(60);
/// After this long without an entry, nothing is in progress: a running Service is checked again 5 s
/// later.
const REST: Duration = Duration::from_secs(6);
/// How long it is waited for that.
const UNREST: Duration = Duration::from_secs(600);

/// Asks members, with a connection for each request.
#[derive(Debug)]
pub struct AdminClient {
    runtime: Runtime,
    tls: ClientTls,
}

impl AdminClient {
    /// Takes up what lets the administrator in.
    ///
    /// # Errors
    /// When that cannot be used.
    pub fn new(members: &Members) -> Result<AdminClient> {
        Ok(AdminClient {
            runtime: Builder::new_current_thread().enable_all().build()?,
            tls: administrator(members, Protocol::Http1)?,
        })
    }

    /// Asks one member, and reads the JSON that it answers.
    ///
    /// # Errors
    /// When it does not answer with 200.
    pub fn ask(&self, address: &str, method: &str, path: &str, body: &str) -> Result<Value> {
        Ok(serde_json::from_str(
            &self.exchange(address, method, path, body)?,
        )?)
    }

    /// A figure that a member has measured: the value of this line of its `/metrics`.
    ///
    /// # Errors
    /// It does not report that.
    pub fn measured(&self, address: &str, name: &str) -> Result<f64> {
        let page = self.exchange(address, "GET", "/metrics", "")?;
        value_of(&page, name).with_context(|| format!("{address} does not measure {name}"))
    }

    /// Stores a file, such as a component; gives the digest by which an object may name it then.
    ///
    /// # Errors
    /// The members do not take it.
    pub fn store(&self, members: &Members, content: Vec<u8>) -> Result<Digest> {
        let tls = administrator(members, Protocol::Http2)?;
        let dialer = Dialer::secure(members.addresses().parse()?, tls);
        self.runtime.block_on(async {
            let kernel = GrpcKernel::new(dialer, Principal::new("bench", "bench"));
            anyhow::Ok(kernel.put_blob(content.into()).await?)
        })
    }

    fn exchange(&self, address: &str, method: &str, path: &str, body: &str) -> Result<String> {
        let dialer = Dialer::secure(address.parse()?, self.tls.clone());
        let client = dialer.into_http_client();
        let asked = kelson_load_generator::exchange(&client, method, path, body.to_owned());
        let answer = self
            .runtime
            .block_on(async { timeout(PATIENCE, asked).await })?;
        answer.with_context(|| format!("{method} {path} at {address}"))
    }

    /// A client that fetches the same from a member again and again.
    ///
    /// # Errors
    /// The address is none.
    pub fn reader(&self, address: &str, path: &str) -> Result<Reader> {
        let dialer = Dialer::secure(address.parse()?, self.tls.clone());
        Ok(Reader::new(dialer, path))
    }

    /// Connects to a member and does nothing there; gives how long it took.
    ///
    /// # Errors
    /// No member answers.
    pub fn dial(&self, address: &str) -> Result<Duration> {
        let dialer = Dialer::secure(address.parse()?, self.tls.clone());
        let begun = Instant::now();
        self.runtime.block_on(dialer.connect())?;
        Ok(begun.elapsed())
    }

    /// The newest entry that a member has applied.
    ///
    /// # Errors
    /// It does not report that.
    pub fn applied(&self, address: &str) -> Result<u64> {
        // Of a namespace without objects: of all, the answer may be long.
        let path = "/v1/status?stale=true&namespace=nowhere";
        let status = self.ask(address, "GET", path, "")?;
        let index = status.get("index").and_then(Value::as_u64);
        index.with_context(|| format!("{address} says no index: {status}"))
    }

    /// Waits until nothing is in progress at a member, or logs that it never became idle.
    ///
    /// # Errors
    /// When it does not answer.
    pub fn rest(&self, address: &str) -> Result<()> {
        let (begun, mut known) = (Instant::now(), 0);
        loop {
            let index = self.applied(address)?;
            if index == known {
                return Ok(());
            }
            if begun.elapsed() > UNREST {
                eprintln!("there are entries all the time");
                return Ok(());
            }
            known = index;
            std::thread::sleep(REST);
        }
    }
}

/// What lets the administrator in.
pub(crate) fn administrator(members: &Members, protocol: Protocol) -> Result<ClientTls> {
    let credentials = Credentials::load(&members.credentials())?;
    let ClientAuth::Certificate(own) = &credentials.auth else {
        bail!("the administrator has no certificate");
    };
    Ok(ClientTls::new(&credentials.bundle, Some(own), protocol)?)
}

/// The value behind a name without labels, in a page of `/metrics`.
fn value_of(page: &str, name: &str) -> Option<f64> {
    let mut lines = page.lines().filter_map(|line| line.split_once(' '));
    let (_, value) = lines.find(|(known, _)| *known == name)?;
    value.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_is_found_by_its_whole_name() {
        let page = "# TYPE kelson_round_seconds histogram\nkelson_round_seconds_sum 0.25\nkelson_round_seconds_count 40\n# EOF\n";
        assert_eq!(value_of(page, "kelson_round_seconds_count"), Some(40.0));
        assert_eq!(value_of(page, "kelson_round_seconds_sum"), Some(0.25));
        assert_eq!(value_of(page, "kelson_round_seconds"), None);
    }
}
