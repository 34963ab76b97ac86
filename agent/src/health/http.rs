//! The HTTP health check: one GET, without a proxy and without following redirects.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::uri::Authority;
use http::{HeaderName, Request, Uri, header};
use http_body_util::{BodyExt as _, Limited};
use kelson_model::quantity::Millis;
use kelson_model::template::Scheme;
use kelson_trust::{HttpClient, HttpStream, connect_unverified, explain};
use percent_encoding::{AsciiSet, utf8_percent_encode};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::dialer::Dialer;
use super::once::{authority, with_timeout};
use super::status_line::{Recorder, is_complete, parse_status};

/// How much of a body is read and discarded. Closing a socket with unread data resets the
/// connection, which servers log as an error.
const DRAIN_BYTES: usize = 1 << 20;
/// How long that may take after the status line.
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// What to request, and where.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) host: &'a str,
    pub(super) port: u16,
    /// Absent for an ordinary client.
    pub(super) dialer: Option<&'a Dialer>,
    pub(super) path: &'a str,
    pub(super) scheme: Scheme,
    pub(super) headers: &'a BTreeMap<String, String>,
}

impl<'a> Target<'a> {
    /// Plain HTTP with the default headers.
    pub(super) fn plain(host: &'a str, port: u16, path: &'a str) -> Self {
        Self {
            host,
            port,
            path,
            scheme: Scheme::Http,
            dialer: None,
            headers: const { &BTreeMap::new() },
        }
    }
}

/// Passes if a status of 200 to 399 arrives within `timeout`, whatever follows it.
pub(super) async fn get(to: Target<'_>, timeout: Millis) -> Result<(), String> {
    let Target { path, port, .. } = to;
    let failed = |why: &str| format!("GET {path} on port {port}: {why}");
    let (recorded, mut start) = watch::channel(Vec::new());
    let mut has_ended = false;
    let attempt = async {
        let ended = tokio::select! {
            ended = exchange(to, recorded.clone()) => ended,
            () = drain_deadline(&mut start) => Ok(()),
        };
        has_ended = true;
        match ended.map_err(|error| (error.kind(), error)) {
            Ok(()) | Err((io::ErrorKind::InvalidData, _)) => Ok(()),
            Err((io::ErrorKind::Other, error)) => Err(failed(&error.to_string())),
            Err((kind, _)) => Err(failed(&kind.to_string())),
        }
    };
    let outcome = with_timeout(timeout, attempt).await;
    let start = start.borrow();
    match parse_status(&start).filter(|_| has_ended || is_complete(&start)) {
        Some(200..=399) => Ok(()),
        Some(status) => Err(failed(&format!("status {status}"))),
        None => outcome.and(Err(failed("the response is not HTTP"))),
    }
}

async fn drain_deadline(start: &mut watch::Receiver<Vec<u8>>) {
    drop(start.wait_for(|start| is_complete(start)).await);
    tokio::time::sleep(DRAIN_TIME).await;
}

fn request(to: Target<'_>) -> Result<Request<Bytes>, http::Error> {
    let mut request = Request::get(target(to.path))
        .header(header::HOST, authority(to.host, to.port))
        .header(header::USER_AGENT, "kelson-health")
        .header(header::ACCEPT, "*/*")
        .header(header::CONNECTION, "close")
        .body(Bytes::new())?;
    for (name, value) in to.headers {
        request
            .headers_mut()
            .insert(HeaderName::try_from(name)?, value.try_into()?);
    }
    Ok(request)
}

async fn exchange(to: Target<'_>, recorded: watch::Sender<Vec<u8>>) -> io::Result<()> {
    let request = request(to).map_err(|_| io::ErrorKind::InvalidInput)?;
    let stream = match to.dialer {
        Some(dialer) => dialer.clone().connect().await?,
        None => TcpStream::connect((to.host, to.port)).await?,
    };
    let stream: Box<dyn HttpStream> = match to.scheme {
        Scheme::Http => Box::new(stream),
        Scheme::Https => {
            let host = request.headers().get(header::HOST);
            let host = host.and_then(|it| Authority::try_from(it.as_bytes()).ok());
            let name = host.as_ref().map_or(to.host, Authority::host);
            let secured = connect_unverified(stream, name).await;
            secured.map_err(|error| io::Error::other(format!("TLS failed: {}", explain(&error))))?
        }
    };
    let client = HttpClient::lenient(Recorder::new(stream, recorded));
    let mut body = Limited::new(client.send(request).await?.into_body(), DRAIN_BYTES);
    while let Some(Ok(_)) = body.frame().await {}
    Ok(())
}

