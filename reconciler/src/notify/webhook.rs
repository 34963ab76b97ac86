//! Posts a notification to a webhook.

use std::time::Duration;

use kelson_model::history::Happening;
use kelson_trust::{Fetcher, OutboundRequest, Secret};

use super::delivery_error::DeliveryError;
use super::format::Endpoint;

/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Posts an event. The signature covers the timestamp, so that a receiver can reject replays.
pub(super) async fn post(
    fetcher: &Fetcher,
    endpoint: &Endpoint,
    key: Option<&Secret>,
    (text, event): (&str, &Happening),
    timeout: Duration,
) -> Result<(), DeliveryError> {
    let (url, body) = (endpoint.url(event), endpoint.body(text, event)?);
    let now = (crate::client::system_time().0 / 1000).to_string();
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
    let mut response = fetcher.call(call).await?;
    response
        .redactor
        .add_url(&Fetcher::check_url(url.expose())?, true);
    for secret in key.into_iter().chain(endpoint.routing_key()) {
        response.redactor.add(secret.expose());
    }
    DeliveryError::check_response(response).map(drop)
}
