//! The scheduling loop: plans rounds, runs turns in the sandbox and proposes their outcomes.
//!
//! *Flow:* a round is planned on a state change, a finished turn, a wake-up or an explicit request.
//! Turns run in a pool sized to the CPU count, and each is proposed when it finishes. Failing seats
//! have a pool of their own. *Guarantees:* no healthy seat waits for a failing one. An aborted,
//! lost or rejected turn has no effect: its instance is dropped and its changes are delivered
//! again. A no-op outcome writes no entry. The loop exits only when the log stops. *Assumes:* this
//! member is the leader, and proposals are fenced by its term. *Caveats:* large turns are proposed
//! serially, to bound head-of-line blocking in the log. A queued turn sees the state from when it
//! was planned. A seat's first turn waits for its component to load.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::framework::LogLevel;
use kelson_model::id::Digest;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{SchedulerHost, SeatId, TurnError, TurnOutcome};
use kelson_scheduling::framework_failure_status::failure_update;
use kelson_scheduling::isolation::{Symptom, diagnose};
use kelson_scheduling::round::{PlannedTurn, RoundMemory, SeatBackoff, is_no_op, plan_round};
use kelson_state::command::{Command, EndProbation};
use kelson_state::record::MAX_STRIKES;
use kelson_state::{Reply, State};
use parking_lot::MutexGuard;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::{Instrument, info_span, warn};

use crate::handle::kernel::Kernel;
use crate::handle::leader_term::LeaderTerm;
use crate::handle::proposals::SubmitError;
use crate::metrics::{Metrics, Stopwatch};
use kelson_kernel_raft::ProposeError;
use kelson_kernel_runtime::blocking::{blocking, blocking_in_background};
use kelson_kernel_runtime::watchdog::WatchdogHandle;

/// Longest sleep without a wake-up; a round that finds nothing costs microseconds.
const MAX_IDLE: Duration = Duration::from_secs(30);
/// Watchdog deadline for planning a round or missing a wake-up.
const WATCHDOG_DEADLINE: Duration = Duration::from_secs(10);
/// Bounds of the exponential backoff after a failed proposal.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Maximum proposed but unapplied operations, since leases, attaches and user requests queue behind
/// them. A larger turn is proposed alone.
const MAX_IN_FLIGHT_OPERATIONS: u32 = 2000;
/// A turn with no more operations than this waits for no other.
const SMALL_TURN_OPERATIONS: u32 = 16;
/// Failing seats run on at most one in this many cores.
const FAILING_SHARE: usize = 4;

/// Concurrency limits shared by all turns.
struct TurnPool {
    /// One permit per running turn of a healthy seat.
    permits: Arc<Semaphore>,
    /// The same for seats whose last turn was aborted, which often use their whole budget.
    failing: Arc<Semaphore>,
    /// See [`MAX_IN_FLIGHT_OPERATIONS`].
    operations: Semaphore,
    /// One diagnosis runs at a time, outside `permits`, so that no other seat's turn waits for it.
    diagnoses: Semaphore,
}

impl TurnPool {
    fn new(permits: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(permits)),
            failing: Arc::new(Semaphore::new(permits.div_ceil(FAILING_SHARE))),
            operations: Semaphore::new(MAX_IN_FLIGHT_OPERATIONS as usize),
            diagnoses: Semaphore::new(1),
        }
    }

    /// Waits until so many operations may be proposed.
    async fn admit(&self, operations: usize) -> Option<SemaphorePermit<'_>> {
        let count = u32::try_from(operations).unwrap_or(u32::MAX);
        if count <= SMALL_TURN_OPERATIONS {
            return None;
        }
        self.operations
            .acquire_many(count.min(MAX_IN_FLIGHT_OPERATIONS))
            .await
            .ok()
    }
}

/// What the loop needs of a kernel.
pub(crate) trait RoundContext: Clone + Send + Sync + 'static {
    /// Sees every published state, the newest only where it is slow.
    fn watch(&self) -> watch::Receiver<State>;
    /// Watches explicit requests for a round.
    fn watch_round_requests(&self) -> watch::Receiver<u64>;
    /// Cluster time.
    fn now(&self) -> ClusterTime;
    /// Locks the state kept between rounds. Hold the lock only briefly.
    fn memory(&self) -> MutexGuard<'_, RoundMemory>;
    /// The sandbox of the schedulers.
    fn host(&self) -> &Arc<dyn SchedulerHost>;
    /// The components that have finished loading. Each addition requests a round.
    fn components(&self) -> Arc<BTreeSet<Digest>>;
    /// The metrics to record to.
    fn metrics(&self) -> &Metrics;
    /// Proposes a command and waits until it is applied and published.
    fn propose(&self, command: Command) -> impl Future<Output = Result<Reply, SubmitError>> + Send;
}

