//! The client of a configured Prometheus server.
//!
//! *Guarantees:* a manifest chooses only the query string. Redirects are not followed. Errors are
//! shown to the workload's team, so they contain no credentials and, of a response, only the
//! error message of Prometheus.

use std::error::Error;
use std::time::Duration;

use kelson_model::config::ConfigValues;
use kelson_model::text::truncate;
use kelson_trust::ExternalTls;
use reqwest::header::AUTHORIZATION;
use reqwest::{Client, Request, StatusCode, Url, redirect};
use serde_json::Value;

/// How long a query may take. The caller enforces it.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const MAX_QUOTED_BYTES: usize = 200;
const AGGREGATE: &str = "aggregate the result with sum() or max()";

pub(crate) struct Prometheus {
    client: Client,
    url: Url,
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
            .filter(|it| matches!(it.scheme(), "http" | "https") && it.query().is_none())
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
        if values.list("namespaces").next().is_none() {
            return Err("`namespaces` is required: those that may query it, or *".to_owned());
        }
        let path = format!("{}/api/v1/query", url.path().trim_end_matches('/'));
        url.set_path(&path);
        kelson_trust::install_tls_provider();
        let tls = ExternalTls::new(values.get("ca.pem"), values.get("client.pem"))?;
        let client = Client::builder()
            .user_agent(concat!("kelson/", env!("CARGO_PKG_VERSION")))
            .redirect(redirect::Policy::none())
            .no_proxy()
            .tls_backend_preconfigured(tls.config())
            .build()
            .map_err(failure)?;
        Ok(Self {
            client,
            url,
            values: values.clone(),
        })
    }

    fn request(&self, expr: &str) -> reqwest::Result<Request> {
        let mut url = self.url.clone();
        url.query_pairs_mut()
            .append_pair("query", expr)
            .append_pair("timeout", &QUERY_TIMEOUT.as_secs().to_string());
        let request = self.client.get(url);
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
        let request = self.request(expr).map_err(failure)?;
        let authorization = request.headers().get(AUTHORIZATION).cloned();
        let mut response = self.client.execute(request).await.map_err(failure)?;
        let (status, mut body) = (response.status(), Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(failure)? {
            if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
                return Err(format!(
                    "the response exceeds {MAX_RESPONSE_BYTES} bytes; {AGGREGATE}"
                ));
            }
            body.extend_from_slice(&chunk);
        }
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status.is_redirection() {
            Err(format!(
                "HTTP {status}; redirects are not followed, so correct its `url`"
            ))
        } else if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            Err(format!("HTTP {status}; check its credentials"))
        } else if let Some(error) = body.get("error").and_then(Value::as_str) {
            let sent = authorization
                .as_ref()
                .and_then(|it| it.to_str().ok()?.split_once(' '));
            let secrets = [sent.map(|it| it.1), self.values.get("password")]
                .into_iter()
                .flatten();
            let error = secrets.fold(error.to_owned(), |text, it| text.replace(it, "…"));
            Err(format!(
                "the query failed: {}",
                truncate(&error, MAX_QUOTED_BYTES)
            ))
        } else if status.is_success() {
            single_value(&body)
        } else {
            Err(format!("HTTP {status}"))
        }
    }
}

/// The innermost cause, without the URL.
fn failure(error: reqwest::Error) -> String {
    let error = error.without_url();
    let causes = std::iter::successors(Some(&error as &dyn Error), |it| (*it).source());
    let cause = causes.last().map(ToString::to_string).unwrap_or_default();
    format!("the request failed: {cause}")
}

fn single_value(body: &Value) -> Result<u64, String> {
    let kind = body.pointer("/data/resultType").and_then(Value::as_str);
    let result = body.pointer("/data/result").and_then(Value::as_array);
    let Some(result) = kind.zip(result.map(Vec::as_slice)) else {
        return Err("the response is not a query result; check its `url`".to_owned());
    };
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
