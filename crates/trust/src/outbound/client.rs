//! The builder of outbound HTTP clients.

use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;

use reqwest::{Client, ClientBuilder, Response, Url, redirect};

use super::proxies::Proxies;
use crate::external_tls::ExternalTls;

/// Starts a client that follows no redirect.
///
/// It tries every address of a name within `connect_timeout`: the two IP families race, and the
/// addresses of one family share the time. A request's own deadline must not be shorter.
pub fn outbound_client(
    tls: &ExternalTls,
    proxies: &Proxies,
    connect_timeout: Duration,
) -> ClientBuilder {
    let mut tls = tls.config();
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let builder = Client::builder()
        .user_agent(concat!("kelson/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .connect_timeout(connect_timeout)
        .tls_backend_preconfigured(tls);
    proxies.apply(builder)
}

/// Why a request failed, without its URL, which may be secret.
pub fn root_cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let causes = std::iter::successors(Some(&error as &dyn Error), |it| (*it).source());
    let mut causes = Vec::from_iter(causes.map(ToString::to_string));
    // hyper-util does not export the type of this error.
    let is_from_proxy = causes.iter().any(|it| it.starts_with("tunnel error"));
    let cause = causes.pop().unwrap_or_default();
    match is_from_proxy {
        true => format!("the proxy failed: {cause}"),
        false => cause,
    }
}

/// Reads a body until it ends or exceeds `limit` bytes, which the length of the result shows.
///
/// # Errors
/// The connection fails.
pub async fn read_up_to(response: &mut Response, limit: usize) -> reqwest::Result<Vec<u8>> {
    let mut body = Vec::new();
    while body.len() <= limit
        && let Some(chunk) = response.chunk().await?
    {
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Whether the host is `localhost` or a loopback address.
pub fn is_loopback_url(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
}
