//! The loopback proxy of `kelson ui`, which lends the CLI's credentials to a browser.
//!
//! *Flow:* a link carries a single-use code, which the page exchanges for the session key. API
//! requests with that key are forwarded. *Guarantees:* the credentials never reach the browser. The
//! key never appears in a URL or in process arguments, and dies with the process. Other origins and
//! rebound host names are rejected. Assets come from the cluster, so they match its API.

use std::io;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::{any, get, post};
use axum::{Json, Router};
use kelson_api_client::Address;
use kelson_model::code::Code;
use kelson_model::tunnel::BEARER_PREFIX;
use kelson_trust::Secret;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::discovery::is_loopback;
use super::error::WebError;
use super::upstream::Upstream;

const USE_LINK: &str = "open the latest link that `kelson ui` printed";

/// A proxy from loopback to a cluster.
pub(crate) struct Proxy {
    upstream: Upstream,
    key: Secret,
    code: Mutex<Secret>,
    on_code: Box<dyn Fn(&Secret) + Send + Sync>,
}

impl Proxy {
    /// Accepts `code` for the first login. After each login, `on_code` receives the next code.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub(crate) fn new(
        cluster: Address,
        code: Secret,
        on_code: impl Fn(&Secret) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        Ok(Self {
            upstream: Upstream::new(cluster),
            key: Secret::random::<32>().map_err(io::Error::other)?,
            code: Mutex::new(code),
            on_code: Box::new(on_code),
        })
    }

    /// Serves on a loopback listener until the future is dropped.
    ///
    /// # Errors
    /// The listener fails.
    pub(crate) async fn serve(self, listener: TcpListener) -> io::Result<()> {
        let methods = async || Json(json!({"proxy": true, "issuer": null}));
        let router = Router::new()
            .route("/ui/auth/methods", get(methods))
            .route("/ui/auth/link", post(redeem))
            .route("/", get(asset))
            .route("/ui", get(asset))
            .route("/ui/", get(asset))
            .route("/ui/{*path}", get(asset))
            .route("/v1/{*path}", any(api))
            .layer(from_fn(check_origin))
            .with_state(Arc::new(self));
        axum::serve(listener, router).await
    }
}

fn text(headers: &HeaderMap, name: HeaderName) -> &str {
    headers
        .get(name)
        .and_then(|it| it.to_str().ok())
        .unwrap_or_default()
}

async fn check_origin(request: Request, next: Next) -> Result<Response, WebError> {
    let own = format!("http://{}", text(request.headers(), header::HOST));
    let is_same = request
        .headers()
        .get(header::ORIGIN)
        .is_none_or(|it| *it == own);
    if is_same && own.parse().is_ok_and(|url| is_loopback(&url)) {
        return Ok(next.run(request).await);
    }
    let message = "`kelson ui` accepts only same-origin requests to a loopback address";
    Err(WebError::new(StatusCode::FORBIDDEN, Code::CrossOrigin, message).with_hint(USE_LINK))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Link {
    code: String,
}

async fn redeem(
    State(proxy): State<Arc<Proxy>>,
    Json(link): Json<Link>,
) -> Result<Json<Value>, WebError> {
    let mut code = proxy.code.lock();
    if *code != Secret::new(link.code) {
        return Err(
            WebError::login_failed("this link is invalid or was already used")
                .with_hint("if you did not use it, restart `kelson ui` to end its sessions"),
        );
    }
    *code = Secret::random::<16>().map_err(WebError::unavailable)?;
    (proxy.on_code)(&code);
    Ok(Json(json!({"token": proxy.key.expose()})))
}

async fn asset(State(proxy): State<Arc<Proxy>>, request: Request) -> Result<Response, WebError> {
    proxy.upstream.forward(request, 0).await
}

async fn api(State(proxy): State<Arc<Proxy>>, request: Request) -> Result<Response, WebError> {
    /// The API's own limit.
    const MAX_BODY: usize = 64 << 20;
    if session_key(request.headers()).as_ref() != Some(&proxy.key) {
        let message = "this browser has no session with the running `kelson ui`";
        return Err(
            WebError::new(StatusCode::UNAUTHORIZED, Code::Unauthenticated, message)
                .with_hint(USE_LINK),
        );
    }
    proxy.upstream.forward(request, MAX_BODY).await
}

fn session_key(headers: &HeaderMap) -> Option<Secret> {
    let mut protocols = text(headers, header::SEC_WEBSOCKET_PROTOCOL).split(',');
    text(headers, header::AUTHORIZATION)
        .strip_prefix("Bearer ")
        .or_else(|| protocols.find_map(|it| it.trim().strip_prefix(BEARER_PREFIX)))
        .map(Secret::new)
}
