//! HTTP requests with timeouts, retries and size limits.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use kelson_model::id::{Digest, Digester};
use reqwest::{Certificate, Client, RequestBuilder, Response, Url, header, redirect};

use crate::error::{Error, ErrorKind};

const ATTEMPTS: u32 = 3;
/// A longer `Retry-After` fails the request, so that the reason becomes visible.
const MAX_PAUSE: Duration = Duration::from_secs(10);
const MAX_REDIRECTS: usize = 10;

/// Builds a client. Blocks.
pub(crate) fn client(ca_files: &[PathBuf], uses_proxy: bool) -> Result<Client, Error> {
    kelson_trust::install_tls_provider();
    let mut roots = Vec::new();
    for file in ca_files {
        let what = format!("--registry-ca {}", file.display());
        let pem = std::fs::read(file).map_err(|error| Error::from(error).context(&what))?;
        let found = Certificate::from_pem_bundle(&pem).unwrap_or_default();
        if found.is_empty() {
            return Err(Error::invalid("the file has no PEM certificate").context(what));
        }
        roots.extend(found);
    }
    let builder = || {
        let builder = Client::builder()
            .user_agent(concat!("kelson/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(Duration::from_secs(10))
            .read_timeout(Duration::from_secs(60))
            .redirect(redirect::Policy::none());
        if uses_proxy {
            builder
        } else {
            builder.no_proxy()
        }
    };
    // The first form fails on a node without system CAs, where plain HTTP must still work.
    let built = builder().tls_certs_merge(roots.clone()).build();
    let built = built.or_else(|_| builder().tls_certs_only(roots).build());
    built.map_err(|error| Error::invalid(cause(error)).context("cannot set up TLS"))
}

/// Follows redirects. Once one has left the first origin, no later hop gets the credentials.
async fn follow(request: RequestBuilder) -> Result<Response, Error> {
    let (client, request) = request.build_split();
    let request = request.map_err(unanswered)?;
    let (method, mut url, mut headers) = (
        request.method().clone(),
        request.url().clone(),
        request.headers().clone(),
    );
    for _ in 0..=MAX_REDIRECTS {
        let hop = client
            .request(method.clone(), url.clone())
            .headers(headers.clone());
        let response = hop.send().await.map_err(unanswered)?;
        let location = response.headers().get(header::LOCATION);
        let next = location.and_then(|it| url.join(&String::from_utf8_lossy(it.as_bytes())).ok());
        let Some(next) = next.filter(|_| response.status().is_redirection()) else {
            return Ok(response);
        };
        if url.scheme() == "https" && next.scheme() != "https" {
            return Err(Error::invalid(format!(
                "{} redirects from HTTPS to HTTP",
                host(&url)
            )));
        }
        if next.origin() != url.origin() {
            headers.remove(header::AUTHORIZATION);
        }
        url = next;
    }
    Err(Error::new(
        ErrorKind::Unavailable,
        format!("{} sends too many redirects", host(&url)),
    ))
}

pub(crate) fn parse_url(text: &str) -> Result<Url, Error> {
    let url = Url::parse(text).map_err(|error| Error::invalid(format!("invalid URL: {error}")))?;
    match url.scheme() {
        "http" | "https" => Ok(url),
        _ => Err(Error::invalid(
            "the URL must begin with https:// or http://",
        )),
    }
}

pub(crate) fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
}

/// `HOST[:PORT]`.
pub(crate) fn host(url: &Url) -> &str {
    url.authority().rsplit('@').next().unwrap_or_default()
}

/// The URL without its password and query, which may be credentials.
pub(crate) fn redacted(url: &Url) -> String {
    format!("{}://{}{}", url.scheme(), host(url), url.path())
}

fn cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut last: &dyn std::error::Error = &error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}

fn unanswered(error: reqwest::Error) -> Error {
    let host = error.url().map_or("the server", host).to_owned();
    let (is_connect, cause) = (error.is_connect(), cause(error));
    let (kind, hint) = if cause.contains("certificate") {
        (ErrorKind::Invalid, "; pass a private CA with --registry-ca")
    } else if cause.contains("corrupt message") {
        (
            ErrorKind::Unreachable,
            "; a registry without TLS needs --insecure-registry",
        )
    } else if is_connect {
        (ErrorKind::Unreachable, "")
    } else {
        (ErrorKind::Unavailable, "")
    };
    Error::new(kind, format!("cannot reach {host}: {cause}{hint}"))
}

