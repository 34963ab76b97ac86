//! The responses that the ingress generates itself.

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use hyper::body::Bytes;

use crate::body::ResponseBody;

/// Why a request has no response from a task.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Rejection {
    BadHost,
    BadPath,
    BadBody,
    Unsupported,
    NoRoute,
    NoEndpoint,
    BackendFailed,
    Timeout,
}

impl Rejection {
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
            Self::Unsupported => (
                StatusCode::BAD_REQUEST,
                "the method or transfer coding is not supported\n",
            ),
            Self::NoRoute => (
                StatusCode::NOT_FOUND,
                "no Route matches this host and path\n",
            ),
            Self::NoEndpoint => (
                StatusCode::SERVICE_UNAVAILABLE,
                "the service has no ready endpoint\n",
            ),
            Self::BackendFailed => (
                StatusCode::BAD_GATEWAY,
                "the connection to the service failed\n",
            ),
            Self::Timeout => (StatusCode::GATEWAY_TIMEOUT, "the request timed out\n"),
        };
        text(status, message)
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

/// Turns an error into a trailers-only gRPC response. A client would decode a body as messages.
pub(crate) fn into_grpc_status(response: &mut Response<ResponseBody>, message: &[u8]) {
    const UNIMPLEMENTED: u16 = 12;
    const INTERNAL: u16 = 13;
    const UNAVAILABLE: u16 = 14;
    let code = match std::mem::replace(response.status_mut(), StatusCode::OK) {
        StatusCode::NOT_FOUND => UNIMPLEMENTED,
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
