//! Syncs the local blob store with the state's records, and garbage-collects both.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kelson_model::id::Digest;
use kelson_model::time::ClusterTime;
use kelson_state::State;
use kelson_state::command::{Command, ForgetBlobs, RecordBlobs};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use crate::handle::kernel::Kernel;
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::handle::throttled_watch::ThrottledWatch;
use kelson_kernel_runtime::blocking::blocking;

/// Interval between garbage collections.
const GC_INTERVAL: Duration = Duration::from_secs(600);
/// Grace period for an unrecorded blob, whose record may be about to be committed.
const GC_GRACE: Duration = Duration::from_secs(600);
/// Delay before retrying failed fetches.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Watchdog deadline for one pass.
const FETCH_DEADLINE: Duration = Duration::from_secs(300);
/// Concurrent background fetches. It is low, to leave permits for on-demand fetches.
const CONCURRENCY: usize = 2;

/// Keeps the recorded blobs on this member until the log stops.
///
/// *Flow:* missing blobs are fetched whenever the records change, and unrecorded ones are deleted
/// periodically. *Guarantees:* nothing is deleted if it was used recently or this member may be
/// lagging. *Caveats:* failed fetches are logged and retried.
pub async fn run_blob_sync(kernel: Kernel) {
    let watchdog = kernel.watchdog().register("blobs");
    let mut view = ThrottledWatch::new(kernel.watch());
    let mut known = State::default().blobs.clone();
    let mut missing: BTreeSet<Digest> = BTreeSet::new();
    let mut sweep_at = Instant::now() + GC_INTERVAL;
    loop {
        let records = view.latest().blobs.clone();
        if !records.ptr_eq(&known) {
            let new = records.keys().filter(|digest| !known.contains_key(*digest));
            missing.extend(new.filter(|digest| !kernel.blobs().has(digest)).cloned());
            missing.retain(|digest| records.contains_key(digest));
            known = records;
        }
        if !missing.is_empty() {
            watchdog.working(&format!("fetches {} blobs", missing.len()), FETCH_DEADLINE);
            missing = fetch_all(&kernel, missing).await;
        }
        if Instant::now() >= sweep_at {
            watchdog.working("looks for blobs that are not needed", FETCH_DEADLINE);
            sweep(&kernel).await;
            sweep_at = Instant::now() + GC_INTERVAL;
        }
        watchdog.waiting("for a change", Some(GC_INTERVAL.saturating_mul(2)));
        if missing.is_empty() {
            tokio::select! {
                changed = view.changed() => if changed.is_err() { return },
                () = sleep_until(sweep_at) => {}
            }
        } else {
            sleep(RETRY_DELAY).await;
            if view.has_stopped() {
                return;
            }
        }
    }
}

/// Fetches blobs and returns those that are still missing.
async fn fetch_all(kernel: &Kernel, missing: BTreeSet<Digest>) -> BTreeSet<Digest> {
    let fetches = stream::iter(missing).map(|digest| async move {
        match kernel.fetch_blob(&digest, None).await {
            Ok(()) => None,
            Err(error) => {
                warn!(%error, "retrying a blob download");
                Some(digest)
            }
        }
    });
    let left = fetches.buffer_unordered(CONCURRENCY);
    left.filter_map(std::future::ready).collect().await
}

/// Deletes blobs that the current state neither records nor references.
async fn sweep(kernel: &Kernel) {
    // A lagging member may not know all records.
    if let Err(error) = kernel.member().read_barrier().await {
        info!(%error, "skipping blob garbage collection");
        return;
    }
    let (state, blobs) = (kernel.state(), kernel.blobs().clone());
    let swept = blocking(move || {
        let referenced = state.referenced_blobs();
        let is_wanted =
            |digest: &Digest| state.blobs.contains_key(digest) || referenced.contains(digest);
        blobs.sweep(GC_GRACE, is_wanted)
    });
    match swept.await {
        Ok(Ok(0)) => {}
        Ok(Ok(removed)) => info!(removed, "removed unreferenced blobs"),
        Ok(Err(error)) => warn!(%error, "cannot list blobs for garbage collection"),
        Err(error) => warn!(%error, "blob garbage collection failed"),
    }
}

/// The leader loop that reconciles blob records with references.
///
/// It periodically removes unreferenced records. A referenced blob without a record, as in a
/// cluster that predates records, gets one once a quorum holds it.
pub(crate) async fn run_blob_records(kernel: LeaderTerm) -> LeaderLoopResult {
    let watchdog = kernel.watchdog().register("blob records");
    loop {
        watchdog.working("looks through the blobs", FETCH_DEADLINE);
        let state = kernel.state();
        let now = kernel.now();
        let Ok(found) = blocking(move || RecordDiff::compute(&state, now)).await else {
            return Ok(());
        };
        for part in found.unreferenced.chunks(RecordBlobs::MAX_PER_ENTRY) {
            let blobs = part.to_vec();
            let forgotten = kernel.propose(Command::ForgetBlobs(ForgetBlobs { blobs }));
            if let Err(error) = forgotten.await {
                warn!(%error, "cannot remove unreferenced blobs yet");
            }
        }
        for digest in found.unrecorded {
            if let Err(error) = record(&kernel, &digest).await {
                warn!(%digest, error, "a referenced blob has no record yet");
            }
        }
        watchdog.waiting("for its next look", Some(GC_INTERVAL.saturating_mul(2)));
        sleep(GC_INTERVAL).await;
    }
}

/// The differences between blob records and references.
struct RecordDiff {
    /// Unreferenced and past the retention period.
    unreferenced: Vec<Digest>,
    /// Referenced but not recorded.
    unrecorded: Vec<Digest>,
}

impl RecordDiff {
    fn compute(state: &State, now: ClusterTime) -> Self {
        let referenced = state.referenced_blobs();
        let old = state.blobs.iter().filter(|(digest, record)| {
            now.since(record.since) >= ForgetBlobs::GRACE_PERIOD && !referenced.contains(*digest)
        });
        let unreferenced = old.map(|(digest, _)| digest.clone()).collect();
        let unrecorded = referenced.into_iter();
        Self {
            unreferenced,
            unrecorded: unrecorded
                .filter(|digest| !state.blobs.contains_key(digest))
                .collect(),
        }
    }
}

async fn record(kernel: &Kernel, digest: &Digest) -> Result<(), String> {
    let file = kernel.open_local_blob(digest).await;
    let file = file.map_err(|error| error.to_string())?;
    let size = file.metadata().map_err(|error| error.to_string())?.len();
    let replicated = kernel.replicate_blob(digest).await;
    replicated.map_err(|error| error.to_string())?;
    let recorded = kernel.record_blobs(vec![(digest.clone(), size)]).await;
    recorded.map_err(|error| error.to_string())
}