impl RoundContext for LeaderTerm {
    fn watch(&self) -> watch::Receiver<State> {
        Kernel::watch(self)
    }
    fn watch_round_requests(&self) -> watch::Receiver<u64> {
        Kernel::watch_round_requests(self)
    }
    fn now(&self) -> ClusterTime {
        Kernel::now(self)
    }
    fn memory(&self) -> MutexGuard<'_, RoundMemory> {
        Kernel::memory(self)
    }
    fn host(&self) -> &Arc<dyn SchedulerHost> {
        Kernel::host(self)
    }
    fn components(&self) -> Arc<BTreeSet<Digest>> {
        Kernel::components(self)
    }
    fn metrics(&self) -> &Metrics {
        Kernel::metrics(self)
    }
    async fn propose(&self, command: Command) -> Result<Reply, SubmitError> {
        LeaderTerm::propose(self, command).await
    }
}

/// Runs rounds while this member leads; returns when the log has stopped.
pub async fn run_rounds(kernel: LeaderTerm) {
    super::clock_skew::await_epoch(&kernel).await;
    let watchdog = kernel.watchdog().register("rounds");
    let permits = std::thread::available_parallelism().map_or(2, usize::from);
    run_rounds_on(kernel, watchdog, permits).await;
}

/// Runs rounds with at most this many turns at a time.
pub(crate) async fn run_rounds_on(
    context: impl RoundContext,
    watchdog: WatchdogHandle,
    permits: usize,
) {
    let mut view = context.watch();
    let mut requests = context.watch_round_requests();
    let pool = Arc::new(TurnPool::new(permits));
    let mut turns: JoinSet<Result<(), SubmitError>> = JoinSet::new();
    let mut backoff = Backoff::default();
    loop {
        watchdog.working("plans a round", WATCHDOG_DEADLINE);
        let sleep_for = match backoff.until() {
            Some(until) => until.saturating_duration_since(Instant::now()),
            None => begin_round(&context, &mut view, &pool, &mut turns),
        };
        let waits = match turns.len() {
            0 => "for a change or a wake-up".to_owned(),
            count => format!("for {count} turns in progress, a change or a wake-up"),
        };
        watchdog.waiting(waits, Some(sleep_for + WATCHDOG_DEADLINE));
        tokio::select! {
            changed = view.changed() => if changed.is_err() { return },
            _ = requests.changed() => {}
            Some(ended) = turns.join_next(), if !turns.is_empty() => {
                let mut ended = Some(ended);
                while let Some(result) = ended {
                    if backoff.note(result.unwrap_or(Ok(()))).is_err() {
                        return;
                    }
                    ended = turns.try_join_next();
                }
            }
            () = sleep(sleep_for) => {}
        }
    }
}

/// Plans a round and starts its turns. Returns the time until the next wake-up.
fn begin_round(
    context: &impl RoundContext,
    view: &mut watch::Receiver<State>,
    pool: &Arc<TurnPool>,
    turns: &mut JoinSet<Result<(), SubmitError>>,
) -> Duration {
    let since = Stopwatch::start();
    let (round, failing, now) = {
        // Read the state under the lock, so that it is at least as new as the memory's finished
        // turns.
        let mut memory = context.memory();
        let state = view.borrow_and_update().clone();
        memory.set_loaded_components(context.components());
        let now = context.now();
        let round = plan_round(&state, &mut memory, now);
        let is_failing = |it: &PlannedTurn| memory.failing(&state, &it.request.seat).is_some();
        let failing = Vec::from_iter(round.turns.iter().map(is_failing));
        (round, failing, now)
    };
    context.metrics().record_round(since);
    for seat in &round.stale_instances {
        context.host().drop_instance(seat);
    }
    for (turn, is_failing) in round.turns.into_iter().zip(failing) {
        let span = info_span!("turn", seat = %turn.request.seat, turn = turn.request.turn_no);
        turns.spawn(run_turn(context.clone(), Arc::clone(pool), turn, is_failing).instrument(span));
    }
    let until = |at: ClusterTime| Duration::from_millis(at.since(now).0);
    round.wake_at.map_or(MAX_IDLE, until).min(MAX_IDLE)
}

