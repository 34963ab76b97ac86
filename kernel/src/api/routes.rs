//! The table of HTTP routes. Each also needs a row in `access_control.rs` and in
//! `openapi/operations.rs`.

use axum::extract::DefaultBodyLimit;
use axum::routing::{get, post};
use axum::{Extension, Router};

use crate::api::forward::to_leader;
use crate::api::origin_check::reject_cross_origin;
use crate::api::read_audit::ReadAudit;
use crate::api::{
    audit, backup, ca, endpoints, enrollment, frameworks, grants, lists, members, monitoring,
    packages, queries, secrets, streaming, summaries, tokens, upgrade, why, writes,
};
use crate::kernel::Kernel;

/// Largest body of a request: a plan of many objects.
const MAX_BODY: usize = 64 << 20;

/// All routes.
pub(crate) fn routes(kernel: Kernel) -> Router {
    // Enrollment is unauthenticated, so its body limit is small.
    let joining = DefaultBodyLimit::max(enrollment::MAX_BODY);
    let installing = DefaultBodyLimit::max(packages::MAX_BODY);
    let audited = Extension(super::task_access::AuditedForwards::default());
    let leader_routes = Router::new()
        .route("/v1/frameworks", get(queries::list_frameworks))
        .route("/v1/frameworks/reset", post(frameworks::reset))
        .route("/v1/frameworks/logs", get(frameworks::logs))
        .route("/v1/frameworks/usage", get(frameworks::usage))
        .route("/v1/frameworks/query", post(frameworks::query))
        .route(
            "/v1/frameworks/recording",
            get(frameworks::recording).post(frameworks::record),
        )
        .route("/v1/why", get(why::why))
        .route("/v1/fetch", get(queries::last_fetch))
        .route("/v1/git/branches", get(super::git::branches))
        .route("/v1/git/commits", get(super::git::commits))
        .route("/v1/git/diff", get(super::git::diff))
        .route("/v1/git/plan", get(super::git::plan))
        .route("/v1/packages/instances", get(packages::instances))
        .route("/v1/packages/plan", post(packages::plan).layer(installing))
        .route(
            "/v1/packages/install",
            post(packages::install).layer(installing),
        )
        .route("/v1/images/resolve", post(super::images::resolve))
        .route("/v1/images/prefetch", post(super::images::prefetch))
        .route("/v1/plan", post(super::previews::plan))
        .route("/v1/secrets/keys", get(secrets::keys).post(secrets::change))
        .route("/v1/members", get(members::list).post(members::change))
        .route_layer(axum::middleware::from_fn_with_state(
            kernel.clone(),
            to_leader,
        ));
    let routes = Router::new()
        .merge(leader_routes)
        .route("/healthz", get(monitoring::healthz))
        .route("/readyz", get(monitoring::readyz))
        .route("/metrics", get(monitoring::metrics))
        .route("/v1/status", get(lists::objects::status))
        .route("/v1/tasks", get(lists::tasks::list))
        .route("/v1/task", get(lists::tasks::get))
        .route("/v1/overview", get(summaries::overview::get))
        .route("/v1/search", get(summaries::search::get))
        .route("/v1/map", get(summaries::map::get))
        .route("/v1/changes", get(summaries::changes::wait))
        .route("/v1/openapi.json", get(queries::openapi))
        .route("/v1/agents", get(lists::agents::list))
        .route("/v1/namespaces", get(queries::namespaces))
        .route("/v1/endpoints", get(endpoints::services))
        .route("/v1/endpoints/prometheus", get(endpoints::prometheus))
        .route("/v1/virtual-ips", get(endpoints::virtual_ips))
        .route("/v1/volumes", get(lists::volumes::list))
        .route("/v1/rebalance", get(queries::rebalance))
        .route("/v1/drift", get(queries::drift))
        .route("/v1/sources", get(super::sources::list_sources))
        .route("/v1/history/rollback", get(super::sources::rollback_target))
        .route("/v1/history", get(super::history::list))
        .route("/v1/events", get(lists::events::list))
        .route("/v1/objects", get(lists::objects::list))
        .route("/v1/object", get(queries::object))
        .route("/v1/object/dependencies", get(super::dependencies::get))
        .route("/v1/packages", get(packages::catalog))
        .route("/v1/kinds", get(queries::kinds))
        .route("/v1/frameworks/call", get(frameworks::call))
        .route("/v1/client", get(writes::client))
        .route("/v1/requests", post(writes::requests))
        .route("/v1/logs", get(streaming::logs))
        .route("/v1/exec", get(super::task_access::exec))
        .route(
            "/v1/port-forward",
            get(super::task_access::port_forward).layer(audited),
        )
        .route("/v1/usage", get(super::usage::list_usage))
        .route("/v1/usage/total", get(super::usage::total_usage))
        .route("/v1/watch", get(streaming::watch_rows))
        .route("/v1/info", get(monitoring::info))
        .route("/v1/snapshot", get(backup::snapshot))
        .route("/v1/authorities", get(ca::get_bundle))
        .route("/v1/authorities/followed", post(ca::acknowledge))
        .route("/v1/authorities/key", post(ca::receive_key))
        .route("/v1/ca", get(ca::report).post(ca::rotate))
        .route("/v1/secrets/show", post(secrets::show))
        .route("/v1/secrets/ring", post(secrets::receive_keyring))
        .route("/v1/audit", get(audit::list))
        .route("/v1/audit/refused", get(audit::list_denials))
        .route("/v1/access", get(grants::list).post(grants::change))
        .route("/v1/access/check", get(grants::check))
        .route("/v1/tokens", get(tokens::list_tokens).post(tokens::create))
        .route("/v1/tokens/revoke", post(tokens::revoke))
        .route("/v1/cluster", post(upgrade::change))
        .route("/v1/blobs", post(writes::store_blob))
        .route(
            "/v1/cluster/replacement",
            get(upgrade::get_instruction).post(upgrade::report_progress),
        )
        .route("/v1/cluster/program", get(upgrade::download_binary))
        .route("/v1/renew", post(enrollment::renew))
        .route("/v1/enrol", post(enrollment::enroll).layer(joining));
    #[cfg(feature = "faults")]
    let routes = crate::api::next_version::with_notes(routes);
    routes
        .layer(Extension(ReadAudit::default()))
        .layer(Extension(lists::statuses::StatusCache::default()))
        .layer(Extension(frameworks::TenantQueries::default()))
        .layer(DefaultBodyLimit::max(MAX_BODY))
        .layer(axum::middleware::from_fn(reject_cross_origin))
        .with_state(kernel)
}
