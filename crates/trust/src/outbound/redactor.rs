//! A server's explanation of an error, without the secrets that it may quote.

use std::cmp::Reverse;
use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::HeaderMap;
use kelson_model::text::truncate;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use reqwest::{Response, Url};
use serde_json::Value;

use super::client::read_up_to;

const MAX_BODY_BYTES: usize = 64 << 10;
const MAX_QUOTED_BYTES: usize = 200;
/// A shorter part of a URL, such as `api` or `v2`, is no secret.
const MIN_URL_SECRET: usize = 6;
/// Where JSON APIs put their message.
const MESSAGES: [&str; 9] = [
    "/error_description",
    "/message",
    "/error/message",
    "/error",
    "/detail",
    "/details",
    "/errors/0/message",
    "/errors/0",
    "",
];

/// The secrets of a request.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Redactor(Vec<String>);

impl Redactor {
    /// Adds a secret, also in its percent-encoded form.
    pub fn add(&mut self, secret: &str) {
        if !secret.is_empty() {
            self.0.push(secret.to_owned());
            let encoded = utf8_percent_encode(secret, NON_ALPHANUMERIC).to_string();
            let unreserved = [("%2D", "-"), ("%2E", "."), ("%5F", "_"), ("%7E", "~")];
            let restore = |text: String, (from, to): (&str, &str)| text.replace(from, to);
            self.0.push(unreserved.into_iter().fold(encoded, restore));
            // A secret may contain a shorter one.
            self.0.sort_by_key(|it| Reverse(it.len()));
        }
    }

    /// Adds the credentials in the headers that are marked as sensitive.
    pub fn add_headers(&mut self, headers: &HeaderMap) {
        for value in headers.values().filter(|it| it.is_sensitive()) {
            let value = String::from_utf8_lossy(value.as_bytes());
            let (scheme, credentials) = value.rsplit_once(' ').unwrap_or(("", &value));
            self.add(credentials);
            if scheme.trim().eq_ignore_ascii_case("basic")
                && let Ok(pair) = BASE64_STANDARD.decode(credentials)
                && let Some((user, password)) = String::from_utf8_lossy(&pair).split_once(':')
            {
                self.add(if password.is_empty() { user } else { password });
            }
        }
    }

    /// Adds the password and the query of a URL, and its path if `is_path_secret`.
    pub fn add_url(&mut self, url: &Url, is_path_secret: bool) {
        let path = url.path().split('/').filter(|_| is_path_secret);
        let query = url.query().unwrap_or_default().split('&');
        let values = query.map(|it| it.split_once('=').map_or(it, |it| it.1));
        let parts = path.chain(values).filter(|it| it.len() >= MIN_URL_SECRET);
        for part in parts.chain(url.password()) {
            self.add(part);
            self.add(&percent_decode_str(part).decode_utf8_lossy());
        }
    }

    /// The first line of a message after `: `, or nothing if it is empty.
    pub fn quote(&self, message: &str) -> String {
        let redact = |text: String, secret: &String| text.replace(secret, "…");
        let message = self.0.iter().fold(message.to_owned(), redact);
        let line = message.trim().lines().next();
        line.map(|it| format!(": {}", truncate(it, MAX_QUOTED_BYTES)))
            .unwrap_or_default()
    }

    /// Quotes the message in a body of JSON, XML, HTML or plain text.
    pub fn explain(&self, body: &[u8]) -> String {
        if let Ok(json) = serde_json::from_slice::<Value>(body) {
            let found = MESSAGES.iter().filter_map(|it| json.pointer(it)?.as_str());
            let mut found = Vec::from_iter(found.filter(|it| !it.is_empty()));
            found.dedup();
            // GitLab and Discord map the names of invalid fields to their problems.
            let has_content = json.as_object().is_some_and(|it| !it.is_empty());
            return match found.is_empty() && has_content {
                true => self.quote(&leaves(&json).join(", ")),
                false => self.quote(&found.join(": ")),
            };
        }
        let text = str::from_utf8(body).unwrap_or_default().trim();
        if !text.starts_with('<') {
            return self.quote(text);
        }
        let element = |name: &str| {
            let (_, rest) = text.split_once(&format!("<{name}>"))?;
            rest.split('<').next()
        };
        let message = element("Message").or_else(|| element("title"));
        self.quote(message.unwrap_or_default())
    }

    /// Reads the body of a failed request, and quotes its message.
    pub async fn read_explanation(&self, response: &mut Response) -> String {
        let mut redactor = self.clone();
        redactor.add_url(response.url(), false);
        // The status is the error, whether or not the body arrives.
        let body = read_up_to(response, MAX_BODY_BYTES).await;
        redactor.explain(&body.unwrap_or_default())
    }
}

/// The strings in a document. serde_json limits its depth.
fn leaves(json: &Value) -> Vec<&str> {
    match json {
        Value::String(text) => vec![text.as_str()],
        Value::Array(items) => items.iter().flat_map(leaves).collect(),
        Value::Object(fields) => fields.values().flat_map(leaves).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

impl fmt::Debug for Redactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secrets)")
    }
}
