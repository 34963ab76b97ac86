//! An HTTPS client for services outside the cluster, such as identity providers and notification
//! targets.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, StatusCode, Uri, header};
use hyper::body::Bytes;
use kelson_http_client::HttpClient;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::keys::ProviderKeys;
use super::proxy::{Proxy, Stream, tunnel};
use super::retry_after::retry_after;
use crate::error::TrustError;
use crate::tls;

/// Timeout for one fetch, including the connection.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const HTTPS_ONLY: &str = "remote hosts require https";

/// Why something could not be fetched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{url} cannot be read: {why}")]
pub struct FetchError {
    /// The requested URL.
    pub url: String,
    /// What went wrong.
    pub why: String,
}

/// A request. Its URL and headers may be secret, so errors never include them.
pub struct OutboundRequest<'a> {
    /// `GET`, `POST`, …
    pub method: &'static str,
    /// An `https://` URL, or `http://` for a loopback address.
    pub url: &'a str,
    /// Names and values.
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
    /// At most [`OutboundRequest::max_bytes`] bytes.
    pub body: Vec<u8>,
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
pub struct Fetcher {
    tls: Arc<ClientConfig>,
    proxy: Arc<Proxy>,
}

impl Fetcher {
    /// Checks that a request to this URL would be sent.
    ///
    /// # Errors
    /// It is invalid, or uses plain HTTP with any host but a loopback IP address.
    pub fn check_url(url: &str) -> Result<(), OutboundError> {
        let uri = url
            .parse()
            .map_err(|_| OutboundError::Invalid("invalid URL"))?;
        ensure_secure(&uri)
    }

    /// Uses the host's CAs (or `SSL_CERT_FILE`) and proxy variables. Reads files.
    ///
    /// # Errors
    /// The TLS configuration cannot be built, which does not happen in practice.
    pub fn with_system_roots() -> Result<Self, TrustError> {
        let known = rustls_native_certs::load_native_certs();
        for error in &known.errors {
            tracing::warn!(%error, "cannot read a system CA certificate");
        }
        Ok(Self::with_roots(known.certs)?.with_proxy_variables(|name| std::env::var(name).ok()))
    }

