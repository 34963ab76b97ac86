//! The responses that the ingress generates itself.

use http::header::{CONTENT_TYPE, LOCATION, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode};
use hyper::body::Bytes;
use kelson_telemetry::Outcome;

use crate::body::ResponseBody;

const HOLD_RETRY_SECONDS: u64 = 5;

/// Why a request has no response from a task.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Rejection {
    BadHost,
    BadPath,
    BadBody,
    Connect,
    TransferCoding,
    NoProxyHeader,
    Forbidden,
    BodyTooLarge,
    /// With the seconds to wait.
    TooManyRequests(u64),
    NoPasswords,
    AuthUnavailable,
    BackendTls,
    NoRoute,
    NoEndpoint,
    HoldOverflow,
    HoldTimeout,
    BackendFailed,
    Timeout,
}

impl Rejection {
    pub(crate) fn outcome(self) -> Outcome {
        match self {
            Self::BadHost
            | Self::BadPath
            | Self::BadBody
            | Self::Connect
            | Self::TransferCoding
            | Self::NoProxyHeader
            | Self::Forbidden
            | Self::BodyTooLarge
            | Self::TooManyRequests(_)
            | Self::NoRoute => Outcome::ClientError,
            Self::NoPasswords
            | Self::AuthUnavailable
            | Self::NoEndpoint
            | Self::HoldOverflow
            | Self::HoldTimeout => Outcome::Unavailable,
            Self::BackendTls | Self::BackendFailed => Outcome::BackendFailed,
            Self::Timeout => Outcome::Timeout,
        }
    }

    pub(crate) fn response(self) -> Response<ResponseBody> {
        let (status, message) = match self {
            Self::BadHost => (
                StatusCode::BAD_REQUEST,
                "the request needs one valid Host header\n",
            ),
            Self::BadPath => (
                StatusCode::BAD_REQUEST,
                "the path must be absolute and have no dot segments\n",
            ),
            Self::BadBody => (
                StatusCode::BAD_REQUEST,
                "the request body is malformed or incomplete\n",
            ),
            Self::Connect => (
                StatusCode::BAD_REQUEST,
                "the method CONNECT is not supported\n",
            ),
            Self::TransferCoding => (
                StatusCode::NOT_IMPLEMENTED,
                "the transfer coding is not supported\n",
            ),
            Self::NoProxyHeader => (
                StatusCode::BAD_REQUEST,
                "connections from this address need a PROXY protocol header\n",
            ),
            Self::Forbidden => (StatusCode::FORBIDDEN, "the client address is not allowed\n"),
            Self::BodyTooLarge => (
                StatusCode::PAYLOAD_TOO_LARGE,
                "the request body is too large\n",
            ),
            Self::TooManyRequests(_) => (StatusCode::TOO_MANY_REQUESTS, "too many requests\n"),
            Self::NoPasswords => (
                StatusCode::SERVICE_UNAVAILABLE,
                "this ingress has no password file for the Route\n",
            ),
            Self::AuthUnavailable => (
                StatusCode::SERVICE_UNAVAILABLE,
                "authentication is unavailable\n",
            ),
            Self::BackendTls => (
                StatusCode::BAD_GATEWAY,
                "the TLS handshake with the service failed\n",
            ),
            Self::NoRoute => (
                StatusCode::NOT_FOUND,
                "no Route matches this host and path\n",
            ),
            Self::NoEndpoint => (
                StatusCode::SERVICE_UNAVAILABLE,
                "the service has no ready endpoint\n",
            ),
            Self::HoldOverflow => (
                StatusCode::SERVICE_UNAVAILABLE,
                "too many requests are waiting for the service to start\n",
            ),
            Self::HoldTimeout => (
                StatusCode::SERVICE_UNAVAILABLE,
                "the service did not start in time\n",
            ),
            Self::BackendFailed => (
                StatusCode::BAD_GATEWAY,
                "the connection to the service failed\n",
            ),
            Self::Timeout => (StatusCode::GATEWAY_TIMEOUT, "the request timed out\n"),
        };
        let mut response = text(status, message);
        if let Self::TooManyRequests(seconds) = self {
            response.headers_mut().insert(RETRY_AFTER, seconds.into());
        } else if matches!(self, Self::HoldOverflow | Self::HoldTimeout) {
            response
                .headers_mut()
                .insert(RETRY_AFTER, HOLD_RETRY_SECONDS.into());
        }
        response
    }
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
