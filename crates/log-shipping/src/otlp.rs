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
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap};
use reqwest::{Client, Url};

use crate::exporter::{CONNECT_TIMEOUT, EXPORT_TIMEOUT, ExportError};
use crate::record::{Group, Record, now_ms};
use crate::settings::static_labels;

const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// Labels that also have a name in OpenTelemetry's semantic conventions.
const CONVENTIONS: [(&str, &str); 3] = [
    ("namespace", "service.namespace"),
    ("instance", "service.instance.id"),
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
    attributes: Vec<(String, String)>,
    /// Removed from the receiver's messages, which may quote them.
    credentials: Redactor,
}

impl Otlp {
    pub(crate) fn new(mut url: Url, values: &ConfigValues, node: &str) -> Result<Self, String> {
        if url.path() == "/" {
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
        let attribute = |(key, text): (String, String)| KeyValue {
            key,
            value: StringValue { text: text.into() },
        };
        let record = |it: &Record| LogRecord {
            time_unix_nano: it.unix_ms.saturating_mul(1_000_000),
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

    pub(crate) async fn send(&self, groups: &[Group]) -> Result<(), ExportError> {
        let (now, host) = (now_ms(), self.url.authority());
        let resource_logs = groups
            .iter()
            .map(|it| self.resource_logs(it, now))
            .collect();
        let body = ExportRequest { resource_logs }.encode_to_vec();
        let request = self
            .client
            .post(self.url.clone())
            // The client omits it for the empty body of a probe, and some receivers require it.
            .header(CONTENT_LENGTH, body.len())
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
            400 => ExportError::BadRecords(message, u64::MAX),
            _ => ExportError::Refused(message),
        })
    }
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
