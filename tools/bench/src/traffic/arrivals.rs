//! The arrival times of an open-loop load.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use jiff::civil::DateTime;
use kelson_reconciler_core::manifest::decode_text;
use kelson_testkit::traffic;

/// Offsets from the start, in order.
pub(crate) struct Arrivals(Vec<Duration>);

impl Arrivals {
    /// Evenly spaced requests. Each phase is a number of seconds and a rate.
    pub(crate) fn phases(phases: &[(usize, usize)]) -> Self {
        let rates = phases
            .iter()
            .flat_map(|&(seconds, rate)| std::iter::repeat_n(rate, seconds));
        let times = rates.enumerate().flat_map(|(second, rate)| {
            (0..rate).map(move |it| second as f64 + it as f64 / rate as f64)
        });
        Self(times.map(Duration::from_secs_f64).collect())
    }

    /// Reads the first `limit` of a CSV trace with one request per row. The first column is a date
    /// and time, or seconds; a header is optional.
    pub(crate) fn parse(bytes: &[u8], limit: Duration) -> Result<Self> {
        let text = decode_text(bytes)?;
        let mut times = Vec::new();
        let rows = (1..).zip(text.lines());
        for (row, (line, text)) in rows.filter(|it| !it.1.trim().is_empty()).enumerate() {
            let field = text.split([',', ';', '\t']).next().unwrap_or(text);
            let time = timestamp(field.trim_matches([' ', '"']));
            ensure!(
                time.is_some() || row == 0,
                "line {line}: expected seconds or a time such as 2024-01-31 12:00:00.5, not {field:?}"
            );
            times.extend(time);
        }
        times.sort_unstable();
        let first = *times.first().context("the trace has no request")?;
        let offsets = times.iter().map(|it| it.saturating_sub(first));
        Ok(Self(offsets.filter(|it| *it < limit).collect()))
    }

    pub(crate) fn duration(&self) -> Duration {
        self.0.last().copied().unwrap_or_default()
    }

    /// The number of requests in the second that ends at `now`.
    pub(crate) fn rate_at(&self, now: Duration) -> usize {
        let expired = self
            .0
            .partition_point(|it| *it + Duration::from_secs(1) <= now);
        self.0.partition_point(|it| *it <= now) - expired
    }

    /// Sends each request on time, whether or not earlier ones have ended. Returns the failures.
    pub(crate) fn send(&self, ingress: SocketAddr, start: Instant) -> Vec<anyhow::Error> {
        let (sender, failures) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            for offset in &self.0 {
                std::thread::sleep(offset.saturating_sub(start.elapsed()));
                scope.spawn(|| sender.send(traffic::page(ingress).err()));
            }
        });
        failures.try_iter().flatten().collect()
    }
}

fn timestamp(text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.parse() {
        return Duration::try_from_secs_f64(seconds).ok();
    }
    let time: DateTime = text.trim_end_matches('Z').parse().ok()?;
    time.duration_since(DateTime::ZERO).try_into().ok()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_trace_of_dates_or_seconds_gives_the_rate_of_the_last_second() {
        for text in [
            "TIME,size\n2024-01-31 23:59:59.5000000,1\n2024-02-01T00:00:00Z,2\n2024-03-01 00:00:00,3\n",
            "\u{feff}\"7.5\";1\r\n\r\n7;2\r\n",
        ] {
            let trace = Arrivals::parse(text.as_bytes(), Duration::from_secs(9)).unwrap();
            let rates = [0, 500, 1000, 1500].map(|it| trace.rate_at(Duration::from_millis(it)));
            assert_eq!((rates, trace.duration().as_millis()), ([1, 2, 1, 0], 500));
        }
        let error = Arrivals::parse(b"1\nsoon", Duration::MAX).err().unwrap();
        assert!(error.to_string().starts_with("line 2"), "{error}");
    }
}
