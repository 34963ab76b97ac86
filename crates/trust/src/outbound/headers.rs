//! The `headers` field of a configuration entry.

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;

/// Parses lines of `NAME: VALUE`, or of `NAME=VALUE,…` with percent-encoded values, which is the
/// format of `OTEL_EXPORTER_OTLP_HEADERS`.
///
/// # Errors
/// A line is neither. The message does not quote it.
pub fn parse_headers(text: &str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (line, number) in text.lines().zip(1_usize..) {
        let line = line.trim();
        if line.is_empty() {
            continue;
        }
        let literal = || header(line.split_once(':')?, false).map(|it| vec![it]);
        let pair = |text: &str| header(text.split_once('=')?, true);
        let pairs = line.split(',').filter(|it| !it.trim().is_empty());
        let parsed = literal()
            .or_else(|| pairs.map(pair).collect())
            // The commas are part of one value.
            .or_else(|| pair(line).map(|it| vec![it]))
            .ok_or_else(|| format!("line {number} of `headers` must be NAME: VALUE"))?;
        for (name, value) in parsed {
            headers.append(name, value);
        }
    }
    Ok(headers)
}

fn header((name, value): (&str, &str), is_encoded: bool) -> Option<(HeaderName, HeaderValue)> {
    let value = match is_encoded {
        true => percent_decode_str(value.trim()).collect(),
        false => value.trim().as_bytes().to_vec(),
    };
    let mut value = HeaderValue::from_bytes(&value).ok()?;
    value.set_sensitive(true);
    Some((HeaderName::try_from(name.trim()).ok()?, value))
}
