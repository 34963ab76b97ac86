//! The client of a configured Prometheus server.
//!
//! *Guarantees:* a manifest chooses only the query string. Redirects are not followed. Errors are
//! shown to the workload's team, so they contain no credentials and, of a response, only its error
//! message.

use std::time::{Duration, SystemTime};

use kelson_model::config::ConfigValues;
use kelson_trust::{
    AwsSigner, ExternalTls, Proxies, Redactor, outbound_client, parse_headers, read_up_to,
    root_cause,
};
use reqwest::header::{AUTHORIZATION, HeaderMap};
use reqwest::{Client, Request, StatusCode, Url};
use serde_json::Value;

/// How long a query may take. The caller enforces it.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const PARTIAL: &str = "the result is partial, because some of the server's storage is unavailable";
const AGGREGATE: &str = "aggregate the result with sum() or max()";
const AWS_FIELDS: [&str; 4] = [
    "aws-region",
    "aws-access-key",
    "aws-secret-key",
    "aws-session-token",
];

pub(crate) struct Prometheus {
    client: Client,
    url: Url,
    headers: HeaderMap,
    values: ConfigValues,
}

impl Prometheus {
    /// Validates an entry. Blocks while it loads CAs.
    pub(crate) fn new(values: &ConfigValues) -> Result<Self, String> {
        if let Some(error) = &values.error {
            return Err(error.clone());
        }
        let url = values.get("url").and_then(|it| Url::parse(it).ok());
        let mut url = url
            .filter(|it| matches!(it.scheme(), "http" | "https"))
            .filter(|it| it.query_pairs().all(|(name, _)| name != "query"))
            .ok_or(
                "`url` must be the server's base URL, such as https://prometheus.example:9090",
            )?;
        let has = |field| values.get(field).is_some();
        if url.authority().contains('@') {
            return Err("`url` is not encrypted; use `username` and `password`".to_owned());
        }
        if has("username") != has("password") || has("token") && has("password") {
            return Err("set either `token`, or both `username` and `password`".to_owned());
        }
        if AWS_FIELDS.into_iter().any(has)
            && (aws_signer(values).is_none() || has("token") || has("password"))
        {
            return Err("to sign queries, set `aws-region`, `aws-access-key` and \
                        `aws-secret-key`, and neither `token` nor `password`"
                .to_owned());
        }
        if values.list("namespaces").next().is_none() {
            return Err("`namespaces` is required: those that may query it, or *".to_owned());
        }
        let path = format!("{}/api/v1/query", url.path().trim_end_matches('/'));
        url.set_path(&path);
        let headers = parse_headers(values.get("headers").unwrap_or_default())?;
        if headers.contains_key(AUTHORIZATION) && (has("token") || has("password")) {
            return Err("`headers` has Authorization, so remove `token` and `password`".to_owned());
        }
        let tls = ExternalTls::new(values.get("ca.pem"), values.get("client.pem"))?;
        let client = outbound_client(&tls, &Proxies::default(), QUERY_TIMEOUT)
            .build()
            .map_err(failure)?;
        Ok(Self {
            client,
            url,
            headers,
            values: values.clone(),
        })
    }

    fn request(&self, expr: &str) -> reqwest::Result<Request> {
        let mut url = self.url.clone();
        url.query_pairs_mut()
            .append_pair("query", expr)
            .append_pair("timeout", &QUERY_TIMEOUT.as_secs().to_string());
        let request = self.client.get(url).headers(self.headers.clone());
        match (self.values.get("token"), self.values.get("username")) {
            (Some(token), _) => request.bearer_auth(token).build(),
            (None, Some(user)) => request
                .basic_auth(user, self.values.get("password"))
                .build(),
            (None, None) => request.build(),
        }
    }

    /// Runs an instant query, and returns its one value in thousandths.
    pub(crate) async fn query(&self, expr: &str) -> Result<u64, String> {
        let mut request = self.request(expr).map_err(failure)?;
        if let Some(signer) = aws_signer(&self.values) {
            signer.sign(&mut request, SystemTime::now())?;
        }
        let mut secrets = Redactor::default();
        secrets.add_headers(request.headers());
        let mut response = self.client.execute(request).await.map_err(failure)?;
        let bytes = read_up_to(&mut response, MAX_RESPONSE_BYTES)
            .await
            .map_err(failure)?;
        if bytes.len() > MAX_RESPONSE_BYTES {
            return Err(format!(
                "the response exceeds {MAX_RESPONSE_BYTES} bytes; {AGGREGATE}"
            ));
        }
        let (status, why) = (response.status(), || secrets.explain(&bytes));
        let body: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        if status.is_redirection() {
            Err(format!(
                "HTTP {status}; redirects are not followed, so correct its `url`"
            ))
        } else if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            Err(format!(
                "HTTP {status}{}; check its credentials and `headers`",
                why()
            ))
        } else if let Some(error) = body.get("error").and_then(Value::as_str) {
            Err(format!("the query failed{}", secrets.quote(error)))
        } else if status == StatusCode::PARTIAL_CONTENT {
            Err(PARTIAL.to_owned())
        } else if status.is_success() {
            single_value(&body)
        } else {
            Err(format!("HTTP {status}{}", why()))
        }
    }
}

/// The signer for Amazon Managed Service for Prometheus, if the entry has its fields.
fn aws_signer(values: &ConfigValues) -> Option<AwsSigner<'_>> {
    let [region, access_key, secret_key, session_token] = AWS_FIELDS.map(|it| values.get(it));
    Some(AwsSigner {
        access_key: access_key?,
        secret_key: secret_key?,
        session_token,
        region: region?,
        service: "aps",
    })
}

fn failure(error: reqwest::Error) -> String {
    format!("the request failed: {}", root_cause(error))
}

fn single_value(body: &Value) -> Result<u64, String> {
    let kind = body.pointer("/data/resultType").and_then(Value::as_str);
    let result = body.pointer("/data/result").and_then(Value::as_array);
    let Some(result) = kind.zip(result.map(Vec::as_slice)) else {
        return Err("the response is not a query result; check its `url`".to_owned());
    };
    // VictoriaMetrics gives no warning.
    if body.get("isPartial").and_then(Value::as_bool) == Some(true) {
        return Err(PARTIAL.to_owned());
    }
    // Warnings about the expression have this prefix. Others are about storage that failed.
    let mut warnings = body
        .get("warnings")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    if warnings.any(|it| it.as_str().is_some_and(|it| !it.starts_with("PromQL "))) {
        return Err("the result has warnings, so it may be partial".to_owned());
    }
    let sample = match result {
        ("scalar", [_, value]) => Some(value),
        ("vector", [series]) => series.pointer("/value/1"),
        ("vector", []) => {
            return Err(
                "the query returned no series; if that means zero, use `sum(...) or vector(0)`"
                    .to_owned(),
            );
        }
        ("vector", all) => {
            return Err(format!(
                "the query returned {} series; {AGGREGATE}",
                all.len()
            ));
        }
        _ => None,
    };
    let value: f64 = sample
        .and_then(|it| it.as_str()?.parse().ok())
        .ok_or("the query must return a number, not a range, string or histogram")?;
    if !value.is_finite() || value < 0.0 {
        return Err(format!(
            "the query returned {value:?}; it must be finite and not negative"
        ));
    }
    // The cast saturates. Any positive value needs a task.
    Ok(((value * 1000.0).round() as u64).max(u64::from(value > 0.0)))
}
