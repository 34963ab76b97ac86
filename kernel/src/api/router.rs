//! Builds the HTTP router from the table in `routes.rs`.

use axum::extract::{DefaultBodyLimit, Request, State};
use axum::handler::Handler;
use axum::http::HeaderValue;
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};

use crate::api::auth::origin_check::reject_cross_origin;
use crate::api::auth::read_audit::ReadAudit;
use crate::api::forward::to_leader;
use crate::api::handlers::frameworks::TenantQueries;
use crate::api::handlers::task_access::AuditedForwards;
use crate::api::http::HttpError;
use crate::api::lists::statuses::StatusCache;
use crate::api::openapi::operation::{Method, Operation};
use crate::api::routes::routes;
use crate::handle::kernel::Kernel;

/// Largest body of a request: a plan of many objects.
const MAX_BODY: usize = 64 << 20;

/// A documented operation and its handler.
pub(super) struct Route {
    pub(super) operation: Operation,
    handler: MethodRouter<Kernel>,
    needs_leader: bool,
}

impl Operation {
    /// Routes the operation to a handler.
    pub(super) fn to<T: 'static>(self, handler: impl Handler<T, Kernel>) -> Route {
        let handler = match self.method {
            Method::Get => get(handler),
            Method::Post => post(handler),
        };
        Route {
            operation: self,
            handler,
            needs_leader: false,
        }
    }
}

impl Route {
    /// Has followers forward the request to the leader.
    pub(super) fn on_leader(mut self) -> Self {
        self.needs_leader = true;
        self
    }

    /// Lowers the size limit of the body, as an unauthenticated route must.
    pub(super) fn body_limit(mut self, bytes: usize) -> Self {
        self.handler = self.handler.layer(DefaultBodyLimit::max(bytes));
        self
    }
}

pub(super) fn router(kernel: Kernel) -> Router {
    let router = routes().fold(Router::new(), |router, route| {
        let handler = match route.needs_leader {
            true => route
                .handler
                .route_layer(from_fn_with_state(kernel.clone(), to_leader)),
            false => route.handler,
        };
        router.route(route.operation.path, handler)
    });
    #[cfg(feature = "faults")]
    let router = crate::api::next_version::with_notes(router);
    router
        .layer(Extension(AuditedForwards::default()))
        .layer(Extension(ReadAudit::default()))
        .layer(Extension(StatusCache::default()))
        .layer(Extension(TenantQueries::default()))
        .layer(DefaultBodyLimit::max(MAX_BODY))
        .layer(from_fn(reject_consistency_on_post))
        .layer(from_fn(reject_cross_origin))
        .layer(map_response_with_state(kernel.clone(), advertise_members))
        .with_state(kernel)
}

/// Only a `GET` can choose its consistency, so another request must not appear to.
async fn reject_consistency_on_post(request: Request, next: Next) -> Response {
    let query = request
        .uri()
        .query()
        .filter(|_| !request.method().is_safe());
    let mut names = query
        .unwrap_or_default()
        .split('&')
        .filter_map(|it| it.split('=').next());
    let message = names
        .find(|it| ["stale", "lease", "min_index"].contains(it))
        .map(|name| format!("the parameter `{name}` is only for GET; remove it"));
    match message {
        Some(message) => HttpError::bad_request(message).into_response(),
        None => next.run(request).await,
    }
}

/// Lists the members' addresses, so that clients follow membership changes. A forwarded response
/// keeps the leader's list.
async fn advertise_members(State(kernel): State<Kernel>, mut response: Response) -> Response {
    if response.status().is_success()
        && let Ok(members) = HeaderValue::try_from(kernel.addresses().join(","))
    {
        response
            .headers_mut()
            .entry("kelson-members")
            .or_insert(members);
    }
    response
}
