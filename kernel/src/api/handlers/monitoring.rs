//! HTTP handlers that describe this member: liveness, readiness, metrics and identity.

use std::time::Duration;

use axum::extract::State as Shared;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use kelson_model::view::{MemberInfo, Readiness};
use tokio::time::timeout;

use crate::api::http::{HttpResult, reply};
use crate::handle::kernel::Kernel;
use crate::metrics::{MEDIA_TYPE, PLAIN_TYPE, Scrape, as_plain_text};

/// Leaves most of the 10 s that Prometheus allows a scrape by default.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// Liveness: checks only that the process responds.
pub(crate) async fn healthz() -> &'static str {
    "ok\n"
}

/// Serves the metrics, as OpenMetrics if the client accepts it.
pub(crate) async fn metrics(
    Shared(kernel): Shared<Kernel>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let usage = super::usage::for_scrape(&kernel, &uri).await;
    // A leader that has lost its followers still calls itself the leader.
    let barrier = timeout(QUORUM_TIMEOUT, kernel.member().read_barrier()).await;
    let has_quorum = matches!(barrier, Ok(Ok(_)));
    let pools = match has_quorum && kernel.member().is_leader() {
        true => super::pools::for_scrape(&kernel).await,
        false => Vec::new(),
    };
    let scrape = Scrape {
        has_quorum,
        pools,
        member: kernel.member(),
        watchdog: kernel.watchdog(),
        state: kernel.state(),
        wall: kernel.wall(),
        sessions: kernel.sessions().count(),
    };
    let page = kernel.metrics().scrape(&scrape, &usage);
    let accepted = headers.get(header::ACCEPT).and_then(|it| it.to_str().ok());
    if accepted.is_some_and(|accepted| accepted.contains("application/openmetrics-text")) {
        return ([(header::CONTENT_TYPE, MEDIA_TYPE)], page).into_response();
    }
    ([(header::CONTENT_TYPE, PLAIN_TYPE)], as_plain_text(&page)).into_response()
}

/// Readiness: 200 if every loop makes progress, otherwise 503 with the stalled loops.
pub(crate) async fn readyz(Shared(kernel): Shared<Kernel>) -> Response {
    let readiness = Readiness::from_loops(kernel.watchdog().report());
    let status = if readiness.ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (status, axum::Json(readiness)).into_response()
}

pub(crate) async fn info(Shared(kernel): Shared<Kernel>) -> HttpResult {
    let state = kernel.state();
    let hash = kernel.checkpoints().hash_of(state.clone()).await;
    reply(MemberInfo {
        cluster: state.cluster.clone(),
        version: crate::version().to_owned(),
        index: state.index,
        term: kernel.member().term(),
        state_hash: hash.to_string(),
        member: kernel.member().id(),
        data_dir: kernel.config().data_dir.clone(),
        repository: kernel.config().repository.clone(),
    })
}
