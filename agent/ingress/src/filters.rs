//! Redirects, path rewrites and header changes, as Gateway API defines them.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, Uri};
use kelson_model::route_filters::{self, Redirect};

use crate::headers;
use crate::origin::Origin;
use crate::rejection::Rejection;
use crate::response::{self, ResponseBody};

#[derive(Default)]
pub(crate) struct HeaderChanges {
    removed: Vec<HeaderName>,
    added: Vec<(HeaderName, HeaderValue)>,
}

/// Converts headers that the kernel has validated.
pub(crate) fn fields(
    all: &BTreeMap<String, String>,
) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
    all.iter().filter_map(|(name, value)| {
        Some((
            name.parse().ok()?,
            HeaderValue::from_bytes(value.as_bytes()).ok()?,
        ))
    })
}

impl HeaderChanges {
    pub(crate) fn new(spec: Option<&route_filters::HeaderChanges>) -> Self {
        spec.map_or_else(Self::default, |spec| Self {
            removed: spec
                .remove
                .iter()
                .chain(spec.set.keys())
                .filter_map(|it| it.parse().ok())
                .collect(),
            added: fields(&spec.set).chain(fields(&spec.add)).collect(),
        })
    }

    pub(crate) fn apply(&self, fields: &mut HeaderMap) {
        for name in &self.removed {
            headers::remove_spellings(fields, name);
        }
        for (name, value) in &self.added {
            fields.append(name, value.clone());
        }
    }
}

/// Replaces the whole path or its `matched` prefix, and keeps the query.
pub(crate) fn replace_path(
    uri: &Uri,
    matched: &str,
    whole: Option<&str>,
    prefix: Option<&str>,
) -> String {
    let rest = uri.path().get(matched.len()..).unwrap_or_default();
    let path = match (whole, prefix.map(|it| it.trim_end_matches('/'))) {
        (Some(path), _) => path.to_owned(),
        (None, Some("")) => format!("/{}", rest.trim_start_matches('/')),
        (None, Some(prefix)) => format!("{prefix}{rest}"),
        (None, None) => uri.path().to_owned(),
    };
    match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    }
}

pub(crate) fn redirect(
    spec: &Redirect,
    matched: &str,
    origin: &Origin,
    uri: &Uri,
) -> Result<Response<ResponseBody>, Rejection> {
    let scheme = spec.scheme.as_deref().unwrap_or(origin.scheme());
    let host = spec.host.as_deref().unwrap_or(origin.authority.host());
    let requested = origin
        .authority
        .port_u16()
        .filter(|_| spec.scheme.is_none());
    let port = match (scheme, spec.port.or(requested)) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => String::new(),
        (_, Some(port)) => format!(":{port}"),
    };
    let target = replace_path(uri, matched, spec.path.as_deref(), spec.prefix.as_deref());
    let status = spec.status.and_then(|it| StatusCode::from_u16(it).ok());
    response::redirect(
        status.unwrap_or(StatusCode::FOUND),
        format!("{scheme}://{host}{port}{target}"),
        "this URL has moved\n",
    )
}
