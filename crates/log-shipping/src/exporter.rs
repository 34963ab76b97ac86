//! Selects a sink's protocol, and defines the results of an export.

use std::time::Duration;

use kelson_model::config::ConfigValues;
use reqwest::Url;

use crate::otlp::Otlp;
use crate::record::Group;
use crate::syslog::Syslog;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const EXPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a batch was not accepted in full. No message contains a credential.
#[derive(Debug)]
pub(crate) enum ExportError {
    /// Everything unconfirmed must be sent again, after this delay if the receiver names one.
    Retry(String, Option<Duration>),
    /// The records may fit in smaller batches.
    TooLarge,
    /// So many records are unacceptable, and later ones may be fine.
    BadRecords(String, u64),
    /// The receiver works, but rejects the batch with this status. Any record may be the cause.
    Refused(String, u16),
}

pub(crate) enum Exporter {
    Otlp(Otlp),
    Syslog(Syslog),
}

impl Exporter {
    /// Does not connect, but blocks to read the system's CAs.
    pub(crate) fn new(values: &ConfigValues, node: &str) -> Result<Self, String> {
        const USAGE: &str = "`url` must be http:// or https:// for OTLP, or syslog+tcp://, \
            syslog+tls:// or syslog+udp://, followed by HOST[:PORT]";
        if let Some(error) = &values.error {
            return Err(error.clone());
        }
        let url = values.get("url").and_then(|it| Url::parse(it).ok());
        let url = url.filter(Url::has_host).ok_or(USAGE)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("`url` is not encrypted; put credentials in `headers`".to_owned());
        }
        let inapplicable: &[&str] = match url.scheme() {
            "https" => &["max-message", "framing"],
            "http" => &["max-message", "framing", "ca.pem", "client.pem"],
            "syslog+tls" => &["headers"],
            "syslog+tcp" => &["headers", "ca.pem", "client.pem"],
            "syslog+udp" => &["headers", "framing", "ca.pem", "client.pem"],
            _ => return Err(USAGE.to_owned()),
        };
        if let Some(field) = inapplicable.iter().find(|it| values.get(it).is_some()) {
            return Err(format!(
                "`{field}` does not apply to {}://; remove it with `{field}=`",
                url.scheme()
            ));
        }
        match url.scheme().starts_with("http") {
            true => Otlp::new(url, values, node).map(Self::Otlp),
            false => Syslog::new(&url, values, node).map(Self::Syslog),
        }
    }

    pub(crate) async fn send(&mut self, groups: &[Group]) -> Result<(), ExportError> {
        match self {
            Self::Otlp(otlp) => otlp.send(groups).await,
            Self::Syslog(syslog) => syslog.send(groups).await,
        }
    }

    /// Whether the receiver is now known to have everything that was sent.
    pub(crate) async fn confirm(&mut self) -> Result<bool, ExportError> {
        match self {
            Self::Otlp(_) => Ok(true),
            Self::Syslog(syslog) => syslog.confirm().await,
        }
    }
}
