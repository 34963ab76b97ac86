//! One probe of an address: for the checks of a task, and for `kelson probe`.

use std::time::Duration;

use kelson_model::quantity::Millis;
use tokio::net::TcpStream;

use super::http;

/// Sends an HTTP GET for `path`, or only connects if there is none.
///
/// # Errors
/// A human-readable reason why the probe failed.
pub async fn probe_once(
    host: &str,
    port: u16,
    path: Option<&str>,
    timeout: Millis,
) -> Result<(), String> {
    if let Some(path) = path {
        return http::get(http::Target::plain(host, port, path), timeout).await;
    }
    let attempt = async {
        let connected = TcpStream::connect((host, port)).await;
        connected
            .map(drop)
            .map_err(|error| format!("port {port}: {}", error.kind()))
    };
    with_timeout(timeout, attempt).await
}

/// Runs a probe with a timeout.
pub(super) async fn with_timeout(
    timeout: Millis,
    attempt: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    match tokio::time::timeout(Duration::from_millis(timeout.0), attempt).await {
        Ok(result) => result,
        Err(_) => Err(format!("no answer within {timeout}")),
    }
}

/// `HOST:PORT`, with an IPv6 address in brackets.
pub(super) fn authority(host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}
