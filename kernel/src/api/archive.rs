//! The whole cluster as one file.

use axum::Extension;
use axum::body::Body;
use axum::extract::State as Shared;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use kelson_model::principal::Principal;
use kelson_state::access::Who;
use kelson_state::command::RecordDeed;
use tokio_stream::wrappers::ReceiverStream;

use super::http::Failure;
use super::reads::{self, Freshness};
use crate::archive::stream_archive;
use crate::kernel::Kernel;

/// Streams an archive of the state as of now, with all blobs.
///
/// *Guarantees:* it has everything that was answered before it was asked for. *Caveats:* one that
/// is cut off has no end, which whoever reads it notices.
pub(super) async fn snapshot(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
) -> Result<Response, Failure> {
    reads::state(&kernel, Freshness::Linearizable).await?;
    let said = Principal::new("somebody", "api");
    kernel.record_deed(&who, said, RecordDeed::Save).await;
    let pieces = ReceiverStream::new(stream_archive(&kernel));
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((kind, Body::from_stream(pieces)).into_response())
}