/// Sends a request, and repeats it after status 429 or 5xx.
pub(crate) async fn send(request: impl Fn() -> RequestBuilder) -> Result<Response, Error> {
    let mut attempt = 1;
    loop {
        let response = follow(request()).await?;
        let status = response.status();
        let asked = response.headers().get(header::RETRY_AFTER);
        let asked = asked.and_then(|it| it.to_str().ok()?.parse().ok());
        let pause = asked.map_or(Duration::from_millis(250) * attempt, Duration::from_secs);
        let is_busy = status.as_u16() == 429 || status.is_server_error();
        if !is_busy || attempt == ATTEMPTS || pause > MAX_PAUSE {
            return Ok(response);
        }
        tracing::warn!(host = host(response.url()), %status, ?pause, "retrying a request");
        tokio::time::sleep(pause).await;
        attempt += 1;
    }
}

/// Turns an unsuccessful status into an error.
pub(crate) fn successful(response: Response) -> Result<Response, Error> {
    let status = response.status();
    let (kind, hint) = match status.as_u16() {
        200 => return Ok(response),
        401 | 403 => (ErrorKind::Denied, "; check the name and the credentials"),
        404 | 410 => (ErrorKind::NotFound, "; check the name and the version"),
        429 => (
            ErrorKind::Unavailable,
            "; use credentials or a mirror to avoid the rate limit",
        ),
        408 | 500.. => (ErrorKind::Unavailable, ""),
        _ => (ErrorKind::Invalid, ""),
    };
    Err(Error::new(
        kind,
        format!("{} answered {status}{hint}", host(response.url())),
    ))
}

/// Repeats a download that was cut off.
pub(crate) async fn retrying<T, F>(download: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    for _ in 1..ATTEMPTS {
        match download().await {
            Err(error) if error.kind() == ErrorKind::Truncated => {
                tracing::warn!(%error, "restarting a download");
            }
            result => return result,
        }
    }
    download().await
}

/// The size that a body must have, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Size {
    Exactly(u64),
    AtMost(u64),
}

/// A response body that is verified as it is read.
pub(crate) struct Body {
    response: Response,
    size: Size,
    expected: Option<Digest>,
    received: u64,
    digester: Digester,
}

impl Body {
    pub(crate) fn new(response: Response, size: Size, expected: Option<&Digest>) -> Self {
        Self {
            response,
            size,
            expected: expected.cloned(),
            received: 0,
            digester: Digester::default(),
        }
    }

    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    /// The next chunk; `None` only if the whole body has the right size and digest.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let (limit, name) = match self.size {
            Size::Exactly(size) => (size, "its stated size"),
            Size::AtMost(size) => (size, "the limit"),
        };
        let announced = self.response.content_length().unwrap_or(0);
        let chunk = self.response.chunk().await;
        let Some(chunk) = chunk.map_err(|error| self.truncated(&cause(error)))? else {
            return self.verify().map(|()| None);
        };
        self.received += chunk.len() as u64;
        if self.received.max(announced) > limit {
            let message = format!("the download exceeds {name} of {limit} bytes");
            return Err(Error::new(ErrorKind::TooLarge, message));
        }
        self.digester.update(&chunk);
        Ok(Some(chunk))
    }

    fn verify(&self) -> Result<(), Error> {
        if let Size::Exactly(size) = self.size
            && self.received < size
        {
            return Err(self.truncated(&format!("expected {size}")));
        }
        let actual = self.digester.clone().finish();
        match &self.expected {
            Some(expected) if *expected != actual => Err(Error::new(
                ErrorKind::Digest,
                format!("digest mismatch: expected {expected}, received {actual}"),
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn truncated(&self, why: &str) -> Error {
        let message = format!(
            "the download was truncated after {} bytes: {why}",
            self.received
        );
        Error::new(ErrorKind::Truncated, message)
    }

    pub(crate) async fn collect(mut self) -> Result<Vec<u8>, Error> {
        let mut all = Vec::new();
        while let Some(chunk) = self.next().await? {
            all.extend_from_slice(&chunk);
        }
        Ok(all)
    }
}
