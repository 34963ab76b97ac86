//! Serves a backup of the cluster at `/v1/snapshot`.

use axum::Extension;
use axum::body::Body;
use axum::extract::State as Shared;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use kelson_model::principal::Principal;
use kelson_state::authz::Requester;
use kelson_state::command::RecordAudit;
use tokio_stream::wrappers::ReceiverStream;

use crate::api::handlers::backup_stream::stream_backup;
use crate::api::http::HttpError;
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;

/// Streams a backup of the current state and all blobs.
///
/// It includes every write acknowledged before the request. A truncated backup lacks its trailer,
/// which the reader detects.
pub(crate) async fn snapshot(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
) -> Result<Response, HttpError> {
    read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let principal = Principal::new("somebody", "api");
    kernel
        .record_audit(&who, principal, RecordAudit::SaveSnapshot)
        .await;
    let chunks = ReceiverStream::new(stream_backup(&kernel));
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((kind, Body::from_stream(chunks)).into_response())
}
