//! What all HTTP handlers share: query parameters, JSON responses and errors.

use axum::extract::{FromRequestParts, Query};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use kelson_kernel_runtime::blocking::blocking;
use kelson_model::code::Code;
use kelson_model::id::Index;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::request::Refusal;
use kelson_model::view::{ErrorReport, List};
use kelson_state::State;
use kelson_state::object::Object;
use serde::Deserialize;

use crate::api::handlers::logs::SinceTime;
use crate::api::namespace_filter::NamespaceFilter;
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;

/// An error response.
pub(crate) struct HttpError(StatusCode, Refusal);

impl HttpError {
    pub(crate) fn new(
        status: StatusCode,
        code: Code,
        message: impl Into<String>,
        hint: &str,
    ) -> Self {
        Self(
            status,
            Refusal {
                code: code.into(),
                message: message.into(),
                hint: hint.to_owned(),
            },
        )
    }

    pub(super) fn message(&self) -> &str {
        &self.1.message
    }

    pub(super) fn from_refusal(status: StatusCode, refusal: Refusal) -> Self {
        Self(status, refusal)
    }

    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            Code::UnreadableRequest,
            message,
            "see docs/reference/http.md",
        )
    }

    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            Code::Unavailable,
            message,
            "try again; see the kernel's log",
        )
    }
}

impl HttpError {
    /// There is no leader, or the leader changed during the request.
    pub(super) fn no_leader(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            Code::NoLeader,
            message,
            "find the leader with `kelson members --stale`, then retry",
        )
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        (self.0, axum::Json(ErrorReport { error: self.1 })).into_response()
    }
}

pub(super) type HttpResult = Result<Response, HttpError>;

pub(super) fn reply(value: impl serde::Serialize) -> HttpResult {
    #[cfg(feature = "faults")]
    let value = crate::api::next_version::with_extra_fields(&value);
    Ok(axum::Json(value).into_response())
}

pub(super) fn list<T: serde::Serialize>(kind: &str, items: Vec<T>) -> HttpResult {
    reply(List::new(kind, items))
}

/// Builds a response on a blocking thread, where a scan of a large state delays no other request.
pub(super) async fn offload(build: impl FnOnce() -> HttpResult + Send + 'static) -> HttpResult {
    let built = blocking(build).await;
    built.map_err(|error| HttpError::unavailable(error.to_string()))?
}

/// The query parameters of all routes. Each route reads those that it needs.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct QueryParams {
    namespace: Option<String>,
    pub(super) kind: Option<String>,
    pub(super) name: Option<String>,
    pub(super) all: Option<bool>,
    pub(super) since: Option<u64>,
    pub(super) resume: Option<u64>,
    pub(super) kinds: Option<String>,
    pub(super) rows: Option<bool>,
    pub(super) ownership: Option<bool>,
    pub(super) task: Option<String>,
    pub(super) stream: Option<String>,
    pub(super) tail: Option<u64>,
    pub(super) lines: Option<u64>,
    pub(super) since_time: Option<SinceTime>,
    pub(super) timestamps: bool,
    pub(super) follow: Option<bool>,
    stale: Option<bool>,
    lease: Option<bool>,
    min_index: Option<u64>,
    pub(super) cluster: Option<String>,
    pub(super) most: Option<usize>,
    pub(super) empty: Option<bool>,
    pub(super) port: Option<String>,
    pub(super) q: Option<String>,
    pub(super) sort: Option<String>,
    pub(super) after: Option<String>,
    pub(super) offset: Option<usize>,
    pub(super) limit: Option<usize>,
    pub(super) selector: Option<String>,
    pub(super) agent: Option<String>,
    #[serde(rename = "state")]
    pub(super) states: Option<String>,
    pub(super) health: Option<String>,
    pub(super) sync: Option<String>,
    pub(super) source: Option<String>,
    pub(super) group: Option<String>,
    pub(super) workloads: Option<bool>,
    pub(super) to: Option<String>,
    pub(super) store: Option<String>,
    pub(super) backup: Option<String>,
    children: bool,
    pub(super) abort: bool,
    pub(super) anyway: bool,
}

impl QueryParams {
    /// Reads the state with the requested consistency.
    pub(super) async fn state(&self, kernel: &Kernel) -> Result<State, HttpError> {
        let freshness = match (self.stale.unwrap_or(false), self.lease.unwrap_or(false)) {
            (true, true) => {
                return Err(HttpError::bad_request(
                    "`stale` and `lease` cannot be combined",
                ));
            }
            (true, false) => ReadConsistency::Stale(Index(self.min_index.unwrap_or(0))),
            (false, _) if self.min_index.is_some() => {
                return Err(HttpError::bad_request("`min_index` requires `stale=true`"));
            }
            (false, true) => ReadConsistency::Lease,
            (false, false) => ReadConsistency::Linearizable,
        };
        read_consistency::state(kernel, freshness).await
    }

    pub(super) fn namespace(&self) -> Result<Option<Namespace>, HttpError> {
        let parse = |text: &String| {
            text.parse()
                .map_err(|error: kelson_model::id::ParseIdError| {
                    HttpError::bad_request(error.to_string())
                })
        };
        self.namespace.as_ref().map(parse).transpose()
    }

    /// The requested namespace, with its descendants if `children` is set.
    pub(super) fn namespaces(&self) -> Result<NamespaceFilter, HttpError> {
        Ok(NamespaceFilter {
            root: self.namespace()?,
            has_children: self.children,
        })
    }

    /// Finds the requested object. The kind is case-insensitive.
    pub(super) fn object<'a>(&self, state: &'a State) -> Result<&'a Object, HttpError> {
        let (Some(kind), Some(name)) = (&self.kind, &self.name) else {
            return Err(HttpError::bad_request(
                "kind, namespace and name are required",
            ));
        };
        let namespace = self
            .namespace()?
            .unwrap_or_else(Namespace::default_namespace);
        let kinds = state
            .kinds()
            .filter(|known| known.eq_ignore_ascii_case(kind));
        let keys = kinds.map(|known| ObjectKey::new(known, namespace.clone(), name));
        let found = keys.filter_map(|key| state.objects.get(&key)).next();
        found.map(AsRef::as_ref).ok_or_else(|| {
            HttpError::new(
                StatusCode::NOT_FOUND,
                Code::NoSuchObject,
                format!("there is no {kind} {namespace}/{name}"),
                "see `kelson status -A`",
            )
        })
    }
}

/// The 404 fallback handler.
pub(crate) async fn no_such_route(uri: axum::http::Uri) -> Response {
    let message = format!("there is nothing at {}", uri.path());
    HttpError::new(
        StatusCode::NOT_FOUND,
        Code::UnreadableRequest,
        message,
        "see docs/reference/http.md",
    )
    .into_response()
}

impl<S: Send + Sync> FromRequestParts<S> for QueryParams {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let query = Query::<QueryParams>::from_request_parts(parts, state).await;
        query
            .map(|Query(params)| params)
            .map_err(|error| HttpError::bad_request(error.body_text()))
    }
}
