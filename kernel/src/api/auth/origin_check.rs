//! Rejects cross-origin browser requests, to prevent CSRF and DNS rebinding.
//!
//! A plaintext listener is loopback-only and unauthenticated, so a local browser is the only way in
//! from outside. A page can send requests to 127.0.0.1, which `Origin` reveals, or resolve its own
//! name to that address, which `Host` reveals. Both are rejected. Over TLS only the origin is
//! checked, because every caller must authenticate.

use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use kelson_model::code::Code;
use kelson_state::authz::Requester;

use crate::api::http::HttpError;

/// Refuses a request that a web page of another origin has made.
pub(crate) async fn reject_cross_origin(request: Request, next: Next) -> Response {
    let (host, origin) = host_and_origin(&request);
    let is_local = matches!(
        request.extensions().get::<Requester>(),
        Some(Requester::Local)
    );
    if is_allowed(host.as_deref(), origin.as_deref(), is_local) && !is_embedded(&request) {
        return with_browser_defaults(next.run(request).await);
    }
    let message = format!(
        "cross-origin request from {} is not allowed",
        origin.or(host).unwrap_or_default()
    );
    HttpError::new(
        StatusCode::FORBIDDEN,
        Code::CrossOrigin,
        message,
        "use the command line, or a program on this machine",
    )
    .into_response()
}

/// Whether another origin loads this as an image, script or frame, which sends no `Origin`.
fn is_embedded(request: &Request) -> bool {
    let is = |name: &str, value: &str| request.headers().get(name).is_some_and(|it| it == value);
    let is_foreign = is("sec-fetch-site", "cross-site") || is("sec-fetch-site", "same-site");
    is_foreign && !is("sec-fetch-dest", "document")
}

/// Keeps a browser from running or caching a response, such as a log that contains markup.
fn with_browser_defaults(mut response: Response) -> Response {
    for (name, value) in [
        (header::CACHE_CONTROL, "no-store"),
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; frame-ancestors 'none'",
        ),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        response
            .headers_mut()
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    response
}

/// The host and the origin that a request names.
fn host_and_origin(request: &Request) -> (Option<String>, Option<String>) {
    let text = |name| {
        request
            .headers()
            .get(name)
            .map(|value| value.to_str().unwrap_or("?").to_owned())
    };
    let authority = request.uri().authority().map(ToString::to_string);
    (text(header::HOST).or(authority), text(header::ORIGIN))
}

fn is_allowed(host: Option<&str>, origin: Option<&str>, is_local: bool) -> bool {
    let is_loopback = !is_local
        || host.is_none_or(|host| {
            let name = host
                .parse::<Uri>()
                .ok()
                .and_then(|uri| uri.host().map(str::to_owned))
                .unwrap_or_default();
            let bare = name.trim_start_matches('[').trim_end_matches(']');
            bare == "localhost"
                || bare
                    .parse::<std::net::IpAddr>()
                    .is_ok_and(|address| address.is_loopback())
        });
    let scheme = if is_local { "http" } else { "https" };
    let is_same =
        origin.is_none_or(|origin| host.is_some_and(|host| origin == format!("{scheme}://{host}")));
    is_loopback && is_same
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_browser_and_same_origin_requests_pass_and_cross_origin_ones_do_not() {
        for host in [
            "127.0.0.1:7460",
            "localhost:7460",
            "[::1]:7460",
            "127.0.0.1",
        ] {
            assert!(is_allowed(Some(host), None, true), "{host}");
            assert!(
                is_allowed(Some(host), Some(&format!("http://{host}")), true),
                "{host}"
            );
            assert!(
                !is_allowed(Some(host), Some("http://evil.example"), true),
                "{host}"
            );
            assert!(!is_allowed(Some(host), Some("null"), true), "{host}");
        }
        assert!(!is_allowed(Some("evil.example:7460"), None, true));
        assert!(!is_allowed(
            Some("evil.example:7460"),
            Some("http://evil.example:7460"),
            true
        ));
    }

    #[test]
    fn tls_accepts_any_host_but_rejects_other_origins() {
        assert!(is_allowed(Some("one.example:7460"), None, false));
        assert!(is_allowed(
            Some("one.example:7460"),
            Some("https://one.example:7460"),
            false
        ));
        for foreign in ["https://evil.example", "http://one.example:7460", "null"] {
            assert!(!is_allowed(Some("one.example:7460"), Some(foreign), false));
        }
    }
}
