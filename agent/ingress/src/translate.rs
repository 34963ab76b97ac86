//! Translates a request and its response between the client's connection and the backend's.

use std::sync::Arc;

use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT, HOST, TE, TRANSFER_ENCODING, VIA};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, Response, Uri, Version};
use hyper::body::Body;
use kelson_model::route::{self, BackendProtocol};

use crate::body::RequestBody;
use crate::filters::replace_path;
use crate::headers;
use crate::interim::Interim;
use crate::peer::Peer;
use crate::rejection::Rejection;
use crate::rule::Rule;

/// What the client has asked of its own connection.
#[derive(Clone, Copy)]
pub(crate) struct Hop {
    version: Version,
    wants_trailers: bool,
    pub(crate) is_websocket: bool,
    pub(crate) is_grpc: bool,
}

impl Hop {
    /// Replaces the headers of the client's connection with those that describe the client.
    pub(crate) fn take(
        request: &mut Request<RequestBody>,
        authority: &Authority,
        peer: &Peer,
    ) -> Result<Self, Rejection> {
        let (version, is_absolute) = (request.version(), request.uri().authority().is_some());
        let fields = request.headers_mut();
        let hop = Self {
            version,
            wants_trailers: headers::has_token(fields, TE, "trailers"),
            is_websocket: version == Version::HTTP_11 && headers::is_websocket(fields),
            is_grpc: version == Version::HTTP_2 && headers::is_grpc(fields),
        };
        let host = fields.get(HOST).filter(|_| !is_absolute).cloned();
        let host = host
            .or_else(|| authority.as_str().try_into().ok())
            .ok_or(Rejection::BadHost)?;
        headers::remove_hop_by_hop(fields);
        headers::set_forwarded(fields, peer, &host);
        fields.insert(HOST, host);
        let via = match version {
            Version::HTTP_10 => "1.0 kelson",
            Version::HTTP_2 => "2 kelson",
            _ => "1.1 kelson",
        };
        fields.append(VIA, HeaderValue::from_static(via));
        Ok(hop)
    }

    /// Applies the rule's filters, and frames the request for the backend.
    pub(crate) fn translate_request(
        self,
        request: &mut Request<RequestBody>,
        rule: &Rule,
        interim: &Arc<Interim>,
    ) -> Result<(), Rejection> {
        let is_http2 = !self.is_websocket
            && match rule.spec.protocol {
                BackendProtocol::Auto => self.is_grpc,
                BackendProtocol::Http1 => false,
                BackendProtocol::Http2 => true,
            };
        let mut uri = http::uri::Parts::default();
        uri.path_and_query = rewrite(request, &rule.spec).map_err(|_| Rejection::BadPath)?;
        rule.request_headers.apply(request.headers_mut());
        let expects = headers::has_token(request.headers(), EXPECT, "100-continue");
        request.headers_mut().remove(EXPECT);
        if expects && self.version != Version::HTTP_10 && !request.body().is_end_stream() {
            request
                .body_mut()
                .hold(Arc::clone(interim).proceed(!is_http2));
            if !is_http2 {
                request
                    .headers_mut()
                    .insert(EXPECT, HeaderValue::from_static("100-continue"));
            }
        }
        if self.wants_trailers {
            request
                .headers_mut()
                .insert(TE, HeaderValue::from_static("trailers"));
        }
        if is_http2 {
            let host = request.headers_mut().remove(HOST);
            uri.authority = host.and_then(|it| Authority::try_from(it.as_bytes()).ok());
            uri.scheme = Some(if rule.spec.backend_tls.is_some() {
                Scheme::HTTPS
            } else {
                Scheme::HTTP
            });
            *request.version_mut() = Version::HTTP_2;
        } else {
            self.frame_http1(request);
        }
        *request.uri_mut() = Uri::from_parts(uri).map_err(|_| Rejection::BadPath)?;
        Ok(())
    }

    fn frame_http1(self, request: &mut Request<RequestBody>) {
        *request.version_mut() = Version::HTTP_11;
        let length = if request.body().is_end_stream() {
            Some(0)
        } else {
            request.body().size_hint().exact()
        };
        let has_content = [Method::POST, Method::PUT, Method::PATCH].contains(request.method());
        let fields = request.headers_mut();
        headers::join_cookies(fields);
        if self.is_websocket {
            headers::set_websocket(fields);
        }
        if self.wants_trailers {
            let options = if self.is_websocket {
                "Upgrade, TE"
            } else {
                "TE"
            };
            fields.insert(CONNECTION, HeaderValue::from_static(options));
        }
        match length {
            // hyper would otherwise drop the body of a GET.
            None => fields.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked")),
            Some(0) if !has_content && !fields.contains_key(CONTENT_LENGTH) => None,
            Some(length) => fields.insert(CONTENT_LENGTH, length.into()),
        };
    }

    pub(crate) fn translate_response(
        self,
        response: &mut Response<impl Body>,
    ) -> Result<(), Rejection> {
        *response.version_mut() = Version::HTTP_11;
        let is_coded = has_transfer_coding(response.headers()) && !response.body().is_end_stream();
        // Only HTTP/1.1 can tell the client of a coding that the ingress has not removed.
        if is_coded && self.version != Version::HTTP_11 {
            return Err(Rejection::BackendFailed);
        }
        let fields = response.headers_mut();
        let codings = Vec::from_iter(
            fields
                .get_all(TRANSFER_ENCODING)
                .iter()
                .filter(|_| is_coded)
                .cloned(),
        );
        headers::remove_hop_by_hop(fields);
        fields.extend(codings.into_iter().map(|it| (TRANSFER_ENCODING, it)));
        Ok(())
    }
}

/// Whether a message has a transfer coding besides `chunked`.
pub(crate) fn has_transfer_coding(fields: &HeaderMap) -> bool {
    let is_plain = |value: &HeaderValue| {
        ["chunked", "identity"]
            .iter()
            .any(|it| value.as_bytes().eq_ignore_ascii_case(it.as_bytes()))
    };
    !fields.get_all(TRANSFER_ENCODING).iter().all(is_plain)
}

/// Sets the backend's `Host`, and returns its path and query.
fn rewrite(
    request: &mut Request<RequestBody>,
    rule: &route::Rule,
) -> http::Result<Option<PathAndQuery>> {
    let (rewrite, matched) = (rule.rewrite.as_ref(), rule.prefix());
    if let Some(host) = rewrite.and_then(|it| it.host.as_ref()) {
        request
            .headers_mut()
            .insert(HOST, HeaderValue::from_str(host)?);
    }
    let whole = rewrite.and_then(|it| it.path.as_deref());
    let mut prefix = rewrite.and_then(|it| it.prefix.as_deref());
    if rule.strip_prefix && !matched.is_empty() {
        prefix = Some("/");
        request
            .headers_mut()
            .insert(headers::FORWARDED_PREFIX, HeaderValue::from_str(matched)?);
    }
    Ok(match whole.or(prefix) {
        Some(_) => Some(PathAndQuery::try_from(replace_path(
            request.uri(),
            matched,
            whole,
            prefix,
        ))?),
        None => request.uri().path_and_query().cloned(),
    })
}
