//! A blocking HTTP client for two methods.

use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::{Buf as _, Bytes, Incoming};
use hyper::http::request::Builder;
use hyper::{Request, header};
use kelson_http_client::{HttpClient, HttpError};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio_rustls::TlsConnector;

use crate::secure;

/// No response may be longer.
const MAX_RESPONSE: usize = 16 * 1024 * 1024;

/// What came back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body as text; what is not UTF-8 is replaced.
    pub body: String,
}

/// Fetches `http://HOST:PORT/PATH` within `timeout`. Must not be called from an async task.
///
/// # Errors
/// `ConnectionRefused` and other socket errors; `TimedOut`; `InvalidData` or `UnexpectedEof` for a
/// malformed or truncated response; `InvalidInput` for another kind of URL.
pub fn get(url: &str, timeout: Duration) -> io::Result<Response> {
    Client::default().get(url, timeout)
}

/// A client of `http://HOST:PORT/PATH`, or one that shows who it is, of `https://IP:PORT/PATH`;
/// each request has a connection of its own.
#[derive(Debug, Clone, Default)]
pub struct Client {
    tls: Option<Arc<ClientConfig>>,
}

impl Client {
    /// A client that authenticates with the certificate in this credentials file.
    ///
    /// # Errors
    /// When the file cannot be used.
    pub fn with_credentials(file: &Path) -> anyhow::Result<Client> {
        let tls = Some(secure::tls(file)?);
        Ok(Client { tls })
    }

    /// Fetches an address.
    ///
    /// # Errors
    /// As [`get`].
    pub fn get(&self, url: &str, timeout: Duration) -> io::Result<Response> {
        self.ask(Request::get(url).header(header::ACCEPT, "*/*"), "", timeout)
    }

    /// Sends JSON to an address, and fetches the answer.
    ///
    /// # Errors
    /// As [`get`].
    pub fn post(&self, url: &str, json: &str, timeout: Duration) -> io::Result<Response> {
        let head = Request::post(url).header(header::CONTENT_TYPE, "application/json");
        self.ask(head, json, timeout)
    }

    /// Reads a body as it comes; each read has `timeout`.
    ///
    /// # Errors
    /// As [`get`]; `Other` where the status is not 200.
    pub fn follow(&self, url: &str, timeout: Duration) -> io::Result<impl BufRead + Send + use<>> {
        let (runtime, request) = (runtime()?, request(Request::get(url), "")?);
        let response = within(&runtime, timeout, async {
            let client = self.connect(&request).await?;
            Ok(client.send(request).await?)
        })?;
        if response.status() != 200 {
            return Err(io::Error::other(format!("{url}: {}", response.status())));
        }
        Ok(BufReader::new(BodyReader {
            body: response.into_body(),
            unread: Bytes::new(),
            timeout,
            runtime,
        }))
    }

    async fn connect(&self, request: &Request<Bytes>) -> io::Result<HttpClient> {
        let url = request.uri();
        let wrong =
            |what: &str| io::Error::new(io::ErrorKind::InvalidInput, format!("{url}: {what}"));
        let authority = url.authority().ok_or_else(|| wrong("no host"))?;
        let stream = TcpStream::connect(authority.as_str()).await?;
        stream.set_nodelay(true)?;
        match (url.scheme_str(), &self.tls) {
            (Some("http"), None) => Ok(HttpClient::over(stream)),
            (Some("https"), Some(tls)) => {
                let name = stream.peer_addr()?.ip().into();
                let connector = TlsConnector::from(Arc::clone(tls));
                Ok(HttpClient::over(connector.connect(name, stream).await?))
            }
            _ => Err(wrong("wrong scheme for this client")),
        }
    }

    fn ask(&self, head: Builder, body: &str, timeout: Duration) -> io::Result<Response> {
        let request = request(head, body)?;
        let response = within(&runtime()?, timeout, async {
            let client = self.connect(&request).await?;
            Ok(client.fetch(request, MAX_RESPONSE).await?)
        })?;
        Ok(Response {
            status: response.status().as_u16(),
            body: String::from_utf8_lossy(response.body()).into_owned(),
        })
    }
}

fn request(head: Builder, body: &str) -> io::Result<Request<Bytes>> {
    head.header(header::CONNECTION, "close")
        .body(body.to_owned().into())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

/// Runs on the calling thread, so that sockets are opened in that thread's network namespace.
fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}

fn within<T>(
    runtime: &Runtime,
    timeout: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    runtime.block_on(async { tokio::time::timeout(timeout, work).await })?
}

/// Reads a streamed body synchronously.
struct BodyReader {
    body: Incoming,
    unread: Bytes,
    timeout: Duration,
    runtime: Runtime,
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let next = async { Ok(self.body.frame().await) };
            let Some(frame) = within(&self.runtime, self.timeout, next)? else {
                return Ok(0);
            };
            self.unread = frame
                .map_err(HttpError::new)?
                .into_data()
                .unwrap_or_default();
        }
        (&mut self.unread).reader().read(buffer)
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::io::Write as _;

    use super::*;

    /// Fetches from a server that sends these bytes and closes the connection.
    fn served(bytes: &'static [u8]) -> Option<Response> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
            stream.write_all(bytes).unwrap();
        });
        get(&url, Duration::from_secs(60)).ok()
    }

    #[test]
    fn a_response_with_a_length_is_read_and_a_shorter_one_is_cut_off() {
        let whole = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc";
        assert_eq!(
            served(whole),
            Some(Response {
                status: 200,
                body: "abc".into()
            })
        );
        assert_eq!(served(whole.get(..whole.len() - 1).unwrap()), None);
    }

    #[test]
    fn chunks_are_put_together_and_a_missing_last_one_is_noticed() {
        let whole = b"HTTP/1.1 404 Not Found\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n2;x=y\r\nde\r\n0\r\n\r\n";
        assert_eq!(
            served(whole),
            Some(Response {
                status: 404,
                body: "abcde".into()
            })
        );
        assert_eq!(served(whole.get(..whole.len() - 5).unwrap()), None);
    }

    #[test]
    fn a_port_without_a_listener_is_a_refused_connection() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = free.local_addr().unwrap();
        drop(free);
        let error = get(&format!("http://{address}/"), Duration::from_secs(5)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