/// The path as written if it is a valid URI, else with the offending bytes percent-encoded.
fn target(path: &str) -> String {
    /// Besides these, all bytes beyond ASCII are encoded.
    const INVALID: &AsciiSet = &AsciiSet::EMPTY
        .add(b'"')
        .add(b'<')
        .add(b'>')
        .add(b'`')
        .add(0x7f);
    if path.parse::<Uri>().is_ok() {
        return path.to_owned();
    }
    utf8_percent_encode(path, INVALID).to_string()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Checks a server that answers before it reads. Returns the verdict and what the server read.
    async fn check(
        path: &str,
        answer: &str,
        closes: bool,
    ) -> (Result<(), String>, io::Result<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = async {
            let (mut stream, _) = listener.accept().await?;
            stream.write_all(answer.as_bytes()).await?;
            if closes {
                stream.shutdown().await?;
            }
            let mut request = String::new();
            stream.read_to_string(&mut request).await?;
            stream.take_error()?.map_or(Ok(request), Err)
        };
        tokio::join!(
            get(Target::plain("127.0.0.1", port, path), Millis(60_000)),
            server
        )
    }

    #[tokio::test]
    async fn a_good_status_line_passes_whatever_follows_it() {
        for (answer, closes) in [
            ("HTTP/1.1 200 OK", true),
            ("HTTP/1.1 200 OK\n", false),
            ("HTTP/1.0  204\nnot a header\n\n", true),
            ("HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\n", true),
            ("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nshort", false),
            ("HTTP/1.1 302 Found\r\nLocation: /other\r\n\r\n", true),
        ] {
            assert_eq!(check("/", answer, closes).await.0, Ok(()), "{answer}");
        }
    }

    #[tokio::test]
    async fn a_failure_names_the_status_or_the_protocol() {
        for (answer, why) in [
            ("HTTP/1.1 503 No\r\n\r\n", "status 503"),
            ("SSH-2.0-x\r\n", "not HTTP"),
            ("", "not HTTP"),
        ] {
            let error = check("/", answer, true).await.0.unwrap_err();
            assert!(error.ends_with(why), "{error}");
        }
    }

    #[tokio::test]
    async fn the_final_status_decides_after_interim_responses() {
        let links = "Link: </style.css>; rel=preload\r\n".repeat(60);
        let interim = format!("HTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 103 Hints\r\n{links}\r\n");
        let verdict = async |last| check("/", &format!("{interim}{last}"), true).await.0;
        assert_eq!(verdict("HTTP/1.1 200 OK\r\n\r\n").await, Ok(()));
        let error = verdict("HTTP/1.1 503 No\r\n\r\n").await.unwrap_err();
        assert!(error.ends_with("status 503"), "{error}");
        assert!(verdict("").await.is_err());
    }

    #[tokio::test]
    async fn the_server_sees_no_reset() {
        let body = "x".repeat(30_000);
        let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: 30000\r\n\r\n{body}");
        let (verdict, request) = check("/", &answer, false).await;
        assert_eq!(verdict, Ok(()));
        assert!(request.unwrap().contains("\r\nHost: 127.0.0.1:"));
    }

    #[tokio::test]
    async fn every_printable_character_may_appear_in_path_and_query() {
        let all: String = ('!'..='~').filter(|it| !"?#".contains(*it)).collect();
        let path = format!("/{all}ä?{all}ä");
        assert_eq!(check(&path, "HTTP/1.1 200 OK\n\n", true).await.0, Ok(()));
    }
}