    /// Trusts only these CAs.
    ///
    /// # Errors
    /// The TLS configuration cannot be built, which does not happen in practice.
    pub fn with_roots(
        authorities: impl IntoIterator<Item = CertificateDer<'static>>,
    ) -> Result<Self, TrustError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities);
        let mut tls = ClientConfig::builder_with_provider(tls::provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TrustError::creation("TLS", error))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self {
            tls: Arc::new(tls),
            proxy: Arc::new(Proxy::from_variables(|_| None)),
        })
    }

    /// Selects a proxy by `https_proxy`, `all_proxy` and `no_proxy`, which `variable` looks up.
    pub fn with_proxy_variables(self, variable: impl Fn(&str) -> Option<String>) -> Self {
        let proxy = Arc::new(Proxy::from_variables(variable));
        Self { proxy, ..self }
    }

    /// Fetches a JWK set from `keys`, or through the issuer's discovery document.
    ///
    /// # Errors
    /// The request failed, or the response is not a key set.
    pub async fn keys(&self, issuer: &str, keys: Option<&str>) -> Result<ProviderKeys, FetchError> {
        let fail = |url: &str, why: String| FetchError {
            url: url.to_owned(),
            why,
        };
        let url = match keys {
            Some(url) => url.to_owned(),
            None => {
                let issuer = issuer.trim_end_matches('/');
                let discovery_url = format!("{issuer}/.well-known/openid-configuration");
                let text = self.get(&discovery_url).await?;
                let document: Value = serde_json::from_str(&text)
                    .map_err(|error| fail(&discovery_url, error.to_string()))?;
                let url = document.get("jwks_uri").and_then(Value::as_str);
                let url = url.ok_or_else(|| fail(&discovery_url, "it has no jwks_uri".to_owned()));
                url?.to_owned()
            }
        };
        let text = self.get(&url).await?;
        ProviderKeys::from_json(&text).map_err(|error| fail(&url, error.to_string()))
    }

    /// Fetches a document. A redirect is an error.
    async fn get(&self, url: &str) -> Result<String, FetchError> {
        let fail = |why: String| FetchError {
            url: url.to_owned(),
            why,
        };
        let call = OutboundRequest {
            method: "GET",
            url,
            headers: &[],
            body: None,
            time_limit: FETCH_TIMEOUT,
            max_bytes: ProviderKeys::MAX_BYTES,
        };
        let response = self.call(call).await;
        let response = response.map_err(|error| fail(error.to_string()))?;
        if response.status != StatusCode::OK {
            return Err(fail(format!("it returned {}", response.status)));
        }
        String::from_utf8(response.body).map_err(|error| fail(error.to_string()))
    }

    /// Sends one request on a new connection.
    ///
    /// # Errors
    /// The request is invalid, fails or exceeds its limits.
    pub async fn call(&self, call: OutboundRequest<'_>) -> Result<OutboundResponse, OutboundError> {
        let time_limit = call.time_limit;
        let late = |_| failed(format!("no answer within {} s", time_limit.as_secs()));
        timeout(time_limit, self.connect(call))
            .await
            .map_err(late)?
    }

    async fn connect(&self, call: OutboundRequest<'_>) -> Result<OutboundResponse, OutboundError> {
        let uri = call.url.parse::<Uri>();
        let uri = uri.map_err(|_| OutboundError::Invalid("invalid URL"))?;
        let max_bytes = call.max_bytes;
        let request = request(call, &uri)?;
        send(self.open(&uri).await?, request, max_bytes).await
    }

    /// Connects for one request, through a proxy if one applies.
    pub(crate) async fn open(&self, uri: &Uri) -> Result<HttpClient, OutboundError> {
        ensure_secure(uri)?;
        let stream = match self.proxy.select(uri)? {
            None => self.dial(uri).await,
            Some(proxy) => {
                // The proxy's URI has no credentials in it.
                let at_proxy = |error: io::Error| failed(format!("proxy {}: {error}", proxy.uri()));
                let stream = self.dial(proxy.uri()).await.map_err(at_proxy)?;
                let stream = tunnel(stream, &proxy, uri).await.map_err(at_proxy)?;
                self.handshake(stream, uri).await
            }
        };
        Ok(HttpClient::over(stream.map_err(failed)?))
    }

    async fn dial(&self, uri: &Uri) -> io::Result<Stream> {
        let is_secure = uri.scheme_str() == Some("https");
        let port = uri.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
        let tcp: Stream = Box::new(TcpStream::connect((host_of(uri), port)).await?);
        match is_secure {
            true => self.handshake(tcp, uri).await,
            false => Ok(tcp),
        }
    }

    async fn handshake(&self, stream: Stream, uri: &Uri) -> io::Result<Stream> {
        let name = ServerName::try_from(host_of(uri).to_owned()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::clone(&self.tls));
        Ok(Box::new(connector.connect(name, stream).await?))
    }
}

fn ensure_secure(uri: &Uri) -> Result<(), OutboundError> {
    uri.host().ok_or(OutboundError::Invalid("it has no host"))?;
    match uri.scheme_str() {
        Some("https") => Ok(()),
        Some("http") if is_loopback(host_of(uri)) => Ok(()),
        _ => Err(OutboundError::Invalid(HTTPS_ONLY)),
    }
}

fn host_of(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

fn failed(error: impl ToString) -> OutboundError {
    OutboundError::Failed(error.to_string())
}

fn is_loopback(host: &str) -> bool {
    host.parse::<std::net::IpAddr>()
        .is_ok_and(|host| host.is_loopback())
}

fn request(call: OutboundRequest<'_>, uri: &Uri) -> Result<Request<Bytes>, OutboundError> {
    let host = uri.authority().map_or("", |authority| authority.as_str());
    if host.contains('@') {
        return Err(OutboundError::Invalid(
            "the URL must not contain a user name or password",
        ));
    }
    let mut request = Request::builder()
        .method(call.method)
        .uri(uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(header::HOST, host)
        .header(header::USER_AGENT, "kelson")
        .header(header::ACCEPT, "application/json");
    let has_media_type = call.headers.iter().any(|it| header::CONTENT_TYPE == it.0);
    if call.body.is_some() && !has_media_type {
        request = request.header(header::CONTENT_TYPE, "application/json");
    }
    for (name, value) in call.headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Bytes::from(call.body.unwrap_or_default()));
    request.map_err(|_| OutboundError::Invalid("a header has an invalid character"))
}

async fn send(
    client: HttpClient,
    request: Request<Bytes>,
    max_bytes: usize,
) -> Result<OutboundResponse, OutboundError> {
    let response = client.fetch(request, max_bytes).await.map_err(failed)?;
    let (head, body) = response.into_parts();
    Ok(OutboundResponse {
        status: head.status.as_u16(),
        retry_after: retry_after(&head),
        body: body.into(),
    })
}
