//! Exports records with OTLP/HTTP in the binary Protobuf encoding.
//!
//! The messages are the used subset of the protocol's. Tests decode them with the official types.

use std::collections::BTreeMap;

use bytes::Bytes;
use kelson_model::config::ConfigValues;
use kelson_trust::{
    ExternalTls, Proxies, Redactor, is_loopback_url, outbound_client, parse_headers, read_up_to,
    retry_after, root_cause,
};
use prost::Message;
use reqwest::header::{CONTENT_TYPE, HeaderMap};
use reqwest::{Client, Url};

use crate::exporter::{CONNECT_TIMEOUT, EXPORT_TIMEOUT, ExportError};
use crate::record::{Group, Record, now_ms};
use crate::settings::static_labels;

const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// Labels that also have a name in OpenTelemetry's semantic conventions.
const CONVENTIONS: [(&str, &str); 2] = [
    ("namespace", "service.namespace"),
    ("stream", "log.iostream"),
];

#[derive(Message)]
struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    resource_logs: Vec<ResourceLogs>,
}

#[derive(Message)]
struct ResourceLogs {
    #[prost(message, required, tag = "1")]
    resource: Resource,
    #[prost(message, required, tag = "2")]
    scope_logs: ScopeLogs,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, required, tag = "2")]
    value: StringValue,
}

#[derive(Message)]
struct StringValue {
    /// Always UTF-8. It is declared as bytes to avoid a copy.
    #[prost(bytes = "bytes", required, tag = "1")]
    text: Bytes,
}

#[derive(Message)]
struct ScopeLogs {
    #[prost(message, repeated, tag = "2")]
    log_records: Vec<LogRecord>,
}

#[derive(Message)]
struct LogRecord {
    #[prost(fixed64, tag = "1")]
    time_unix_nano: u64,
    #[prost(message, required, tag = "5")]
    body: StringValue,
    #[prost(bytes = "vec", tag = "9")]
    trace_id: Vec<u8>,
    #[prost(fixed64, tag = "11")]
    observed_time_unix_nano: u64,
}

#[derive(Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_log_records: i64,
    #[prost(string, tag = "2")]
    error_message: String,
}

#[derive(Message)]
struct RpcStatus {
    #[prost(string, tag = "2")]
    message: String,
}

pub(crate) struct Otlp {
    client: Client,
    url: Url,
    /// The other reading of a path that may be a base URL or a complete one.
    fallback: Option<Url>,
    node: String,
    attributes: Vec<(String, String)>,
    /// Removed from the receiver's messages, which may quote them.
    credentials: Redactor,
}

impl Otlp {
    pub(crate) fn new(mut url: Url, values: &ConfigValues, node: &str) -> Result<Self, String> {
        let base = url.path().trim_end_matches('/');
        let fallback = (!base.is_empty() && !base.ends_with("/v1/logs")).then(|| {
            let mut other = url.clone();
            other.set_path(&format!("{base}/v1/logs"));
            other
        });
        if base.is_empty() {
            url.set_path("/v1/logs");
        }
        let headers = parse_headers(values.get("headers").unwrap_or_default())?;
        let mut credentials = Redactor::default();
        credentials.add_headers(&headers);
        let mut attributes = static_labels(values)?;
        attributes.push(("host.name".to_owned(), node.to_owned()));
        Ok(Self {
            credentials,
            client: client(&url, values, headers)?,
            url,
            fallback,
            node: node.to_owned(),
            attributes,
        })
    }

    fn resource_logs(&self, Group { labels, records }: &Group, now_ms: u64) -> ResourceLogs {
        let mut attributes: BTreeMap<_, _> = self.attributes.iter().cloned().collect();
        attributes.insert("service.name".to_owned(), labels.application().to_owned());
        attributes.extend(
            labels
                .values
                .iter()
                .map(|it| (format!("kelson.{}", it.0), it.1.clone())),
        );
        for (label, name) in CONVENTIONS {
            attributes.extend(labels.get(label).map(|it| (name.to_owned(), it.to_owned())));
        }
        // Loki indexes this attribute, and rejects a record that is an hour behind others with the
        // same value. Only the records of one log are in order.
        let instance = match labels.get("task").zip(labels.get("stream")) {
            Some((task, stream)) => format!("{task}/{stream}"),
            None => format!("{}/{}", self.node, labels.record_type.name()),
        };
        attributes.insert("service.instance.id".to_owned(), instance);
        let attribute = |(key, text): (String, String)| KeyValue {
            key,
            value: StringValue { text: text.into() },
        };
        let record = |it: &Record| LogRecord {
            // Loki keeps only one of the records with the same time and text.
            time_unix_nano: it
                .unix_ms
                .saturating_mul(1_000_000)
                .saturating_add(it.sequence),
            body: StringValue {
                text: match str::from_utf8(&it.body) {
                    Ok(_) => it.body.clone(),
                    Err(_) => String::from_utf8_lossy(&it.body).into_owned().into(),
                },
            },
            trace_id: it.trace_id.map(Vec::from).unwrap_or_default(),
            observed_time_unix_nano: now_ms.saturating_mul(1_000_000),
        };
        ResourceLogs {
            resource: Resource {
                attributes: attributes.into_iter().map(attribute).collect(),
            },
            scope_logs: ScopeLogs {
                log_records: records.iter().map(record).collect(),
            },
        }
    }

