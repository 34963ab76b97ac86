//! A notification as JSON, and how it is posted.

use std::time::Duration;

use kelson_model::history::Happening;
use kelson_model::report::API_VERSION;
use kelson_trust::{Call, Fetcher, Secret};
use serde::Serialize;

use super::undelivered::Undelivered;

/// Most bytes of an answer, of which nothing is read but its status.
const MAX_ANSWER: usize = 1 << 20;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Notification<'a> {
    api_version: &'a str,
    kind: &'a str,
    text: &'a str,
    happening: &'a Happening,
}

/// What webhooks and commands are given.
pub(super) fn json(text: &str, happening: &Happening) -> Result<String, Undelivered> {
    let notification = Notification {
        api_version: API_VERSION,
        kind: "Notification",
        text,
        happening,
    };
    serde_json::to_string(&notification).map_err(|error| Undelivered::Unfit(error.to_string()))
}

/// A value in which Slack finds no link and no `<!channel>`.
pub(super) fn escaped(value: String) -> String {
    let value = value.replace('&', "&amp;");
    value.replace('<', "&lt;").replace('>', "&gt;")
}

/// Posts it. The time is signed with it, so that a receiver can refuse what is played again.
pub(super) async fn post(
    fetcher: &Fetcher,
    url: &Secret,
    key: Option<&Secret>,
    body: String,
    patience: Duration,
) -> Result<(), Undelivered> {
    let now = (crate::sync::event_loop::now().0 / 1000).to_string();
    let signed = [now.as_bytes(), b".", body.as_bytes()];
    let signature = key.map(|key| format!("sha256={}", key.mac_of(&signed).expose()));
    let mut headers = vec![("x-kelson-timestamp", now.as_str())];
    headers.extend(signature.as_deref().map(|it| ("x-kelson-signature", it)));
    let call = Call {
        method: "POST",
        url: url.expose(),
        headers: &headers,
        body: Some(body),
        patience,
        most: MAX_ANSWER,
    };
    Undelivered::unless_taken(fetcher.call(call).await?).map(drop)
}
