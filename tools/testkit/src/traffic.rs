//! Continuous requests to an ingress, without retries.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);
/// The load ends by itself after this time.
const LIMIT: Duration = Duration::from_mins(10);

/// The outcome of all requests.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Successful responses, counted by the first line of the body.
    pub pages: BTreeMap<String, usize>,
    /// Each failure, with the time since the load began.
    pub failures: Vec<(Duration, String)>,
}

/// Requests `http://localhost/` from an ingress, and returns the first line of the body.
///
/// # Errors
/// When the response is not 200.
pub fn page(ingress: SocketAddr) -> Result<String> {
    let mut stream = TcpStream::connect_timeout(&ingress, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(
        response.split(' ').nth(1) == Some("200"),
        "{ingress}: {response}"
    );
    let line = response.lines().skip_while(|it| !it.is_empty()).nth(1);
    Ok(line.context("the body is empty")?.to_owned())
}

/// Runs one client per ingress while `action` runs.
///
/// # Errors
/// When `action` fails.
pub fn during(ingresses: &[SocketAddr], action: impl FnOnce() -> Result<()>) -> Result<Traffic> {
    let (begun, (sender, receiver)) = (Instant::now(), std::sync::mpsc::channel());
    std::thread::scope(|scope| {
        // Dropped by a panic too, which ends the clients.
        let running = std::sync::Arc::new(());
        for ingress in ingresses {
            let (sender, running) = (sender.clone(), std::sync::Arc::downgrade(&running));
            scope.spawn(move || {
                while sender.send((page(*ingress), begun.elapsed())).is_ok()
                    && running.strong_count() > 0
                    && begun.elapsed() < LIMIT
                {
                    std::thread::sleep(PAUSE);
                }
            });
        }
        action()
    })?;
    let mut traffic = Traffic::default();
    for (response, at) in receiver.try_iter() {
        match response {
            Ok(page) => *traffic.pages.entry(page).or_default() += 1,
            Err(error) => traffic.failures.push((at, format!("{error:#}"))),
        }
    }
    Ok(traffic)
}
