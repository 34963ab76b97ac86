//! Forwards HTTP requests to the member that can answer them.
//!
//! The leader answers requests that need its in-memory state (pauses, rounds), its sandbox or its
//! control of the membership. Task logs come from the member that holds the agent's session. A hop
//! count prevents loops.

use axum::body::Body;
use axum::extract::{Request, State as Shared};
use axum::http::{HeaderName, HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use kelson_state::authz::Requester;
use tonic::client::GrpcService;

use super::auth::access_control::set_forwarded_caller;
use super::http::HttpError;
use super::read_consistency::with_leader;
use crate::handle::kernel::Kernel;

/// The header that carries the hop count.
const HOPS_HEADER: HeaderName = HeaderName::from_static("kelson-hops");
/// To the leader, and from there to the member that an agent is attached to.
const MAX_HOPS: u8 = 2;
/// Headers that apply to one connection only.
const HOP_BY_HOP_HEADERS: [HeaderName; 5] = [
    header::CONNECTION,
    header::HOST,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
];

/// Middleware that forwards to the leader. It answers locally if this member is the leader, no
/// leader is known, or a read accepts stale data.
pub(super) async fn to_leader(
    Shared(kernel): Shared<Kernel>,
    request: Request,
    next: Next,
) -> Response {
    let is_read = request.method().is_safe();
    let is_stale = is_read
        && request.uri().query().is_some_and(|query| {
            let mut parameters = query.split('&');
            parameters.any(|one| one == "stale=true")
        });
    match kernel.remote_leader() {
        Some((leader, address)) if !is_stale && hops(&request) == 0 => {
            let forwarded = forward_request(&kernel, leader, &address, request);
            let response = match is_read {
                true => with_leader(&kernel, forwarded).await.flatten(),
                false => forwarded.await,
            };
            response.unwrap_or_else(IntoResponse::into_response)
        }
        Some(_) | None => next.run(request).await,
    }
}

/// How many times a request has been forwarded.
pub(super) fn hops(request: &Request) -> u8 {
    let value = request.headers().get(&HOPS_HEADER);
    let value = value.and_then(|value| value.to_str().ok());
    value.and_then(|value| value.parse().ok()).unwrap_or(0)
}

/// Whether the hop limit allows another forward.
pub(super) fn may_forward(request: &Request) -> bool {
    hops(request) < MAX_HOPS
}

/// Proxies a request to a member and returns its response.
///
/// # Errors
/// The member is unreachable.
pub(super) async fn forward_request(
    kernel: &Kernel,
    member: u64,
    address: &str,
    request: Request,
) -> Result<Response, HttpError> {
    let lost = |why: &dyn std::fmt::Display| {
        HttpError::no_leader(format!(
            "member {member} at {address} does not answer: {why}"
        ))
    };
    let mut channel = kernel
        .links()
        .channel(member, address)
        .map_err(|error| lost(&error))?;
    let hops = HeaderValue::from(u16::from(hops(&request)) + 1);
    let (mut parts, body) = request.into_parts();
    for name in &HOP_BY_HOP_HEADERS {
        parts.headers.remove(name);
    }
    // This member has checked the origin, which would not match the next member's host.
    parts.headers.remove(header::ORIGIN);
    parts.headers.insert(HOPS_HEADER, hops);
    // Without an original caller, the request is made as this member.
    if let Some(who) = parts.extensions.get::<Requester>() {
        set_forwarded_caller(who, &mut parts.headers);
    }
    parts.version = axum::http::Version::HTTP_2;
    // The channel supplies the scheme and authority.
    let path = parts.uri.path_and_query().cloned();
    parts.uri = path.map(axum::http::Uri::from).unwrap_or_default();
    parts.extensions.clear();
    let request = axum::http::Request::from_parts(parts, tonic::body::Body::new(body));
    std::future::poll_fn(|context| {
        GrpcService::<tonic::body::Body>::poll_ready(&mut channel, context)
    })
    .await
    .map_err(|error| lost(&error))?;
    let response = GrpcService::call(&mut channel, request).await;
    Ok(response.map_err(|error| lost(&error))?.map(Body::new))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use axum::Router;
    use axum::http::{HeaderMap, StatusCode};
    use kelson_model::time::WallTime;
    use kelson_state::authz::{CallerCredential, Known};
    use kelson_trust::Listener;
    use tokio::net::TcpListener;

    use super::*;
    use crate::api::connections;
    use crate::support;

    #[tokio::test]
    async fn a_caller_with_many_groups_is_forwarded_without_its_token() {
        let folder = tempfile::tempdir().unwrap();
        let kernel = support::start(folder.path()).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let leader = listener.local_addr().unwrap().to_string();
        let response = |headers: HeaderMap| async move {
            if headers.contains_key(header::AUTHORIZATION) {
                StatusCode::BAD_REQUEST
            } else {
                StatusCode::OK
            }
        };
        let listener = Listener::plain(listener).unwrap();
        let router = Router::new().fallback(response);
        tokio::spawn(connections::serve(listener, router, std::future::pending()));
        let groups = (0..500).map(|number| format!("group:team-{number:030}").parse().unwrap());
        let alice = Requester::Known(Known {
            name: "oidc:alice".to_owned(),
            proof: CallerCredential::Provided {
                groups: groups.collect(),
                has_unlisted_groups: false,
                until: WallTime(0),
            },
            from: [127, 0, 0, 1].into(),
        });
        let token = format!("Bearer {}", "x".repeat(16 << 10));
        let mut request = Request::new(Body::empty());
        let headers = request.headers_mut();
        headers.insert(header::AUTHORIZATION, token.parse().unwrap());
        request.extensions_mut().insert(alice);
        let response = forward_request(&kernel, 2, &leader, request).await;
        let response = response.unwrap_or_else(IntoResponse::into_response);
        assert_eq!(response.status(), StatusCode::OK);
    }
}