/// Exponential backoff after failed proposals.
#[derive(Default)]
struct Backoff {
    pause: Duration,
    until: Option<Instant>,
}

impl Backoff {
    /// The end of the current backoff, if any.
    fn until(&mut self) -> Option<Instant> {
        self.until = self.until.filter(|until| *until > Instant::now());
        self.until
    }

    /// Notes how a turn ended.
    ///
    /// # Errors
    /// The log has stopped.
    fn note(&mut self, ended: Result<(), SubmitError>) -> Result<(), ()> {
        match ended {
            Ok(()) => {
                *self = Self::default();
                Ok(())
            }
            Err(SubmitError::Propose(ProposeError::Stopped { reason })) => {
                warn!(%reason, "the log has stopped; stopping scheduling rounds");
                Err(())
            }
            Err(error) => {
                self.pause = (self.pause * 2).clamp(MIN_BACKOFF, MAX_BACKOFF);
                self.until = Some(Instant::now() + self.pause);
                warn!(%error, pause = ?self.pause, "cannot commit a turn; retrying");
                Ok(())
            }
        }
    }
}

/// Runs one turn in the sandbox and handles its outcome.
async fn run_turn<G: RoundContext>(
    context: G,
    pool: Arc<TurnPool>,
    turn: PlannedTurn,
    is_failing: bool,
) -> Result<(), SubmitError> {
    let turn = Arc::new(turn);
    let permits = if is_failing {
        &pool.failing
    } else {
        &pool.permits
    };
    let permit = Arc::clone(permits).acquire_owned().await;
    let (running, host) = (Arc::clone(&turn), Arc::clone(context.host()));
    let span = tracing::Span::current();
    let metrics = context.metrics().clone();
    let call = move || {
        let _entered = span.enter();
        let since = Stopwatch::start();
        let result = host.turn(&running.request);
        metrics.record_turn(since);
        drop(permit);
        result
    };
    let result = match is_failing {
        true => blocking_in_background(call).await,
        false => blocking(call).await,
    };
    let result = result.unwrap_or_else(|error| {
        Err(TurnError::Trapped {
            call: "turn",
            message: format!("the sandbox itself failed: {error}"),
        })
    });
    let symptom = Symptom::detect(&turn, &result, &context.memory());
    if let Some(symptom) = symptom
        && isolate(&context, &pool, &turn, symptom).await?
    {
        return Ok(());
    }
    let operations = result.as_ref().map_or(0, |it| it.operations.len());
    let _admitted = pool.admit(operations).await;
    commit_turn(&context, &turn, result).await?;
    let state = context.watch().borrow().clone();
    let update = failure_update(&state, &context.memory(), &turn.request.seat);
    if let Some(update) = update {
        context.propose(Command::FailFramework(update)).await?;
    }
    Ok(())
}

/// Isolates the workload that causes a symptom, if there is one, and has the turn repeated without
/// it. Returns whether it did.
async fn isolate(
    context: &impl RoundContext,
    pool: &TurnPool,
    turn: &Arc<PlannedTurn>,
    symptom: Symptom,
) -> Result<bool, SubmitError> {
    let (probed, host) = (Arc::clone(turn), Arc::clone(context.host()));
    let found = {
        let _permit = pool.diagnoses.acquire().await;
        blocking(move || diagnose(host.as_ref(), &probed, symptom)).await
    };
    let found = found.inspect_err(|error| warn!(%error, "cannot diagnose the failed turn"));
    let Ok(Some(command)) = found else {
        return Ok(false);
    };
    let error = command.failure.as_ref().map(|it| it.error.as_str());
    warn!(workload = %command.workload, error, "isolating a workload that its scheduler fails on");
    let reply = context.propose(Command::IsolateWorkload(command)).await;
    if matches!(reply, Ok(Reply::Refused(_)) | Err(_)) {
        warn!(?reply, "the workload was not isolated");
    }
    // Even then the turn must not commit: the entry may be applied later and hold its messages.
    context.metrics().record_turn_outcome("void");
    context.host().drop_instance(&turn.request.seat);
    context.memory().turn_lost(turn);
    reply.map(|_| true)
}

