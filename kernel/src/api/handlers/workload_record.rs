//! Serves a workload's record, and plans its return to an earlier release.

use axum::extract::State as Shared;
use axum::http::StatusCode;
use kelson_state::lifecycle::rollback::{UndoTarget, plan_undo};
use kelson_state::report;

use crate::api::http::{HttpError, HttpResult, QueryParams, offload, reply};
use crate::api::rollback_warnings::{WithWarnings, detached_volumes};
use crate::handle::kernel::Kernel;

pub(crate) async fn get(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    let state = params.state(&kernel).await?;
    reply(report::workload_record(&state, params.object(&state)?))
}

pub(crate) async fn undo_plan(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    let target = match (params.to.as_deref().map(str::parse), params.abort) {
        (None, false) => UndoTarget::Previous,
        (None, true) => UndoTarget::Stable,
        (Some(Ok(generation)), false) => UndoTarget::Generation(generation),
        (Some(_), _) => {
            return Err(HttpError::bad_request(
                "`to` must be the number of a release, and cannot be combined with `abort`",
            ));
        }
    };
    let state = params.state(&kernel).await?;
    offload(move || {
        let object = params.object(&state)?;
        let plan = plan_undo(&state, object, target)
            .map_err(|it| HttpError::from_refusal(StatusCode::CONFLICT, it))?;
        let warnings = detached_volumes(object, plan.target.generation);
        reply(WithWarnings { plan, warnings })
    })
    .await
}
