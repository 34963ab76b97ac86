//! HTTP handlers with streaming responses: task logs and watches.

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State as Shared};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use futures_util::StreamExt;
use kelson_state::authz::Requester;
use serde_json::json;
use tokio_stream::wrappers::ReceiverStream;

use crate::api::auth::read_audit::{Read, ReadAudit};
use crate::api::forward::{forward_request, may_forward};
use crate::api::handlers::logs::{LogError, LogQuery, SinceTime, TRAILER, open_log};
use crate::api::http::{HttpError, HttpResult, QueryParams};
use crate::api::read_consistency::ReadConsistency;
use crate::api::{read_consistency, watch};
use crate::handle::kernel::Kernel;
use crate::sessions::LogFailure;

pub(crate) async fn logs(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    Extension(audit): Extension<ReadAudit>,
    params: QueryParams,
    request: Request,
) -> HttpResult {
    let stream = params.stream.clone().unwrap_or_else(|| "stdout".to_owned());
    if !matches!(stream.as_str(), "stdout" | "stderr") {
        return Err(HttpError::bad_request(format!(
            "unknown stream '{stream}': expected stdout or stderr"
        )));
    }
    let task = params.task.as_deref().unwrap_or_default();
    let task = task
        .parse()
        .map_err(|error: kelson_model::id::ParseIdError| {
            HttpError::bad_request(error.to_string())
        })?;
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let agent = state.tasks.get(task).map(|task| task.agent());
    if let Some((member, address)) = agent.and_then(|agent| kernel.attached_elsewhere(agent))
        && may_forward(&request)
    {
        return forward_request(&kernel, member, &address, request).await;
    }
    if let Some(object) = state.tasks.get(task).map(|it| it.object().clone()) {
        audit.record(&kernel, &who, Read::Logs(object)).await;
    }
    let headers = request.headers();
    let query = LogQuery {
        task,
        stream,
        tail: params.tail,
        filter: kelson_proto::v1::LogFilter {
            lines: params.lines,
            since_ms: params.since_time.map(|SinceTime(time)| time.0),
            timestamps: params.timestamps,
        },
        follow: params.follow.unwrap_or(false),
    };
    let has_trailers = headers
        .get(header::TE)
        .and_then(|te| te.to_str().ok())
        .is_some_and(|te| te.contains("trailers"));
    let body = open_log(&kernel, query, has_trailers)
        .await
        .map_err(|error| {
            let status = match &error {
                LogError::NoTask(_) => StatusCode::NOT_FOUND,
                LogError::Unsupported(_) | LogError::Failed(LogFailure::NoTimestamps, _) => {
                    StatusCode::NOT_IMPLEMENTED
                }
                LogError::Failed(LogFailure::NotRetained, _) => StatusCode::GONE,
                LogError::Failed(LogFailure::Unavailable, _) => StatusCode::CONFLICT,
                LogError::Failed(LogFailure::NoStream, _) => StatusCode::BAD_REQUEST,
            };
            HttpError::from_refusal(status, error.refusal())
        })?;
    let content = (header::CONTENT_TYPE, "application/octet-stream");
    let trailer = (header::TRAILER, TRAILER);
    Ok(([content, trailer], body.truncation(), Body::new(body)).into_response())
}

pub(crate) async fn watch_rows(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    let namespace = params.namespace()?;
    let kinds: Vec<String> = params
        .kinds
        .iter()
        .flat_map(|kinds| kinds.split(','))
        .filter(|kind| !kind.is_empty())
        .map(str::to_owned)
        .collect();
    if let Some(unknown) = kinds
        .iter()
        .find(|kind| !watch::KINDS.contains(&kind.as_str()))
    {
        return Err(HttpError::bad_request(format!(
            "unknown row kind '{unknown}'; expected one of {}",
            watch::KINDS.join(", ")
        )));
    }
    let token = watch::ResumeToken {
        index: params.resume.unwrap_or(0),
        cluster: params.cluster.unwrap_or_default(),
    };
    let wanted = watch::WatchFilter {
        kinds,
        namespace,
        name: params.name,
        omits_rows: params.rows == Some(false),
        is_brief: false,
        is_extended: false,
        has_ownership: params.ownership == Some(true),
    };
    let opened = watch::open_watch(&kernel, wanted, token).await;
    let opened = opened.map_err(|error| HttpError::no_leader(error.to_string()))?;
    let cluster = json!(kernel.state().cluster).to_string();
    let batches = ReceiverStream::new(opened);
    let lines = batches.map(move |batch| {
        Ok::<_, std::convert::Infallible>(Bytes::from(batch.into_line(&cluster)))
    });
    Ok((
        [(header::CONTENT_TYPE, "application/jsonl")],
        Body::from_stream(lines),
    )
        .into_response())
}
