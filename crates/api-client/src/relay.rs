//! Requests that a proxy passes on without reading the response.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, Response, header};

use crate::address::Address;
use crate::error::ClientError;
use crate::transport::{RESPONSE_TIMEOUT, send_request};

impl Address {
    /// Sends a request with these credentials, and returns the response whatever its status.
    ///
    /// # Errors
    /// No member can be reached, or the response does not begin in time.
    pub async fn relay(&self, request: &Request<Bytes>) -> Result<Response<Incoming>, ClientError> {
        let mut head = Request::builder().method(request.method());
        let mut media_type = "application/octet-stream";
        for (name, value) in request.headers() {
            if name == header::CONTENT_TYPE {
                media_type = value.to_str().unwrap_or(media_type);
            } else {
                head = head.header(name, value);
            }
        }
        let body = (!request.body().is_empty()).then(|| (media_type, request.body().clone()));
        let target = request.uri().path_and_query().map_or("/", |it| it.as_str());
        send_request(self, head, target, body, RESPONSE_TIMEOUT).await
    }
}
