//! The episode that checks authentication, TLS and metrics.

use anyhow::{Context as _, Result, ensure};
use kelson_http_client::HttpClient;
use tokio::net::TcpStream;

use super::player::Player;
use crate::lab::Host;

const MAX_METRICS_BYTES: usize = 64 << 20;

impl Player<'_> {
    pub(super) async fn check_security(&mut self) -> Result<()> {
        self.ask(&["drill-anonymous"]).await?;
        self.ask(&["drill-tls"]).await?;
        let endpoint = self.drill.metrics.as_ref();
        let endpoint = endpoint.context("`metrics` is not set")?;
        let key = self.run.key(&endpoint.workload)?;
        let mut servers = 0;
        for task in self.run.cluster.live_tasks().await? {
            let port = task.ports.get(&endpoint.port);
            if let (true, Some(host), Some(port)) = (task.workload == key, &task.address, port) {
                let scraped = scrape(&self.lab.client, (host, *port), &endpoint.path).await;
                scraped.with_context(|| format!("the metrics of {}", task.name))?;
                servers += 1;
            }
        }
        ensure!(servers > 0, "no task has the port \"{}\"", endpoint.port);
        Ok(())
    }
}

async fn scrape(from: &Host, (host, port): (&str, u16), path: &str) -> Result<()> {
    let request = http::Request::get(path).header(http::header::HOST, format!("{host}:{port}"));
    let stream = from.connect(host, port)?;
    stream.set_nonblocking(true)?;
    let client = HttpClient::lenient(TcpStream::from_std(stream)?);
    let response = client
        .fetch(request.body(Vec::new().into())?, MAX_METRICS_BYTES)
        .await?;
    let status = response.status();
    ensure!(status.is_success(), "GET {path} returned {status}");
    let text = String::from_utf8_lossy(response.body());
    let is_sample = |line: &str| {
        let value = line.rsplit_once(' ').map(|it| it.1.parse::<f64>());
        line.starts_with(|it: char| it.is_ascii_alphabetic()) && value.is_some_and(|it| it.is_ok())
    };
    ensure!(
        text.lines().any(is_sample),
        "GET {path} returned no sample in the Prometheus text format"
    );
    Ok(())
}
