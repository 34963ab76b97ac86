//! Serves `GET /v1/pools`, and the same figures to `/metrics`.
//!
//! They are computed only on request, at a low priority, and reused so that this takes about a
//! twentieth of one core.

use std::time::{Duration, Instant};

use axum::extract::State as Shared;
use kelson_model::pool::{AGENT_POOL, PoolSize};
use kelson_model::view::List;
use kelson_scheduling::preview::Fork;
use kelson_scheduling::preview::pool_sizes::pool_sizes;
use tokio::time::timeout_at;

use super::previews::run_on_thread;
use crate::api::http::{HttpError, HttpResult, reply};
use crate::api::read_consistency::{self, ReadConsistency};
use crate::handle::kernel::Kernel;

/// How long a scrape waits for new figures before it takes the previous ones.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn list(Shared(kernel): Shared<Kernel>) -> HttpResult {
    read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    reply(List::new("PoolSizeList", current(&kernel).await?))
}

/// The sizes for a scrape of the leader.
pub(super) async fn for_scrape(kernel: &Kernel) -> Vec<PoolSize> {
    let (cache, own) = (kernel.metrics().pools(), kernel.clone());
    let deadline = tokio::time::Instant::now() + SCRAPE_TIMEOUT;
    // Scrapes must not queue up behind a slow computation.
    let is_busy = timeout_at(deadline, cache.computing.acquire())
        .await
        .is_err();
    if is_busy {
        return cache.recent().unwrap_or_default();
    }
    // A slow computation outlives this scrape and serves the next. The preview timeout bounds it.
    let computing = tokio::spawn(async move {
        let sizes = current(&own).await;
        sizes.inspect_err(|error| {
            let error = error.message();
            tracing::warn!(error, "cannot compute the sizes of the pools");
        })
    });
    match timeout_at(deadline, computing).await {
        Ok(Ok(Ok(sizes))) => sizes,
        Ok(Ok(Err(_)) | Err(_)) | Err(_) => cache.recent().unwrap_or_default(),
    }
}

async fn current(kernel: &Kernel) -> Result<Vec<PoolSize>, HttpError> {
    if kernel.state().objects_of_kind(AGENT_POOL).next().is_none() {
        return Ok(Vec::new());
    }
    super::frameworks::wait_for_built_ins(kernel).await?;
    let cache = kernel.metrics().pools();
    let _permit = cache.computing.acquire().await;
    if let Some(sizes) = cache.fresh() {
        return Ok(sizes);
    }
    let (started, own) = (Instant::now(), kernel.clone());
    let sizes = run_on_thread(true, move |is_cancelled| {
        let fork = Fork::new(&own.state(), own.now(), own.wall());
        pool_sizes(fork, own.host().as_ref(), is_cancelled)
    });
    let sizes = sizes.await?;
    cache.store(sizes.clone(), started.elapsed());
    Ok(sizes)
}
