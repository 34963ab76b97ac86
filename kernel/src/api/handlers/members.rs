//! HTTP handlers that list and change the members.

use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State as Shared};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use kelson_model::code::Code;
use kelson_model::member::{MemberAnswer, MemberList, MemberRequest, MemberRow};
use kelson_model::view::ErrorReport;
use kelson_state::authz::Requester;

use tokio::time::timeout;

use crate::api::forward::forward_request;
use crate::api::http::{HttpError, HttpResult, QueryParams, reply};
use crate::handle::kernel::Kernel;
use crate::membership::member_changes::{AdmitError, MembersError};
use kelson_kernel_raft::ChangeError;

/// How long a status report waits for the leader's member list.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of a member list.
const MAX_LIST_BYTES: usize = 64 << 10;

/// All members.
pub(crate) async fn list(Shared(kernel): Shared<Kernel>, asked: QueryParams) -> HttpResult {
    asked.state(&kernel).await?;
    reply(MemberList::new(kernel.member_rows()))
}

/// The leader's member list, or the local one if the leader does not respond. Empty in a
/// single-member cluster.
pub(crate) async fn rows_for_status(kernel: &Kernel) -> Vec<MemberRow> {
    let own = kernel.member_rows();
    if own.len() < 2 {
        return Vec::new();
    }
    let Some((leader, address)) = kernel.remote_leader() else {
        return own;
    };
    let asked = async {
        let request = Request::get("/v1/members").body(Body::empty()).ok()?;
        let answer = forward_request(kernel, leader, &address, request)
            .await
            .ok()?;
        let bytes = axum::body::to_bytes(answer.into_body(), MAX_LIST_BYTES).await;
        let list: MemberList = serde_json::from_slice(&bytes.ok()?).ok()?;
        Some(list.items)
    };
    let from_leader = timeout(LEADER_TIMEOUT, asked).await.ok().flatten();
    from_leader.unwrap_or(own)
}

/// Changes the membership. Runs on the leader.
pub(crate) async fn change(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let asked: MemberRequest =
        serde_json::from_slice(&body).map_err(|error| HttpError::bad_request(error.to_string()))?;
    // Spawned, so that the change finishes and is audited even if the client disconnects. It has
    // its own timeout.
    let changed = tokio::spawn(async move { kernel.change_members(&who, asked).await }).await;
    match changed.map_err(|error| HttpError::unavailable(error.to_string()))? {
        Ok(member) => reply(MemberAnswer {
            member: member.to_string(),
        }),
        Err(MembersError::Admit(AdmitError::Refused(error))) => {
            Ok((StatusCode::CONFLICT, axum::Json(ErrorReport { error })).into_response())
        }
        Err(MembersError::Admit(AdmitError::Submit(error))) if error.is_retryable() => {
            Err(HttpError::no_leader(error.to_string()))
        }
        Err(MembersError::Admit(AdmitError::Submit(error))) => {
            Err(HttpError::unavailable(error.to_string()))
        }
        Err(error @ MembersError::InProgress(_)) => Err(HttpError::no_leader(error.to_string())),
        Err(MembersError::Change(error)) => Err(failure(&error)),
    }
}

fn failure(error: &ChangeError) -> HttpError {
    let message = error.to_string();
    match error {
        ChangeError::NotLeader { .. } | ChangeError::OutcomeUnknown { .. } => {
            HttpError::no_leader(message)
        }
        ChangeError::Stopped { .. } => HttpError::unavailable(message),
        ChangeError::IdReused { .. }
        | ChangeError::Exists { .. }
        | ChangeError::Unknown { .. }
        | ChangeError::Behind { .. }
        | ChangeError::LastVoter { .. }
        | ChangeError::NoVoter { .. }
        | ChangeError::InProgress => HttpError::new(
            StatusCode::CONFLICT,
            Code::MemberRefused,
            message,
            "see `kelson members`",
        ),
    }
}
