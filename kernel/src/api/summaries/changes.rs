//! GET /v1/changes: a long poll that tells a client when to read again.
//!
//! *Guarantees:* the cursor is a log index, so it is valid on every member and across elections.
//! Each poll passes a read barrier, so a member without a quorum fails instead of looking idle.
//! *Caveats:* it reports changes in any namespace, but reveals only the index.

use std::time::Duration;

use axum::extract::State as Shared;
use kelson_model::summary::ChangeCursor;
use kelson_state::State;
use tokio::time::timeout;

use crate::api::http::{HttpResult, QueryParams, reply};
use crate::handle::kernel::Kernel;

const MAX_WAIT: Duration = Duration::from_secs(5);
const MIN_PAUSE_MS: usize = 250;
const MAX_PAUSE_MS: usize = 30_000;
/// A refresh may scan the whole state, so pausing in proportion to its size keeps a client's
/// share of the CPU constant.
const ROWS_PER_PAUSE_MS: usize = 20;

pub(crate) async fn wait(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    let current = cursor(&params.state(&kernel).await?);
    let is_same_cluster = params.cluster.is_none_or(|it| it == current.cluster);
    if !is_same_cluster || params.since != Some(current.index) {
        return reply(current);
    }
    let mut view = kernel.watch();
    match timeout(MAX_WAIT, view.wait_for(|it| it.index.0 > current.index)).await {
        Ok(Ok(state)) => reply(cursor(&state)),
        Ok(Err(_)) | Err(_) => reply(&current),
    }
}

fn cursor(state: &State) -> ChangeCursor {
    let rows = state.tasks.len() + state.objects.len() + state.agents.len();
    ChangeCursor {
        cluster: state.cluster.clone(),
        index: state.index.0,
        pause_ms: (rows / ROWS_PER_PAUSE_MS).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS) as u64,
    }
}
