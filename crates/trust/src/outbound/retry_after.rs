//! How long a response asks its client to wait.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use httpdate::parse_http_date;
use reqwest::Response;

/// Reads `Retry-After`, as seconds or a date, or else the reset time of an exhausted rate limit.
pub fn retry_after(response: &Response) -> Option<Duration> {
    let header = |name: &str| response.headers().get(name)?.to_str().ok();
    let seconds = |name: &str| header(name)?.parse().ok().map(Duration::from_secs);
    let date = |name: &str| parse_http_date(header(name)?).ok();
    let reset = || {
        let is_limited = matches!(response.status().as_u16(), 403 | 429)
            && header("x-ratelimit-remaining") == Some("0");
        UNIX_EPOCH.checked_add(seconds("x-ratelimit-reset").filter(|_| is_limited)?)
    };
    seconds("retry-after").or_else(|| {
        let until = date("retry-after").or_else(reset)?;
        // The server's own clock, so that skew does not matter.
        let now = date("date").unwrap_or_else(SystemTime::now);
        Some(until.duration_since(now).unwrap_or_default())
    })
}
