//! HTTP requests with timeouts, redirects and retries.

use std::path::PathBuf;
use std::time::Duration;

use kelson_trust::{ExternalTls, Proxies, Redactor, outbound_client, retry_after, root_cause};
use reqwest::{Certificate, Client, RequestBuilder, Response, Url, header};

use crate::error::{Error, ErrorKind};

pub(crate) const ATTEMPTS: u32 = 3;
/// A longer `Retry-After` fails the request, so that the reason becomes visible.
pub(crate) const MAX_PAUSE: Duration = Duration::from_secs(10);
const MAX_REDIRECTS: usize = 10;

/// Builds a client. Blocks.
pub(crate) fn client(
    ca_files: &[PathBuf],
    ca_bundle: &str,
    uses_proxy: bool,
) -> Result<Client, Error> {
    let mut roots = ca_bundle.as_bytes().to_vec();
    for file in ca_files {
        let what = format!("--registry-ca {}", file.display());
        let pem = std::fs::read(file).map_err(|error| Error::from(error).context(&what))?;
        if Certificate::from_pem_bundle(&pem)
            .unwrap_or_default()
            .is_empty()
        {
            return Err(Error::invalid("the file has no PEM certificate").context(what));
        }
        roots.push(b'\n');
        roots.extend(pem);
    }
    let failed = |why: String| Error::invalid(why).context("cannot set up TLS");
    let tls = ExternalTls::with_system_roots(&roots).map_err(|it| failed(it.to_string()))?;
    let proxies = uses_proxy
        .then(Proxies::from_environment)
        .unwrap_or_default();
    let builder = outbound_client(&tls, &proxies, Duration::from_secs(10));
    let built = builder.read_timeout(Duration::from_secs(60)).build();
    built.map_err(|error| failed(root_cause(error)))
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
    // A body holds credentials, and goes to the first hop only.
    let mut body = request
        .body()
        .and_then(|it| it.as_bytes())
        .map(<[u8]>::to_vec);
    for _ in 0..=MAX_REDIRECTS {
        let mut hop = client
            .request(method.clone(), url.clone())
            .headers(headers.clone());
        if let Some(body) = body.take() {
            hop = hop.body(body);
        }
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

/// `HOST[:PORT]`.
pub(crate) fn host(url: &Url) -> &str {
    url.authority().rsplit('@').next().unwrap_or_default()
}

/// The URL without its password and query, which may be credentials.
pub(crate) fn redacted(url: &Url) -> String {
    format!("{}://{}{}", url.scheme(), host(url), url.path())
}

fn unanswered(error: reqwest::Error) -> Error {
    let host = error.url().map_or("the server", host).to_owned();
    let (is_connect, cause) = (error.is_connect(), root_cause(error));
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
        let pause = retry_after(&response).unwrap_or(Duration::from_millis(250) * attempt);
        let is_busy = status.as_u16() == 429 || status.is_server_error();
        if !is_busy || attempt == ATTEMPTS || pause > MAX_PAUSE {
            return Ok(response);
        }
        tracing::warn!(host = host(response.url()), %status, ?pause, "retrying a request");
        tokio::time::sleep(pause).await;
        attempt += 1;
    }
}

/// Turns an unsuccessful status into an error, with the server's explanation.
pub(crate) async fn check(mut response: Response, secrets: &Redactor) -> Result<Response, Error> {
    let status = response.status();
    let (kind, hint) = match status.as_u16() {
        200 | 206 => return Ok(response),
        401 | 403 => (ErrorKind::Denied, "; check the name and the credentials"),
        404 | 410 => (ErrorKind::NotFound, "; check the name and the version"),
        429 => (
            ErrorKind::Unavailable,
            "; use credentials or a mirror to avoid the rate limit",
        ),
        408 | 500.. => (ErrorKind::Unavailable, ""),
        _ => (ErrorKind::Invalid, ""),
    };
    let why = secrets.read_explanation(&mut response).await;
    let mut error = Error::new(
        kind,
        format!("{} answered {status}{why}{hint}", host(response.url())),
    );
    error.retry_after = retry_after(&response);
    Err(error)
}

/// Asks for the content from byte `offset` on.
pub(crate) fn from_offset(request: RequestBuilder, offset: u64) -> RequestBuilder {
    match offset {
        0 => request,
        _ => request.header(header::RANGE, format!("bytes={offset}-")),
    }
}
