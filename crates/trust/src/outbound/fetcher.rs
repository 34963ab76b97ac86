//! Single requests that carry credentials, such as those to identity providers, forges and
//! receivers of notifications.

use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method, header};
use reqwest::{Client, Request, Response, Url};
use rustls::pki_types::CertificateDer;
use tokio::time::timeout;

use super::client::{is_loopback_url, outbound_client, read_up_to, root_cause};
use super::proxies::Proxies;
use super::redactor::Redactor;
use super::retry_after::retry_after;
use crate::error::TrustError;
use crate::external_tls::ExternalTls;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A request. Its URL and headers may be secret, so errors never include them.
pub struct OutboundRequest<'a> {
    /// `GET`, `POST`, …
    pub method: &'static str,
    /// An `https://` URL, or `http://` for a loopback address.
    pub url: &'a str,
    /// Names, in lower case, and values.
    pub headers: &'a [(&'static str, &'a str)],
    /// JSON, unless `headers` has a `content-type`.
    pub body: Option<String>,
    /// Timeout for the whole request.
    pub time_limit: Duration,
    /// Maximum size of the response body.
    pub max_bytes: usize,
}

/// A response with any status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboundResponse {
    /// `200`.
    pub status: u16,
    /// The delay that `Retry-After` or an exhausted rate limit asks for.
    pub retry_after: Option<Duration>,
    /// The target of a redirect, if it has the origin of the request.
    pub moved_to: Option<String>,
    /// At most [`OutboundRequest::max_bytes`] bytes.
    pub body: Vec<u8>,
    /// The secrets in the request's `authorization` header.
    pub redactor: Redactor,
}

impl OutboundResponse {
    /// The server's message after `: `, or nothing.
    pub fn explanation(&self) -> String {
        self.redactor.explain(&self.body)
    }
}

/// Why a request has no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OutboundError {
    /// The request is invalid and was not sent.
    #[error("{0}")]
    Invalid(&'static str),
    /// The request was attempted and failed.
    #[error("{0}")]
    Failed(String),
}

/// An HTTPS client that does not follow redirects.
#[derive(Debug, Clone)]
pub struct Fetcher(Client);

impl Fetcher {
    /// Checks that a request to this URL would be sent, and parses it.
    ///
    /// # Errors
    /// It is invalid, has credentials, or uses plain HTTP with any host but a loopback IP address.
    pub fn check_url(url: &str) -> Result<Url, OutboundError> {
        let url = Url::parse(url).map_err(|_| OutboundError::Invalid("invalid URL"))?;
        let is_local = url.scheme() == "http" && url.domain().is_none() && is_loopback_url(&url);
        if url.scheme() != "https" && !is_local {
            return Err(OutboundError::Invalid("remote hosts require https"));
        }
        if url.authority().contains('@') {
            return Err(OutboundError::Invalid(
                "the URL must not contain a user name or password",
            ));
        }
        Ok(url)
    }

    /// Uses the host's CAs (or `SSL_CERT_FILE`) and proxy variables. Reads files.
    ///
    /// # Errors
    /// The TLS configuration cannot be built, which does not happen in practice.
    pub fn with_system_roots() -> Result<Self, TrustError> {
        Self::new(
            &ExternalTls::with_system_roots(b"")?,
            &Proxies::from_environment(),
        )
    }

    /// Trusts only these CAs, and uses no proxy.
    ///
    /// # Errors
    /// The TLS configuration cannot be built, which does not happen in practice.
    pub fn with_roots(
        authorities: impl IntoIterator<Item = CertificateDer<'static>>,
    ) -> Result<Self, TrustError> {
        Self::new(&ExternalTls::with_roots(authorities)?, &Proxies::default())
    }

    /// Uses these CAs and proxies.
    ///
    /// # Errors
    /// The TLS configuration cannot be used, which does not happen in practice.
    pub fn new(tls: &ExternalTls, proxies: &Proxies) -> Result<Self, TrustError> {
        // Requests are rare, and a POST must not fail on a connection that has gone stale.
        let builder = outbound_client(tls, proxies, CONNECT_TIMEOUT).pool_max_idle_per_host(0);
        let client = builder.build();
        client
            .map(Self)
            .map_err(|error| TrustError::creation("TLS", error))
    }

    /// Sends one request on a new connection.
    ///
    /// # Errors
    /// The request is invalid, fails or exceeds its limits.
    pub async fn call(&self, call: OutboundRequest<'_>) -> Result<OutboundResponse, OutboundError> {
        let method = Method::from_bytes(call.method.as_bytes());
        let method = method.map_err(|_| OutboundError::Invalid("invalid method"))?;
        let url = Self::check_url(call.url)?;
        let mut request = Request::new(method, url.clone());
        *request.headers_mut() = headers(&call)?;
        *request.body_mut() = call.body.map(Into::into);
        let mut redactor = Redactor::default();
        redactor.add_headers(request.headers());
        let (response, body) = self.send(request, call.time_limit, call.max_bytes).await?;
        let location = response.headers().get(header::LOCATION);
        let moved_to = location
            .and_then(|it| url.join(it.to_str().ok()?).ok())
            .filter(|it| response.status().is_redirection() && it.origin() == url.origin());
        Ok(OutboundResponse {
            status: response.status().as_u16(),
            retry_after: retry_after(&response),
            moved_to: moved_to.map(String::from),
            body,
            redactor,
        })
    }

    /// Sends a request whose URL has been checked, and returns the response and its body.
    pub(crate) async fn send(
        &self,
        request: Request,
        time_limit: Duration,
        max_bytes: usize,
    ) -> Result<(Response, Vec<u8>), OutboundError> {
        let exchange = async {
            let mut response = self.0.execute(request).await.map_err(root_cause)?;
            let body = read_up_to(&mut response, max_bytes)
                .await
                .map_err(root_cause)?;
            match body.len() <= max_bytes {
                true => Ok((response, body)),
                false => Err(format!("the response exceeds {max_bytes} bytes")),
            }
        };
        let late = |_| Err(format!("no answer within {} s", time_limit.as_secs()));
        let result = timeout(time_limit, exchange).await.unwrap_or_else(late);
        result.map_err(OutboundError::Failed)
    }
}

fn headers(call: &OutboundRequest<'_>) -> Result<HeaderMap, OutboundError> {
    let json = HeaderValue::from_static("application/json");
    let mut headers = HeaderMap::new();
    if call.body.is_some() {
        headers.insert(header::CONTENT_TYPE, json.clone());
    }
    headers.insert(header::ACCEPT, json);
    for (name, value) in call.headers {
        let mut value = HeaderValue::from_str(value)
            .map_err(|_| OutboundError::Invalid("a header has an invalid character"))?;
        value.set_sensitive(header::AUTHORIZATION == *name);
        headers.insert(*name, value);
    }
    Ok(headers)
}
