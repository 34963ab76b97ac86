//! HTTP handlers that submit requests and store blobs.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use kelson_model::code::Code;
use kelson_model::request::Answer;
use kelson_state::authz::Requester;

use crate::api::grpc_service;
use crate::api::http::{HttpError, HttpResult, QueryParams, reply};
use crate::handle::admission::OnDenial;
use crate::handle::kernel::Kernel;

/// Stores a blob and returns its digest once a quorum holds it.
pub(crate) async fn store_blob(Shared(kernel): Shared<Kernel>, body: Bytes) -> HttpResult {
    let stored = kernel.put_blob(body.into()).await;
    reply(stored.map_err(|error| HttpError::unavailable(error.to_string()))?)
}

/// Returns the cluster ID and time that a client needs before its first request.
pub(crate) async fn client(Shared(kernel): Shared<Kernel>) -> HttpResult {
    // Not in the body, where clients reject unknown fields.
    let version = [("kelson-cluster-version", kernel.state().cluster_version)];
    Ok((version, reply(grpc_service::client_handshake(&kernel))?).into_response())
}

pub(crate) async fn requests(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    params: QueryParams,
    body: Bytes,
) -> HttpResult {
    let on_denial = match params.anyway {
        true => OnDenial::Override,
        false => OnDenial::Refuse,
    };
    match grpc_service::submit(&kernel, &who, &body, on_denial).await {
        Ok(Answer::Refused(refusal)) if refusal.code == Code::Denied => {
            Err(HttpError::from_refusal(StatusCode::FORBIDDEN, refusal))
        }
        Ok(answer @ Answer::Done { .. }) => reply(answer),
        Ok(answer @ Answer::Refused(_)) => {
            Ok((StatusCode::CONFLICT, axum::Json(answer)).into_response())
        }
        Err(status) if status.code() == tonic::Code::InvalidArgument => {
            Err(HttpError::bad_request(status.message()))
        }
        Err(status) if status.code() == tonic::Code::Aborted => {
            Err(HttpError::no_leader(status.message()))
        }
        Err(status) => Err(HttpError::unavailable(status.message())),
    }
}
