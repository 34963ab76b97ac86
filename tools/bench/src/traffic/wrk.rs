//! HTTP load from wrk.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

/// Requests per second on 64 connections, with this `Connection` header. No request may fail.
pub(crate) fn rate(server: SocketAddr, connection: &str, duration: Duration) -> Result<f64> {
    let output = kelson_testkit::command("wrk")
        .args(["-t1", "-c64", "-HHost: localhost"])
        .arg(format!("-HConnection: {connection}"))
        .arg(format!("-d{}", duration.as_secs()))
        .arg(format!("http://{server}/"))
        .output()
        .context("cannot run wrk; install it")?;
    let report = String::from_utf8_lossy(&output.stdout);
    ensure!(
        !report.contains("Non-2xx") && !report.contains("Socket errors"),
        "{report}"
    );
    let rate = report
        .lines()
        .find_map(|it| it.strip_prefix("Requests/sec:"));
    Ok(rate
        .with_context(|| format!("{output:?}"))?
        .trim()
        .parse()?)
}
