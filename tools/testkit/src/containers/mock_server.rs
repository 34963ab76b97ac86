//! A loopback HTTP server whose responses a test scripts, including malformed ones.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use anyhow::Result;

/// A request without its body.
#[derive(Debug, Clone)]
pub struct Request {
    /// `GET` or `HEAD`.
    pub method: String,
    /// With the query.
    pub path: String,
    /// As text.
    pub body: String,
    headers: Vec<String>,
}

impl Request {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut pairs = self.headers.iter().filter_map(|it| it.split_once(':'));
        pairs
            .find(|it| it.0.eq_ignore_ascii_case(name))
            .map(|it| it.1.trim())
    }
}

/// A scripted response.
#[derive(Debug, Clone)]
pub struct Response {
    status: u16,
    headers: String,
    length: usize,
    body: Vec<u8>,
}

impl Response {
    /// Changes the status, and keeps the body.
    #[must_use]
    pub fn with_status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    /// Status 200 with a body.
    pub fn ok(body: impl AsRef<[u8]>) -> Self {
        let body = body.as_ref().to_vec();
        Self {
            status: 200,
            headers: String::new(),
            length: body.len(),
            body,
        }
    }

    /// A status without a body.
    pub fn status(status: u16) -> Self {
        Self {
            status,
            ..Self::ok("")
        }
    }

    /// The part of a body that a request asks for, cut off after `limit` bytes.
    pub fn range(request: &Request, body: &[u8], limit: usize) -> Self {
        let range = request
            .header("range")
            .and_then(|it| it.strip_prefix("bytes="));
        let start = range.and_then(|it| it.strip_suffix('-')?.parse::<usize>().ok());
        let mut response = Self::ok(body.get(start.unwrap_or(0)..).unwrap_or_default());
        response.body.truncate(limit);
        let Some(start) = start else { return response };
        response.status = 206;
        response.header(
            "Content-Range",
            &format!("bytes {start}-{}/{}", body.len() - 1, body.len()),
        )
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers += &format!("{name}: {value}\r\n");
        self
    }

    /// Closes the connection after half of the announced body.
    #[must_use]
    pub fn truncated(mut self) -> Self {
        self.body.truncate(self.length / 2);
        self
    }
}

/// Serves until it is dropped.
#[derive(Debug)]
pub struct MockServer {
    address: SocketAddr,
    running: Option<(Arc<()>, std::thread::JoinHandle<()>)>,
}

impl MockServer {
    /// Starts one. `respond` runs on a thread per request, so it may block.
    pub fn start(respond: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, respond, alive) = (listener.local_addr()?, Arc::new(respond), Arc::new(()));
        let owner = Arc::downgrade(&alive);
        let thread = std::thread::spawn(move || {
            for stream in listener.incoming().take_while(|_| owner.strong_count() > 0) {
                let respond = Arc::clone(&respond);
                std::thread::spawn(move || serve(&stream?, &*respond));
            }
        });
        Ok(Self {
            address,
            running: Some((alive, thread)),
        })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The URL of a path that begins with `/`.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }
}

impl Drop for MockServer {
    fn drop(&mut self) {
        if let Some((alive, thread)) = self.running.take() {
            drop(alive);
            if TcpStream::connect(self.address).is_ok() {
                let _ = thread.join();
            }
        }
    }
}

fn serve(mut stream: &TcpStream, respond: &dyn Fn(&Request) -> Response) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    // Registry clients try TLS first.
    if !reader
        .fill_buf()?
        .first()
        .is_some_and(u8::is_ascii_uppercase)
    {
        return stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    }
    let mut lines = (&mut reader)
        .lines()
        .map_while(Result::ok)
        .take_while(|it| !it.is_empty());
    let first = lines.next().unwrap_or_default();
    let mut words = first.split(' ').map(str::to_owned);
    let mut request = Request {
        method: words.next().unwrap_or_default(),
        path: words.next().unwrap_or_default(),
        body: String::new(),
        headers: lines.collect(),
    };
    let length = request
        .header("content-length")
        .and_then(|it| it.parse().ok());
    request.body = io::read_to_string(io::Read::take(reader, length.unwrap_or(0)))?;
    let Response {
        status,
        headers,
        length,
        body,
    } = respond(&request);
    let head = format!("HTTP/1.1 {status} Mock\r\nContent-Length: {length}\r\n{headers}");
    stream.write_all(format!("{head}Connection: close\r\n\r\n").as_bytes())?;
    stream.write_all(if request.method == "HEAD" { &[] } else { &body })
}
