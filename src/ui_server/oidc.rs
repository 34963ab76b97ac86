//! A member's part of the OIDC authorization code flow.
//!
//! *Flow:* the page creates the state, nonce and PKCE verifier, and visits the provider. The member
//! redeems the code and returns the ID token, which the page then uses as its bearer token.
//! *Guarantees:* only the configured issuer's endpoints are called. The client secret, access token
//! and refresh token never reach the browser. Any member can finish a login that another started.

use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use kelson_trust::{OutboundRequest, OutboundResponse, Secret};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::assets::Bundle;
use super::discovery::{Discovery, MAX_RESPONSE, Provider, TIMEOUT};
use super::error::WebError;

const MAX_CONCURRENT_LOGINS: usize = 16;
const MAX_BODY: usize = 16 << 10;
const CALLBACK: &str = "/ui/callback";

/// The cluster's registration with its identity provider.
#[derive(Debug)]
pub(crate) struct OidcClient {
    /// The issuer URL.
    pub(crate) issuer: String,
    /// The client ID, which is the audience of ID tokens.
    pub(crate) id: String,
    /// The client secret, unless it is a public client.
    pub(crate) secret: Option<Secret>,
}

struct Login {
    client: Box<dyn Fn() -> Option<OidcClient> + Send + Sync>,
    discovery: Discovery,
    exchanges: Semaphore,
}

/// The routes that a member serves without authentication. `client` returns the current settings.
pub(crate) fn member_routes(
    bundle: Bundle,
    client: impl Fn() -> Option<OidcClient> + Send + Sync + 'static,
) -> Router {
    let login = Login {
        client: Box::new(client),
        discovery: Discovery::default(),
        exchanges: Semaphore::new(MAX_CONCURRENT_LOGINS),
    };
    Router::new()
        .route("/ui/auth/methods", get(methods))
        .route("/ui/auth/oidc/config", get(config))
        .route("/ui/auth/oidc/token", post(token))
        .layer(DefaultBodyLimit::max(MAX_BODY))
        .with_state(Arc::new(login))
        .merge(bundle.into_routes())
}

impl Login {
    async fn provider(&self) -> Result<(OidcClient, Arc<Provider>), WebError> {
        let client = (self.client)().ok_or_else(|| {
            WebError::login_failed("this cluster has no identity provider")
                .with_hint("log in with a token, or run `kelson access provider set`")
        })?;
        let provider = self.discovery.provider(&client.issuer).await?;
        Ok((client, provider))
    }
}

async fn methods(State(login): State<Arc<Login>>) -> Json<Value> {
    Json(json!({"proxy": false, "issuer": (login.client)().map(|it| it.issuer)}))
}

async fn config(State(login): State<Arc<Login>>) -> Result<Json<Value>, WebError> {
    let (client, provider) = login.provider().await?;
    // Some providers omit the groups claim without this scope, and others reject the scope.
    let scope = match provider
        .metadata
        .scopes_supported
        .iter()
        .any(|it| it == "groups")
    {
        true => "openid email profile groups",
        false => "openid email profile",
    };
    Ok(Json(json!({
        "authorizationEndpoint": provider.metadata.authorization_endpoint,
        "clientId": client.id,
        "scope": scope,
    })))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Grant {
    code: String,
    verifier: String,
    redirect_uri: String,
}

async fn token(
    State(login): State<Arc<Login>>,
    Json(grant): Json<Grant>,
) -> Result<Json<Value>, WebError> {
    // A member does not know its public names, so the provider checks the host.
    if !grant.redirect_uri.ends_with(CALLBACK) || !(43..=128).contains(&grant.verifier.len()) {
        return Err(WebError::invalid(format!(
            "a login needs a PKCE verifier and a redirect to {CALLBACK}"
        )));
    }
    let _permit = login.exchanges.try_acquire().map_err(|_| {
        WebError::unavailable("too many logins are in progress").with_hint("log in again")
    })?;
    let (client, provider) = login.provider().await?;
    let response = redeem(&grant, &client, &provider).await?;
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let field = |name: &str| body.get(name).and_then(Value::as_str);
    if let (200, Some(token)) = (response.status, field("id_token")) {
        return Ok(Json(json!({"token": token})));
    }
    let reason = field("error_description")
        .or(field("error"))
        .unwrap_or("no ID token");
    let message = format!(
        "the identity provider returned status {}: {reason}",
        response.status
    );
    Err(WebError::login_failed(message)
        .with_hint("check the client's redirect URI and --oidc-client-secret-file"))
}

async fn redeem(
    grant: &Grant,
    client: &OidcClient,
    provider: &Provider,
) -> Result<OutboundResponse, WebError> {
    let mut form = vec![
        ("grant_type", "authorization_code"),
        ("code", &grant.code),
        ("code_verifier", &grant.verifier),
        ("redirect_uri", &grant.redirect_uri),
    ];
    let mut headers = vec![("content-type", "application/x-www-form-urlencoded")];
    let methods = &provider.metadata.token_endpoint_auth_methods_supported;
    let supports_basic = methods.is_empty() || methods.iter().any(|it| it == "client_secret_basic");
    let basic;
    match &client.secret {
        Some(secret) if supports_basic => {
            let encode =
                |it: &str| String::from_iter(form_urlencoded::byte_serialize(it.as_bytes()));
            let pair = format!("{}:{}", encode(&client.id), encode(secret.expose()));
            basic = format!("Basic {}", BASE64_STANDARD.encode(pair));
            headers.push(("authorization", &basic));
        }
        secret => {
            form.push(("client_id", &client.id));
            form.extend(secret.as_ref().map(|it| ("client_secret", it.expose())));
        }
    }
    let body = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(form)
        .finish();
    let call = OutboundRequest {
        method: "POST",
        url: &provider.metadata.token_endpoint,
        headers: &headers,
        body: Some(body),
        time_limit: TIMEOUT,
        max_bytes: MAX_RESPONSE,
    };
    let response = provider.fetcher.call(call).await;
    response.map_err(|error| {
        WebError::unavailable(format!("cannot reach the identity provider: {error}"))
    })
}
