//! HTTP handlers that submit requests and store blobs.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use kelson_model::code::Code;
use kelson_model::request::Answer;
use kelson_state::access::Who;

use crate::api::clients;
use crate::api::http::{Answered, Failure, reply};
use crate::kernel::Kernel;

/// Answers the digest of a content once a quorum holds it.
pub(super) async fn store_blob(Shared(kernel): Shared<Kernel>, body: Bytes) -> Answered {
    let stored = kernel.put_blob(body.into()).await;
    reply(stored.map_err(|error| Failure::unavailable(error.to_string()))?)
}

/// What a client has to know before its first request.
pub(super) async fn client(Shared(kernel): Shared<Kernel>) -> Answered {
    reply(clients::beginning(&kernel))
}

pub(super) async fn requests(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    body: Bytes,
) -> Answered {
    match clients::submit(&kernel, &who, &body).await {
        Ok(Answer::Refused(refusal)) if refusal.code == Code::Denied => {
            Err(Failure::of(StatusCode::FORBIDDEN, refusal))
        }
        Ok(answer @ Answer::Done { .. }) => reply(answer),
        Ok(answer @ Answer::Refused(_)) => {
            Ok((StatusCode::CONFLICT, axum::Json(answer)).into_response())
        }
        Err(status) if status.code() == tonic::Code::InvalidArgument => {
            Err(Failure::bad(status.message()))
        }
        Err(status) if status.code() == tonic::Code::Aborted => {
            Err(Failure::leaderless(status.message()))
        }
        Err(status) => Err(Failure::unavailable(status.message())),
    }
}