/// Commits a turn, or ensures that it has no effect.
async fn commit_turn(
    context: &impl RoundContext,
    turn: &PlannedTurn,
    result: Result<TurnOutcome, TurnError>,
) -> Result<(), SubmitError> {
    let seat = &turn.request.seat;
    let result = result.and_then(|outcome| {
        let state = context.watch().borrow().clone();
        // A turn of a replaced component is discarded, which does not count as a failure.
        if is_active(&state, turn) {
            state.check_against_dry_run(seat, &outcome.operations)?;
        }
        Ok(outcome)
    });
    let outcome = match result {
        Ok(outcome) => outcome,
        Err(fault) if context.components().contains(&turn.request.component) => {
            return abort_turn(context, turn, &fault).await;
        }
        Err(_) => {
            // The component was replaced and unloaded.
            discard_turn(context, turn);
            return Ok(());
        }
    };
    for (level, line) in &outcome.log {
        match level {
            LogLevel::Debug => tracing::debug!(target: "scheduler", %seat, "{line}"),
            LogLevel::Info => tracing::info!(target: "scheduler", %seat, "{line}"),
            LogLevel::Warn => tracing::warn!(target: "scheduler", %seat, "{line}"),
            LogLevel::Error => tracing::error!(target: "scheduler", %seat, "{line}"),
        }
    }
    let is_full = outcome.is_full;
    let command = {
        let mut memory = context.memory();
        memory.record_outcome(turn, &outcome);
        let state = context.watch().borrow().clone();
        if is_no_op(&state, seat, &outcome, turn.request.now) {
            memory.turn_succeeded(turn, &state);
            context.metrics().record_turn_outcome("quiet");
            return Ok(());
        }
        turn.commit(outcome, &memory)
    };
    match context.propose(command).await {
        Ok(reply @ Reply::Counted { .. }) => {
            context.metrics().record_turn_outcome("counted");
            {
                let mut memory = context.memory();
                let state = context.watch().borrow().clone();
                memory.turn_committed(turn, &state, is_full, &reply, context.now());
            }
            match is_full {
                true => roll_back_if_failing(context, seat).await,
                false => Ok(()),
            }
        }
        Ok(reply) => {
            warn!(?reply, "the turn was discarded");
            discard_turn(context, turn);
            Ok(())
        }
        // An oversized or unsupported entry would fail again on retry.
        Err(
            error @ (SubmitError::Propose(ProposeError::TooLarge { .. }) | SubmitError::Codec(_)),
        ) => {
            let message = error.to_string();
            abort_turn(context, turn, &TurnError::Malformed { message }).await
        }
        Err(error) => {
            discard_turn(context, turn);
            Err(error)
        }
    }
}

fn is_active(state: &State, turn: &PlannedTurn) -> bool {
    let framework = state.frameworks.get(&turn.request.seat.framework);
    framework.is_some_and(|it| it.component.as_ref() == Some(&turn.request.component))
}

async fn abort_turn(
    context: &impl RoundContext,
    turn: &PlannedTurn,
    fault: &TurnError,
) -> Result<(), SubmitError> {
    warn!(%fault, "the turn was aborted");
    context.metrics().record_turn_outcome("void");
    context.host().drop_instance(&turn.request.seat);
    let now = context.now();
    context.memory().turn_aborted(turn, fault, now);
    roll_back_if_failing(context, &turn.request.seat).await
}

/// Rolls back a component on probation that has failed too often in this seat.
async fn roll_back_if_failing(
    context: &impl RoundContext,
    seat: &SeatId,
) -> Result<(), SubmitError> {
    let state = context.watch().borrow().clone();
    let probation = state.probations.get(&seat.framework);
    let Some(probation) = probation.filter(|it| it.counts_failures_in(&seat.namespace)) else {
        return Ok(());
    };
    let failing = context.memory().failing(&state, seat).cloned();
    let Some(SeatBackoff {
        strikes,
        error: fault,
        ..
    }) = failing.filter(|it| it.strikes >= MAX_STRIKES)
    else {
        return Ok(());
    };
    let failure =
        format!("{strikes} consecutive turns of {seat} were aborted during its probation: {fault}");
    let end = EndProbation {
        key: seat.framework.clone(),
        since: probation.since,
        failure: Some(kelson_model::text::message(&failure)),
    };
    context.propose(Command::EndProbation(end)).await.map(drop)
}

fn discard_turn(context: &impl RoundContext, turn: &PlannedTurn) {
    context.metrics().record_turn_outcome("lost");
    context.host().drop_instance(&turn.request.seat);
    context.memory().turn_lost(turn);
}

#[cfg(test)]
#[path = "rounds_tests.rs"]
mod tests;
