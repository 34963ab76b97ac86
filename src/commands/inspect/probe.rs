//! `kelson probe`: the built-in prober, for a Service's rollout gate that has no command of its
//! own.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use kelson_agent::probe_once;
use kelson_model::quantity::Millis;

use crate::exit::Exit;
use crate::output::eprint_line;

/// The arguments of `probe`.
#[derive(Debug, Args)]
pub(crate) struct Probe {
    /// Comma-separated addresses to probe
    #[arg(value_name = "HOST:PORT", required = true, value_delimiter = ',', value_parser = target)]
    targets: Vec<(String, u16)>,
    /// GET this path and expect status 200 to 399 [default: TCP connect only]
    #[arg(long, value_parser = path)]
    path: Option<String>,
    /// Number of probes per address
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
    /// Total number of failures to tolerate
    #[arg(long, default_value_t = 0)]
    tolerate: u32,
    /// Delay between rounds
    #[arg(long, default_value = "1s", value_parser = duration)]
    interval: Millis,
    /// Timeout for each probe
    #[arg(long, default_value = "2s", value_parser = duration)]
    timeout: Millis,
}

fn target(text: &str) -> Result<(String, u16), &'static str> {
    let (host, port) = text.rsplit_once(':').ok_or("write HOST:PORT")?;
    let port = port.parse().map_err(|_| "write HOST:PORT")?;
    Ok((host.trim_matches(['[', ']']).to_owned(), port))
}

fn path(text: &str) -> Result<String, &'static str> {
    let is_path = text.starts_with('/') && text.chars().all(|it| it.is_ascii_graphic());
    let path = is_path.then(|| text.to_owned());
    path.ok_or("expected a path that begins with a slash and has no spaces")
}

fn duration(text: &str) -> Result<Millis, String> {
    text.parse::<Millis>().map_err(|error| error.to_string())
}

pub(crate) async fn run(arguments: &Probe) -> Result<Exit> {
    let (mut probes, mut failures) = (0_u64, 0_u64);
    for round in 0..arguments.times {
        if round > 0 {
            tokio::time::sleep(Duration::from_millis(arguments.interval.0)).await;
        }
        for (host, port) in &arguments.targets {
            probes += 1;
            let path = arguments.path.as_deref();
            if let Err(why) = probe_once(host, *port, path, arguments.timeout).await {
                failures += 1;
                eprint_line(&format!("{host}: {why}"));
            }
            if failures > u64::from(arguments.tolerate) {
                return Ok(Exit::CheckFailed);
            }
        }
    }
    eprint_line(&format!("{failures} of {probes} probes have failed"));
    Ok(Exit::Success)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_check_fails_once_failures_exceed_the_tolerance() {
        for (tolerate, verdict) in [(0, Exit::CheckFailed), (1, Exit::Success)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let arguments = Probe {
                targets: vec![target(&listener.local_addr().unwrap().to_string()).unwrap()],
                path: Some("/ready".to_owned()),
                times: 3,
                tolerate,
                interval: Millis(0),
                timeout: Millis(60_000),
            };
            let server = tokio::spawn(async move {
                for status in [200, 503, 200] {
                    let (mut stream, _) = listener.accept().await.unwrap();
                    assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                    let answer = format!("HTTP/1.1 {status} X\r\n\r\n");
                    stream.write_all(answer.as_bytes()).await.unwrap();
                }
            });
            assert_eq!(run(&arguments).await.unwrap(), verdict);
            server.abort();
        }
    }
}
