//! OpenID Connect discovery: where an issuer's endpoints are.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::Uri;
use kelson_trust::{Fetcher, OutboundRequest};
use serde::Deserialize;
use tokio::sync::Mutex;

use super::error::WebError;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const MAX_RESPONSE: usize = 256 << 10;
/// Failures are cached too, so that unauthenticated requests cannot flood the provider.
const CACHE_TTL: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
pub(crate) struct Metadata {
    issuer: String,
    pub(crate) authorization_endpoint: String,
    pub(crate) token_endpoint: String,
    #[serde(default)]
    pub(crate) scopes_supported: Vec<String>,
    #[serde(default)]
    pub(crate) token_endpoint_auth_methods_supported: Vec<String>,
}

/// A provider's metadata, and a client for its endpoints.
pub(crate) struct Provider {
    pub(crate) metadata: Metadata,
    pub(crate) fetcher: Fetcher,
}

struct Cached {
    issuer: String,
    at: Instant,
    outcome: Result<Arc<Provider>, WebError>,
}

/// The lock is held during a fetch, so that concurrent logins share it.
#[derive(Default)]
pub(crate) struct Discovery(Mutex<Option<Cached>>);

impl Discovery {
    pub(crate) async fn provider(&self, issuer: &str) -> Result<Arc<Provider>, WebError> {
        let mut cached = self.0.lock().await;
        if let Some(cached) = &*cached
            && cached.issuer == issuer
            && cached.at.elapsed() < CACHE_TTL
        {
            return cached.outcome.clone();
        }
        let outcome = discover(issuer).await.map(Arc::new).map_err(|error| {
            tracing::warn!(issuer, %error, "OIDC discovery failed");
            WebError::unavailable(format!("OIDC discovery at {issuer} failed: {error}"))
                .with_hint("check `kelson access provider`, and that members can reach the issuer")
        });
        *cached = Some(Cached {
            issuer: issuer.to_owned(),
            at: Instant::now(),
            outcome: outcome.clone(),
        });
        outcome
    }
}

async fn discover(issuer: &str) -> Result<Provider, Box<dyn std::error::Error + Send + Sync>> {
    let fetcher = tokio::task::spawn_blocking(Fetcher::with_system_roots).await??;
    let url = format!(
        "{}/.well-known/openid-configuration",
        issuer.trim_end_matches('/')
    );
    let call = OutboundRequest {
        method: "GET",
        url: &url,
        headers: &[],
        body: None,
        time_limit: TIMEOUT,
        max_bytes: MAX_RESPONSE,
    };
    let response = fetcher.call(call).await?;
    if response.status != 200 {
        return Err(format!(
            "it returned status {}{}",
            response.status,
            response.explanation()
        )
        .into());
    }
    let metadata: Metadata = serde_json::from_slice(&response.body)?;
    if metadata.issuer != issuer {
        return Err(format!("it describes the issuer {:?}", metadata.issuer).into());
    }
    // The page navigates there, so any other scheme could run code in it.
    if !is_secure(&metadata.authorization_endpoint.parse()?) {
        return Err("its authorization endpoint does not use HTTPS".into());
    }
    Ok(Provider { metadata, fetcher })
}

fn is_secure(url: &Uri) -> bool {
    url.scheme_str() == Some("https") || url.scheme_str() == Some("http") && is_loopback(url)
}

pub(crate) fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}
