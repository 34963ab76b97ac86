//! The proxy for outbound HTTPS: its selection from the environment, and the `CONNECT` tunnel.

use std::future::{Ready, ready};
use std::io;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use kelson_http_client::HttpStream;
use tower_service::Service;

use super::outbound_https::OutboundError;

/// A TCP or TLS connection.
pub(super) type Stream = Box<dyn HttpStream>;

/// Stands in for an invalid proxy URL, which the matcher would treat as "connect directly".
const UNSUPPORTED: &str = "socks5://invalid";

/// Which hosts are reached through which proxy.
#[derive(Debug)]
pub(super) struct Proxy(Matcher);

impl Proxy {
    /// Reads the variables in the order that git does, so that both use the same proxy.
    pub(super) fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let first = |names: &[&str]| {
            let mut values = names.iter().filter_map(|name| variable(name));
            values.find(|value| !value.is_empty())
        };
        let exempt = first(&["no_proxy", "NO_PROXY"]).unwrap_or_default();
        let url = first(&["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"]);
        // The matcher's own `*` does not cover IP addresses.
        Self(match url.filter(|_| exempt.trim() != "*") {
            Some(url) => Matcher::builder()
                .https(url)
                .all(UNSUPPORTED)
                .no(exempt)
                .build(),
            None => Matcher::builder().build(),
        })
    }

    /// The proxy for a URL. Plain HTTP is for loopback only, and never uses one.
    pub(super) fn select(&self, target: &Uri) -> Result<Option<Intercept>, OutboundError> {
        let proxy = self.0.intercept(target);
        match proxy.filter(|_| target.scheme_str() == Some("https")) {
            Some(proxy) if !matches!(proxy.uri().scheme_str(), Some("http" | "https")) => {
                Err(OutboundError::Invalid(
                    "https_proxy or all_proxy is not an http:// or https:// URL; correct it, or \
                     add the host to no_proxy",
                ))
            }
            proxy => Ok(proxy),
        }
    }
}

/// Turns a connection to a proxy into one to the target.
pub(super) async fn tunnel(stream: Stream, proxy: &Intercept, target: &Uri) -> io::Result<Stream> {
    let mut tunnel = Tunnel::new(proxy.uri().clone(), Established(Some(stream)));
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    let stream = tunnel.call(target.clone()).await;
    stream.map(TokioIo::into_inner).map_err(io::Error::other)
}

/// A connector that yields one existing connection.
struct Established(Option<Stream>);

impl Service<Uri> for Established {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let stream = self.0.take().map(TokioIo::new);
        ready(stream.ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}
