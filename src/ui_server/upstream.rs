//! Forwards a browser's requests and WebSockets to whichever member is reachable.

use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use kelson_api_client::Address;
use kelson_model::tunnel::PROTOCOL;
use tokio::sync::Mutex;

use super::error::WebError;

/// The shortest time between two runs of the credentials' token command.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// Cookies of other local servers and the session key are among the headers that stay here.
const FORWARDED: [HeaderName; 5] = [
    header::ACCEPT_ENCODING,
    header::CONTENT_TYPE,
    header::SEC_WEBSOCKET_KEY,
    header::SEC_WEBSOCKET_VERSION,
    header::UPGRADE,
];

/// The cluster, and when its token was last refreshed. Requests wait during a refresh.
pub(crate) struct Upstream(Mutex<(Address, Option<Instant>)>);

impl Upstream {
    pub(crate) fn new(address: Address) -> Self {
        Self(Mutex::new((address, None)))
    }

    pub(crate) async fn forward(
        &self,
        mut request: Request,
        max_body: usize,
    ) -> Result<Response, WebError> {
        let upgrade = hyper::upgrade::on(&mut request);
        let (mut head, body) = request.into_parts();
        head.headers = forwarded(&head.headers);
        let body = to_bytes(body, max_body).await.map_err(WebError::invalid)?;
        let request = Request::from_parts(head, body);
        let address = self.0.lock().await.0.clone();
        let mut response = address
            .relay(&request)
            .await
            .map_err(WebError::unavailable)?;
        if response.status() == StatusCode::UNAUTHORIZED {
            let address = self.refresh().await?;
            response = address
                .relay(&request)
                .await
                .map_err(WebError::unavailable)?;
        }
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let member = hyper::upgrade::on(&mut response);
            // It ends when either side closes.
            tokio::spawn(async move {
                if let Err(error) = splice(upgrade, member).await {
                    tracing::debug!(%error, "a proxied WebSocket failed");
                }
            });
        }
        Ok(response.map(Body::new))
    }

    async fn refresh(&self) -> Result<Address, WebError> {
        let mut current = self.0.lock().await;
        let (address, refreshed) = &mut *current;
        if refreshed.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL) {
            *refreshed = Some(Instant::now());
            let stale = address.clone();
            let fresh = tokio::task::spawn_blocking(move || stale.with_fresh_token()).await;
            *address = fresh
                .map_err(WebError::unavailable)?
                .map_err(WebError::login_failed)?;
        }
        Ok(address.clone())
    }
}

fn forwarded(received: &HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for name in FORWARDED {
        if let Some(value) = received.get(&name) {
            headers.insert(name, value.clone());
        }
    }
    if headers.contains_key(header::UPGRADE) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(
            header::SEC_WEBSOCKET_PROTOCOL,
            HeaderValue::from_static(PROTOCOL),
        );
    }
    headers
}

async fn splice(browser: OnUpgrade, member: OnUpgrade) -> std::io::Result<()> {
    let (browser, member) = tokio::try_join!(browser, member).map_err(std::io::Error::other)?;
    tokio::io::copy_bidirectional(&mut TokioIo::new(browser), &mut TokioIo::new(member)).await?;
    Ok(())
}
