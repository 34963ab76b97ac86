//! Hop-by-hop and forwarding headers.

use std::net::{IpAddr, SocketAddr};

use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};
use ipnet::IpNet;

use crate::peer::Peer;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
/// The host of the moved Route for which another cluster's ingress has admitted a request.
pub(crate) const MOVED_HOST: HeaderName = HeaderName::from_static("kelson-moved-host");

/// Whether a comma-separated header lists a token.
pub(crate) fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    let mut tokens = headers
        .get_all(name)
        .into_iter()
        .flat_map(|it| it.as_bytes().split(|byte| *byte == b','));
    tokens.any(|it| it.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
}

/// No other upgrade is forwarded: a tunnel of h2c would bypass the path rules.
pub(crate) fn is_websocket(headers: &HeaderMap) -> bool {
    has_token(headers, UPGRADE, "websocket") && has_token(headers, CONNECTION, "upgrade")
}

pub(crate) fn set_websocket(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
}

/// False for gRPC-Web, which works over HTTP/1.1.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let rest = headers
        .get(CONTENT_TYPE)
        .and_then(|it| it.as_bytes().strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';', ..]))
}

/// Whether the user's connection is encrypted, here or at a trusted load balancer.
pub(crate) fn is_https(headers: &HeaderMap, peer: &Peer) -> bool {
    peer.is_tls || peer.is_trusted && headers.get(FORWARDED_PROTO).is_some_and(|it| it == "https")
}

/// The user's address: the last hop that is not a trusted proxy. Earlier ones can be forged.
/// `None` if a trusted proxy names something else.
pub(crate) fn source(headers: &HeaderMap, peer: &Peer, trusted: &[IpNet]) -> Option<IpAddr> {
    let mut source = peer.remote.ip();
    let lists = headers.get_all(FORWARDED_FOR).into_iter().rev();
    for hop in lists.flat_map(|it| it.as_bytes().rsplit(|byte| *byte == b',')) {
        if !trusted.iter().any(|it| it.contains(&source)) {
            break;
        }
        let hop = str::from_utf8(hop).ok()?.trim();
        let with_port = hop.parse::<SocketAddr>().map(|it| it.ip());
        source = with_port
            .or_else(|_| hop.parse::<IpAddr>())
            .ok()?
            .to_canonical();
    }
    Some(source)
}

/// Whether two lower-case names are equal to a CGI-style server.
pub(crate) fn is_same_name(a: &str, b: &str) -> bool {
    a.len() == b.len() && a.split(['-', '_']).eq(b.split(['-', '_']))
}

/// Removes a header in all spellings that a backend may take for it.
pub(crate) fn remove_spellings(headers: &mut HeaderMap, name: &HeaderName) {
    remove_where(headers, |it| is_same_name(it, name.as_str()));
}

/// Removes the headers that apply to one connection (RFC 9110, section 7.6.1).
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    if let http::header::Entry::Occupied(entry) = headers.entry(CONNECTION) {
        let lists: Vec<_> = entry
            .remove_entry_mult()
            .1
            .filter(|it| it != "keep-alive")
            .collect();
        for name in lists
            .iter()
            .filter_map(|it| it.to_str().ok())
            .flat_map(|it| it.split(','))
        {
            headers.remove(name.trim());
        }
    }
    remove_where(headers, |name| {
        matches!(
            name,
            "keep-alive"
                | "proxy-connection"
                | "proxy-authenticate"
                | "proxy-authorization"
                | "te"
                | "transfer-encoding"
                | "upgrade"
        )
    });
}

/// Describes the client to the backend, and removes what an untrusted client claims.
pub(crate) fn set_forwarded(headers: &mut HeaderMap, peer: &Peer, host: &HeaderValue) {
    if !peer.is_trusted {
        remove_where(headers, is_forwarding);
    }
    if headers.append(FORWARDED_FOR, peer.address.clone()) {
        join(headers, FORWARDED_FOR, b", ");
    }
    let scheme = if peer.is_tls { "https" } else { "http" };
    headers
        .entry(FORWARDED_PROTO)
        .or_insert(HeaderValue::from_static(scheme));
    headers
        .entry(FORWARDED_HOST)
        .or_insert_with(|| host.clone());
}

/// CGI-style servers read `_` as `-`, and `Proxy` as the variable `HTTP_PROXY`.
fn is_forwarding(name: &str) -> bool {
    if name.starts_with('x') && name.contains('_') {
        return is_forwarding(&name.replace('_', "-"));
    }
    name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "x-real-ip" | "proxy")
}

/// HTTP/2 may split cookies over several fields, which HTTP/1.1 forbids.
pub(crate) fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(COOKIE).iter().nth(1).is_some() {
        join(headers, COOKIE, b"; ");
    }
}

fn join(headers: &mut HeaderMap, name: HeaderName, separator: &[u8]) {
    let values: Vec<_> = headers
        .get_all(&name)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    if let Ok(value) = HeaderValue::try_from(values.join(separator)) {
        headers.insert(name, value);
    }
}

fn remove_where(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let names: Vec<_> = headers
        .keys()
        .filter(|it| is_unwanted(it.as_str()))
        .cloned()
        .collect();
    for name in names {
        headers.remove(name);
    }
}
