//! Caches the OIDC provider's signing keys and verifies user tokens with them.
//!
//! *Flow:* if the cached keys are stale or lack the token's key ID, they are refreshed and the
//! token is verified again. *Guarantees:* fetches are serialized and rate-limited, whatever clients
//! send. While the provider is down, cached keys stay valid for a day, and only one request at a
//! time waits for the refresh.

use std::sync::Arc;
use std::time::Duration;

use kelson_state::record::{KeySource, Provider};
use kelson_trust::{
    ExpectedClaims, FetchError, Fetcher, OidcIdentity, OidcTokenError, ProviderKeys, TrustError,
};
use parking_lot::Mutex;
use tokio::sync::MutexGuard;
use tokio::time::Instant;

/// Minimum time between fetches.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(10);
/// Keys are refreshed after this long, since the provider may have revoked one.
const REFRESH_AFTER: Duration = Duration::from_secs(3600);
/// Keys older than this are no longer trusted.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);

/// Why an OIDC token was rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OidcError {
    /// The token is invalid.
    #[error("the identity provider's token is invalid: {0}")]
    Token(#[from] OidcTokenError),
    /// Its keys cannot be fetched.
    #[error("the identity provider's keys are unavailable: {0}")]
    Fetch(#[from] FetchError),
    /// Its keys cannot be used.
    #[error(transparent)]
    Trust(#[from] TrustError),
}

/// Cached keys, with the provider settings and time of the fetch.
struct CachedKeys {
    provider: Arc<Provider>,
    keys: ProviderKeys,
    fetched_at: Instant,
}

/// The provider settings and time of the last fetch attempt.
type LastAttempt = Option<(Arc<Provider>, Instant)>;

/// The cache of the provider's signing keys.
#[derive(Default)]
pub(crate) struct OidcKeyCache {
    cached: Mutex<Option<CachedKeys>>,
    /// Held while they are fetched.
    last_attempt: tokio::sync::Mutex<LastAttempt>,
}

impl OidcKeyCache {
    /// Verifies a token and returns its identity.
    ///
    /// # Errors
    /// See [`OidcError`].
    pub(crate) async fn check(
        &self,
        provider: &Arc<Provider>,
        token: &str,
    ) -> Result<OidcIdentity, OidcError> {
        let expected = ExpectedClaims {
            issuer: provider.issuer.clone(),
            audience: provider.audience.clone(),
            name_claim: provider.name_claim.clone(),
            groups_claim: provider.groups_claim.clone(),
        };
        let check = |keys: &ProviderKeys| OidcIdentity::check(token, &expected, keys);
        let cached = self.cached(provider);
        let old = match cached.map(|(keys, is_fresh)| (check(&keys), is_fresh)) {
            None | Some((Err(OidcTokenError::UnknownKey), _)) => None,
            Some((checked, true)) => return Ok(checked?),
            Some((checked, false)) => Some(checked),
        };
        let last_attempt = match (self.last_attempt.try_lock(), old) {
            (Ok(last_attempt), _) => last_attempt,
            // Use the cached keys while another request refreshes them.
            (Err(_), Some(checked)) => return Ok(checked?),
            (Err(_), None) => self.last_attempt.lock().await,
        };
        let renewed = self.refresh(provider, last_attempt).await;
        match (self.cached(provider), renewed) {
            (Some((keys, _)), _) => Ok(check(&keys)?),
            (None, Err(error)) => Err(error),
            // A recent fetch failed.
            (None, Ok(())) => Err(OidcTokenError::UnknownKey.into()),
        }
    }

    /// The keys that are still trusted, and whether they are fresh.
    fn cached(&self, provider: &Arc<Provider>) -> Option<(ProviderKeys, bool)> {
        let cached = self.cached.lock();
        let cached = cached
            .as_ref()
            .filter(|cached| cached.provider == *provider)?;
        let is_given = matches!(provider.keys, KeySource::Inline(_));
        let age = cached.fetched_at.elapsed();
        (is_given || age < MAX_AGE).then(|| (cached.keys.clone(), is_given || age < REFRESH_AFTER))
    }

    /// Fetches the keys, unless there was a recent attempt.
    async fn refresh(
        &self,
        provider: &Arc<Provider>,
        mut last_attempt: MutexGuard<'_, LastAttempt>,
    ) -> Result<(), OidcError> {
        let is_recent = last_attempt
            .as_ref()
            .is_some_and(|(of, at)| of == provider && at.elapsed() < MIN_FETCH_INTERVAL);
        if is_recent {
            return Ok(());
        }
        // Record the attempt first, because the request may be cancelled.
        *last_attempt = Some((Arc::clone(provider), Instant::now()));
        let fetched = match &provider.keys {
            KeySource::Inline(keys) => ProviderKeys::from_json(keys).map_err(Into::into),
            KeySource::Discovered => fetch(&provider.issuer, None).await,
            KeySource::Url(url) => fetch(&provider.issuer, Some(url)).await,
        };
        // Restart the interval: a fetch from a hung provider uses all of it.
        *last_attempt = Some((Arc::clone(provider), Instant::now()));
        let cached = CachedKeys {
            provider: Arc::clone(provider),
            keys: fetched?,
            fetched_at: Instant::now(),
        };
        *self.cached.lock() = Some(cached);
        Ok(())
    }
}

async fn fetch(issuer: &str, url: Option<&str>) -> Result<ProviderKeys, OidcError> {
    // It reads files.
    let fetcher = tokio::task::spawn_blocking(Fetcher::with_system_roots).await;
    let fetcher = fetcher.map_err(|error| FetchError {
        url: issuer.to_owned(),
        why: error.to_string(),
    })??;
    Ok(fetcher.keys(issuer, url).await?)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use futures_util::future::join_all;
    use tokio::net::TcpListener;

    use super::*;

    const KEYS: &str = r#"{"keys": [{"kty": "EC", "crv": "P-256", "kid": "a",
        "x": "vLnKvFc3pv9DUq_rT6n-QsDtowtFUTpcdfun2ARcUb0",
        "y": "vLFy0GXNoxC3sxHbHsm1n8y1ocW9lp6p6aIo4wcfT1w"}]}"#;
    /// Subject alice, audience kelson, expires in 2100.
    const TOKEN: &str = "eyJhbGciOiJFUzI1NiIsImtpZCI6ImEifQ.\
        eyJpc3MiOiJpIiwiYXVkIjoia2Vsc29uIiwic3ViIjoiYWxpY2UiLCJleHAiOjQxMDI0NDQ4MDB9.\
        DYLCClweNltJwTKpXbT2Jcc_XSZ0zBsfCuL_0Iu5SWy5sOpRSupvmHs4iTiYLmNka0PD2FKFwFbt--TXchFZOw";

    #[tokio::test(start_paused = true)]
    async fn a_hung_provider_delays_one_request_and_rejects_none() {
        // Connections are accepted but never read.
        let hanging = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = hanging.local_addr().unwrap();
        let provider = Arc::new(Provider {
            issuer: "i".to_owned(),
            audience: "kelson".to_owned(),
            name_claim: "sub".to_owned(),
            groups_claim: "groups".to_owned(),
            keys: KeySource::Url(format!("http://{address}/keys")),
        });
        let cache = OidcKeyCache::default();
        *cache.cached.lock() = Some(CachedKeys {
            provider: Arc::clone(&provider),
            keys: ProviderKeys::from_json(KEYS).unwrap(),
            fetched_at: Instant::now(),
        });
        tokio::time::advance(REFRESH_AFTER).await;
        let ask = || async {
            let begun = Instant::now();
            let provided = cache.check(&provider, TOKEN).await.unwrap();
            assert_eq!(provided.name, "alice");
            begun.elapsed() >= MIN_FETCH_INTERVAL
        };
        let waited = join_all((0..5).map(|_| ask())).await;
        assert_eq!(waited, [true, false, false, false, false]);
        // The last fetch attempt is too recent to repeat.
        assert!(!ask().await);
    }
}
