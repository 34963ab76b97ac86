//! Fetches a provider's keys.

use std::time::Duration;

use serde_json::Value;

use super::keys::ProviderKeys;
use crate::outbound::{Fetcher, OutboundRequest};

/// Timeout for one fetch, including the connection.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Why something could not be fetched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{url} cannot be read: {why}")]
pub struct FetchError {
    /// The requested URL.
    pub url: String,
    /// What went wrong.
    pub why: String,
}

impl Fetcher {
    /// Fetches a JWK set from `keys`, or through the issuer's discovery document.
    ///
    /// # Errors
    /// The request failed, or the response is not a key set.
    pub async fn keys(&self, issuer: &str, keys: Option<&str>) -> Result<ProviderKeys, FetchError> {
        let fail = |url: &str, why: String| FetchError {
            url: url.to_owned(),
            why,
        };
        let url = match keys {
            Some(url) => url.to_owned(),
            None => {
                let issuer = issuer.trim_end_matches('/');
                let discovery_url = format!("{issuer}/.well-known/openid-configuration");
                let text = self.get(&discovery_url).await?;
                let document: Value = serde_json::from_str(&text)
                    .map_err(|error| fail(&discovery_url, error.to_string()))?;
                let url = document.get("jwks_uri").and_then(Value::as_str);
                let url = url.ok_or_else(|| fail(&discovery_url, "it has no jwks_uri".to_owned()));
                url?.to_owned()
            }
        };
        let text = self.get(&url).await?;
        ProviderKeys::from_json(&text).map_err(|error| fail(&url, error.to_string()))
    }

    /// Fetches a document. A redirect is an error.
    async fn get(&self, url: &str) -> Result<String, FetchError> {
        let fail = |why: String| FetchError {
            url: url.to_owned(),
            why,
        };
        let call = OutboundRequest {
            method: "GET",
            url,
            headers: &[],
            body: None,
            time_limit: FETCH_TIMEOUT,
            max_bytes: ProviderKeys::MAX_BYTES,
        };
        let response = self.call(call).await;
        let response = response.map_err(|error| fail(error.to_string()))?;
        if response.status != 200 {
            let (status, why) = (response.status, response.explanation());
            return Err(fail(format!("it returned {status}{why}")));
        }
        String::from_utf8(response.body).map_err(|error| fail(error.to_string()))
    }
}
