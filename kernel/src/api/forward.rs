//! Requests that only one member can answer, on their way to it.
//!
//! What depends on what the leader remembers (pauses, rounds), on its sandbox, or on its say over
//! the members, is answered there; the output of a task where its agent is attached. A request
//! says how often it was handed on, and nobody hands it on for ever.

use axum::body::Body;
use axum::extract::{Request, State as Shared};
use axum::http::{HeaderName, HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use kelson_state::access::Who;
use tonic::client::GrpcService;

use super::access::vouch;
use super::http::Failure;
use crate::kernel::Kernel;

/// How often a request was handed on.
const HOPS: HeaderName = HeaderName::from_static("kelson-hops");
/// To the leader, and from there to the member that an agent is attached to.
const MOST_HOPS: u8 = 2;
/// What belongs to one connection.
const OF_CONNECTION: [HeaderName; 5] = [
    header::CONNECTION,
    header::HOST,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
];

/// Answers here where this member leads, where nobody does, and where whoever asks takes what any
/// member has.
pub(super) async fn to_leader(
    Shared(kernel): Shared<Kernel>,
    request: Request,
    next: Next,
) -> Response {
    let is_stale = request.uri().query().is_some_and(|query| {
        let mut parameters = query.split('&');
        parameters.any(|one| one == "stale=true")
    });
    match kernel.leader_elsewhere() {
        Some((leader, address)) if !is_stale && hops(&request) == 0 => {
            hand_on(&kernel, leader, &address, request)
                .await
                .unwrap_or_else(IntoResponse::into_response)
        }
        Some(_) | None => next.run(request).await,
    }
}

/// How often a request was handed on.
pub(super) fn hops(request: &Request) -> u8 {
    let told = request.headers().get(&HOPS);
    let told = told.and_then(|told| told.to_str().ok());
    told.and_then(|told| told.parse().ok()).unwrap_or(0)
}

/// Whether it may be handed on once more.
pub(super) fn may_go_on(request: &Request) -> bool {
    hops(request) < MOST_HOPS
}

/// Hands a request on to a member, and its answer back.
///
/// # Errors
/// It cannot be reached.
pub(super) async fn hand_on(
    kernel: &Kernel,
    member: u64,
    address: &str,
    request: Request,
) -> Result<Response, Failure> {
    let lost = |why: &dyn std::fmt::Display| {
        Failure::leaderless(format!(
            "member {member} at {address} does not answer: {why}"
        ))
    };
    let mut channel = kernel
        .links()
        .channel(member, address)
        .map_err(|error| lost(&error))?;
    let hops = HeaderValue::from(u16::from(hops(&request)) + 1);
    let (mut parts, body) = request.into_parts();
    for name in &OF_CONNECTION {
        parts.headers.remove(name);
    }
    // This member has checked the origin, which would not match the next member's host.
    parts.headers.remove(header::ORIGIN);
    parts.headers.insert(HOPS, hops);
    // Without it, it is this member that asks.
    if let Some(who) = parts.extensions.get::<Who>() {
        vouch(who, &mut parts.headers);
    }
    parts.version = axum::http::Version::HTTP_2;
    // The connection knows whom it leads to.
    let path = parts.uri.path_and_query().cloned();
    parts.uri = path.map(axum::http::Uri::from).unwrap_or_default();
    parts.extensions.clear();
    let request = axum::http::Request::from_parts(parts, tonic::body::Body::new(body));
    std::future::poll_fn(|context| {
        GrpcService::<tonic::body::Body>::poll_ready(&mut channel, context)
    })
    .await
    .map_err(|error| lost(&error))?;
    let answer = GrpcService::call(&mut channel, request).await;
    Ok(answer.map_err(|error| lost(&error))?.map(Body::new))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use axum::Router;
    use axum::http::{HeaderMap, StatusCode};
    use kelson_model::time::WallTime;
    use kelson_state::access::{Known, Proof};
    use kelson_trust::Listener;
    use tokio::net::TcpListener;

    use super::*;
    use crate::api::doors;
    use crate::support;

    #[tokio::test]
    async fn what_somebody_in_many_groups_asks_is_handed_on_and_their_token_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let kernel = support::start(folder.path()).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let leader = listener.local_addr().unwrap().to_string();
        let answer = |headers: HeaderMap| async move {
            if headers.contains_key(header::AUTHORIZATION) {
                StatusCode::BAD_REQUEST
            } else {
                StatusCode::OK
            }
        };
        let listener = Listener::plain(listener).unwrap();
        let router = Router::new().fallback(answer);
        tokio::spawn(doors::serve(listener, router, std::future::pending()));
        let groups = (0..500).map(|number| format!("group:team-{number:030}").parse().unwrap());
        let alice = Who::Known(Known {
            name: "oidc:alice".to_owned(),
            proof: Proof::Provided {
                groups: groups.collect(),
                until: WallTime(0),
            },
            from: [127, 0, 0, 1].into(),
        });
        let token = format!("Bearer {}", "x".repeat(16 << 10));
        let mut request = Request::new(Body::empty());
        let headers = request.headers_mut();
        headers.insert(header::AUTHORIZATION, token.parse().unwrap());
        request.extensions_mut().insert(alice);
        let answer = hand_on(&kernel, 2, &leader, request).await;
        let answer = answer.unwrap_or_else(IntoResponse::into_response);
        assert_eq!(answer.status(), StatusCode::OK);
    }
}
