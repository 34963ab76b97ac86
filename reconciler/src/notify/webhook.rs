//! Serializes a notification as JSON and posts it to a webhook.

use std::time::Duration;

use kelson_model::history::Happening;
use kelson_model::report::API_VERSION;
use kelson_trust::{Fetcher, OutboundRequest, Secret};
use serde::Serialize;

use super::delivery_error::DeliveryError;

/// Maximum size of a response. Only its status matters.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Notification<'a> {
    api_version: &'a str,
    kind: &'a str,
    text: &'a str,
    happening: &'a Happening,
}

/// The payload for webhooks and commands.
pub(super) fn json(text: &str, happening: &Happening) -> Result<String, DeliveryError> {
    let notification = Notification {
        api_version: API_VERSION,
        kind: "Notification",
        text,
        happening,
    };
    serde_json::to_string(&notification)
        .map_err(|error| DeliveryError::Permanent(error.to_string()))
}

/// Escapes a value, so that Slack finds no link or `<!channel>` in it.
pub(super) fn escaped(value: String) -> String {
    let value = value.replace('&', "&amp;");
    value.replace('<', "&lt;").replace('>', "&gt;")
}

/// Posts a payload. The signature covers the timestamp, so that a receiver can reject replays.
pub(super) async fn post(
    fetcher: &Fetcher,
    url: &Secret,
    key: Option<&Secret>,
    body: String,
    timeout: Duration,
) -> Result<(), DeliveryError> {
    let now = (crate::sync::event_loop::now().0 / 1000).to_string();
    let signed = [now.as_bytes(), b".", body.as_bytes()];
    let signature = key.map(|key| format!("sha256={}", key.mac_of(&signed).expose()));
    let mut headers = vec![("x-kelson-timestamp", now.as_str())];
    headers.extend(signature.as_deref().map(|it| ("x-kelson-signature", it)));
    let call = OutboundRequest {
        method: "POST",
        url: url.expose(),
        headers: &headers,
        body: Some(body),
        time_limit: timeout,
        max_bytes: MAX_RESPONSE_BYTES,
    };
    DeliveryError::check_response(fetcher.call(call).await?).map(drop)
}
