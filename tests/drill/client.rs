//! The outside client, and the load balancer between it and the ingress nodes.
//!
//! Writes are sent at a fixed rate, whether or not earlier ones were answered, and never again.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(crate) struct Answer {
    pub(crate) id: u64,
    pub(crate) sent: Instant,
    pub(crate) received: Instant,
    pub(crate) error: Option<String>,
}

impl Answer {
    /// Whether it was in flight during one of these periods.
    pub(crate) fn overlaps(&self, periods: &[Range<Instant>]) -> bool {
        periods
            .iter()
            .any(|it| self.received >= it.start && self.sent < it.end)
    }
}

/// Its threads end when it is dropped.
pub(crate) struct Client(Arc<Mutex<Vec<Answer>>>);

impl Client {
    pub(crate) fn start(
        ingresses: Vec<SocketAddr>,
        script: &'static str,
        interval: Duration,
    ) -> Self {
        let ingresses: Vec<_> = ingresses
            .into_iter()
            .map(|it| (it, watch_health(it)))
            .collect();
        let client = Self(Arc::default());
        let answers = Arc::downgrade(&client.0);
        spawn(move || {
            for id in (0..).take_while(|_| answers.strong_count() > 0) {
                let healthy = ingresses.iter().filter(|it| it.1.load(Relaxed));
                let healthy: Vec<_> = healthy.map(|it| it.0).collect();
                let ingress = healthy.get(id as usize % healthy.len().max(1)).copied();
                let answers = answers.clone();
                spawn(move || {
                    let sent = Instant::now();
                    let error = write(ingress, script, id).err().map(|it| format!("{it:#}"));
                    let answer = Answer {
                        id,
                        sent,
                        received: Instant::now(),
                        error,
                    };
                    if let Some(answers) = answers.upgrade() {
                        answers.lock().push(answer);
                    }
                });
                sleep(interval);
            }
        });
        client
    }

    /// In the order of sending.
    pub(crate) fn answers(&self) -> Vec<Answer> {
        let mut answers = self.0.lock().clone();
        answers.sort_by_key(|it| it.sent);
        answers
    }

    /// Fails unless all writes have succeeded for longer than one can take.
    pub(crate) fn check_serving(&self, since: Instant) -> Result<()> {
        let failed = self.answers().into_iter().rfind(|it| it.error.is_some());
        let since = failed.as_ref().map_or(since, |it| it.received.max(since));
        ensure!(
            since.elapsed() > TIMEOUT + Duration::from_secs(1),
            "{failed:?}"
        );
        Ok(())
    }
}

fn watch_health(ingress: SocketAddr) -> Arc<AtomicBool> {
    let is_healthy = Arc::new(AtomicBool::new(true));
    let shared = Arc::downgrade(&is_healthy);
    spawn(move || {
        while let Some(is_healthy) = shared.upgrade() {
            // The last release has no health path.
            let error = get(ingress, "/.kelson/health").err();
            is_healthy.store(
                error.is_none_or(|it| it.to_string().starts_with("404")),
                Relaxed,
            );
            sleep(CHECK_INTERVAL);
        }
    });
    is_healthy
}

pub(crate) fn get(address: SocketAddr, path: &str) -> Result<String> {
    exchange(
        address,
        &format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n"),
        CHECK_TIMEOUT,
    )
}

pub(crate) fn read(ingress: SocketAddr, script: &str) -> Result<String> {
    let request = format!("GET /cgi-bin/{script} HTTP/1.0\r\nHost: shop.test\r\n\r\n");
    exchange(ingress, &request, TIMEOUT)
}

pub(crate) fn write(ingress: Option<SocketAddr>, script: &str, id: u64) -> Result<()> {
    let (ingress, body) = (ingress.context("no ingress is healthy")?, format!("{id}\n"));
    let head = format!("POST /cgi-bin/{script} HTTP/1.0\r\nHost: shop.test\r\nContent-Length");
    let answer = exchange(
        ingress,
        &format!("{head}: {}\r\n\r\n{body}", body.len()),
        TIMEOUT,
    );
    ensure!(
        answer.context(ingress)? == "stored",
        "{ingress}: a truncated response"
    );
    Ok(())
}

fn exchange(address: SocketAddr, request: &str, timeout: Duration) -> Result<String> {
    let (mut stream, mut response) = (
        TcpStream::connect_timeout(&address, timeout)?,
        String::new(),
    );
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(request.as_bytes())?;
    stream
        .read_to_string(&mut response)
        .context("no response")?;
    let (head, body) = response
        .split_once("\r\n\r\n")
        .context("an empty response")?;
    let code = head.split(' ').nth(1).unwrap_or_default();
    ensure!(code == "200", "{code} {}", body.trim());
    Ok(body.to_owned())
}
