//! Response bodies, and the responses that the ingress generates itself.

use http::header::{CONTENT_TYPE, LOCATION, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode};
use hyper::body::Bytes;

use crate::pool::BackendBody;
use crate::rejection::Rejection;

const HOLD_RETRY_SECONDS: u64 = 5;

pub(crate) enum ResponseBody {
    Local(Option<Bytes>),
    Proxied(BackendBody),
}

pub(crate) fn rejected(rejection: Rejection) -> Response<ResponseBody> {
    let (status, message) = match rejection {
        Rejection::BadHost => (
            StatusCode::BAD_REQUEST,
            "the request needs one valid Host header\n",
        ),
        Rejection::BadPath => (
            StatusCode::BAD_REQUEST,
            "the path must be absolute and have no dot segments\n",
        ),
        Rejection::BadBody => (
            StatusCode::BAD_REQUEST,
            "the request body is malformed or incomplete\n",
        ),
        Rejection::Connect => (
            StatusCode::BAD_REQUEST,
            "the method CONNECT is not supported\n",
        ),
        Rejection::TransferCoding => (
            StatusCode::NOT_IMPLEMENTED,
            "the transfer coding is not supported\n",
        ),
        Rejection::NoProxyHeader => (
            StatusCode::BAD_REQUEST,
            "connections from this address need a PROXY protocol header\n",
        ),
        Rejection::Forbidden => (StatusCode::FORBIDDEN, "the client address is not allowed\n"),
        Rejection::BodyTooLarge => (
            StatusCode::PAYLOAD_TOO_LARGE,
            "the request body is too large\n",
        ),
        Rejection::TooManyRequests(_) => (StatusCode::TOO_MANY_REQUESTS, "too many requests\n"),
        Rejection::NoPasswords => (
            StatusCode::SERVICE_UNAVAILABLE,
            "this ingress has no password file for the Route\n",
        ),
        Rejection::AuthUnavailable => (
            StatusCode::SERVICE_UNAVAILABLE,
            "authentication is unavailable\n",
        ),
        Rejection::BackendTls => (
            StatusCode::BAD_GATEWAY,
            "the TLS handshake with the service failed\n",
        ),
        Rejection::NoRoute => (
            StatusCode::NOT_FOUND,
            "no Route matches this host and path\n",
        ),
        Rejection::Misdirected => (
            StatusCode::MISDIRECTED_REQUEST,
            "this connection does not serve this host; open a new one\n",
        ),
        Rejection::NoEndpoint => (
            StatusCode::SERVICE_UNAVAILABLE,
            "the service has no ready endpoint\n",
        ),
        Rejection::HoldOverflow => (
            StatusCode::SERVICE_UNAVAILABLE,
            "too many requests are waiting for the service to start\n",
        ),
        Rejection::HoldTimeout => (
            StatusCode::SERVICE_UNAVAILABLE,
            "the service did not start in time\n",
        ),
        Rejection::BackendFailed => (
            StatusCode::BAD_GATEWAY,
            "the connection to the service failed\n",
        ),
        Rejection::Timeout => (StatusCode::GATEWAY_TIMEOUT, "the request timed out\n"),
    };
    let mut response = text(status, message);
    if let Rejection::TooManyRequests(seconds) = rejection {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    } else if matches!(rejection, Rejection::HoldOverflow | Rejection::HoldTimeout) {
        response
            .headers_mut()
            .insert(RETRY_AFTER, HOLD_RETRY_SECONDS.into());
    }
    response
}

pub(crate) fn text(status: StatusCode, body: impl Into<Bytes>) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Local(Some(body.into())));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

pub(crate) fn redirect(
    status: StatusCode,
    location: String,
    body: &'static str,
) -> Result<Response<ResponseBody>, Rejection> {
    let mut response = text(status, body);
    response.headers_mut().insert(
        LOCATION,
        location.try_into().map_err(|_| Rejection::BadPath)?,
    );
    Ok(response)
}

/// Turns an error into a trailers-only gRPC response. A client would decode a body as messages.
pub(crate) fn into_grpc_status(response: &mut Response<ResponseBody>, message: &[u8]) {
    const PERMISSION_DENIED: u16 = 7;
    const RESOURCE_EXHAUSTED: u16 = 8;
    const UNIMPLEMENTED: u16 = 12;
    const INTERNAL: u16 = 13;
    const UNAVAILABLE: u16 = 14;
    const UNAUTHENTICATED: u16 = 16;
    let code = match std::mem::replace(response.status_mut(), StatusCode::OK) {
        StatusCode::NOT_FOUND => UNIMPLEMENTED,
        StatusCode::UNAUTHORIZED => UNAUTHENTICATED,
        StatusCode::FORBIDDEN => PERMISSION_DENIED,
        StatusCode::PAYLOAD_TOO_LARGE | StatusCode::TOO_MANY_REQUESTS => RESOURCE_EXHAUSTED,
        StatusCode::MISDIRECTED_REQUEST => UNAVAILABLE,
        status if status.is_server_error() => UNAVAILABLE,
        _ => INTERNAL,
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", code.into());
    if let Ok(message) = HeaderValue::from_bytes(message.trim_ascii()) {
        headers.insert("grpc-message", message);
    }
}