    /// OTLP has the same statuses for bad records as for a wrong scheme, header or path. A batch
    /// counts as refused only if a request without records fares better.
    pub(crate) async fn send(&mut self, groups: &[Group]) -> Result<(), ExportError> {
        let mut result = self.post(groups).await;
        if let (Err(ExportError::Refused(_, 404 | 405)), Some(other)) =
            (&result, &mut self.fallback)
        {
            std::mem::swap(&mut self.url, other);
            result = self.post(groups).await;
        }
        let Err(ExportError::Refused(message, status)) = result else {
            return result;
        };
        if groups.is_empty() || matches!(status, 401 | 404 | 405 | 407 | 408 | 415) {
            return Err(ExportError::Retry(message, None));
        }
        let is_single = matches!(groups, [only] if only.records.len() == 1);
        match self.post(&[]).await {
            Err(_) => Err(ExportError::Retry(message, None)),
            // The receiver may have recovered just now.
            Ok(()) if is_single => self.post(groups).await,
            Ok(()) => Err(ExportError::Refused(message, status)),
        }
    }

    async fn post(&self, groups: &[Group]) -> Result<(), ExportError> {
        let (now, host) = (now_ms(), self.url.authority());
        let mut resource_logs = Vec::from_iter(groups.iter().map(|it| self.resource_logs(it, now)));
        if groups.is_empty() {
            // Some receivers reject an empty body.
            resource_logs.push(ResourceLogs::default());
        }
        let body = ExportRequest { resource_logs }.encode_to_vec();
        let request = self
            .client
            .post(self.url.clone())
            .header(CONTENT_TYPE, "application/x-protobuf");
        let unreachable = |error| {
            ExportError::Retry(
                format!("cannot send to {host}: {}", root_cause(error)),
                None,
            )
        };
        let mut response = request.body(body).send().await.map_err(unreachable)?;
        let body = read_up_to(&mut response, MAX_RESPONSE_BYTES)
            .await
            .map_err(unreachable)?;
        let status = response.status();
        if status.is_success() {
            let media_type = response.headers().get(CONTENT_TYPE);
            if media_type.is_some_and(|it| it.as_bytes().starts_with(b"text/html"))
                && !body.is_empty()
            {
                return Err(ExportError::Retry(
                    format!("{host} answered with a web page; check the path of `url`"),
                    None,
                ));
            }
            let partial = ExportResponse::decode(&*body)
                .unwrap_or_default()
                .partial_success;
            return partial
                .filter(|it| it.rejected_log_records > 0)
                .map_or(Ok(()), |it| {
                    let message = format!(
                        "{host} rejected records{}",
                        self.credentials.quote(&it.error_message)
                    );
                    Err(ExportError::BadRecords(
                        message,
                        it.rejected_log_records.unsigned_abs(),
                    ))
                });
        }
        let detail = match RpcStatus::decode(&*body) {
            Ok(it) if !it.message.is_empty() => self.credentials.quote(&it.message),
            Ok(_) | Err(_) => self.credentials.explain(&body),
        };
        let message = format!("{host} answered {status}{detail}");
        Err(match status.as_u16() {
            // A redirect is not followed, because it would carry the headers to another host.
            300..400 | 429 | 502..=504 => ExportError::Retry(message, retry_after(&response)),
            413 => ExportError::TooLarge,
            // Loki's answer to a request without records.
            422 if groups.is_empty() => return Ok(()),
            400 if let count @ 1.. = rejected_by_loki(&String::from_utf8_lossy(&body)) => {
                ExportError::BadRecords(message, count)
            }
            status => ExportError::Refused(message, status),
        })
    }
}

/// Loki stores the acceptable records of a batch, and counts the others in the text of a 400.
fn rejected_by_loki(text: &str) -> u64 {
    let number = |word: Option<&str>| word?.parse::<u64>().ok();
    let ignored = text.split("total ignored: ").skip(1);
    let ignored: u64 = ignored
        .filter_map(|it| number(it.split(' ').next()))
        .fold(0, u64::saturating_add);
    let reasons = [
        "has timestamp too old",
        "has timestamp too new",
        "Max entry size",
        "max entry size",
    ];
    let invalid = text
        .split("; ")
        .filter(|it| reasons.iter().any(|reason| it.contains(reason)));
    let count = |error: &str| {
        let before = error.split_once(" errors like")?.0;
        number(before.rsplit(|it: char| !it.is_ascii_digit()).next())
    };
    invalid
        .map(|it| count(it).unwrap_or(1))
        .fold(ignored, u64::saturating_add)
}

fn client(url: &Url, values: &ConfigValues, headers: HeaderMap) -> Result<Client, String> {
    let tls = ExternalTls::new(values.get("ca.pem"), values.get("client.pem"))?;
    let proxies = match is_loopback_url(url) {
        true => Proxies::default(),
        false => Proxies::from_environment(),
    };
    outbound_client(&tls, &proxies, CONNECT_TIMEOUT)
        .default_headers(headers)
        .timeout(EXPORT_TIMEOUT)
        .build()
        .map_err(root_cause)
}
