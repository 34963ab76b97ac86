//! Takes each active transfer through its phases.
//!
//! *Flow*: fill all volumes as far as the running tasks allow, stop the tasks, send the final
//! difference, switch, and run the commands of a restore. *Guarantees*: an interruption is retried,
//! and resumes from what the target has. Stopped tasks wait only briefly for that: then the
//! transfer fails and they start again.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::try_join_all;
use kelson_backoff::Backoff;
use kelson_model::id::{AgentId, Index, VolumeId};
use kelson_model::quantity::Bytes;
use kelson_model::volume_transfer::TransferPhase;
use kelson_proto::StreamError;
use kelson_proto::v1::StreamFault;
use kelson_state::State;
use kelson_state::command::{AdvanceVolumes, Command};
use kelson_state::lifecycle::transfers::disruption;
use kelson_state::record::Transfer;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::fill::{Connection, Copier, fill};
use super::load::run_commands;
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::handle::throttled_watch::ThrottledWatch;

/// Bulk copies at a time, per sending or restoring agent.
const COPIES_PER_AGENT: usize = 2;
/// How long failures without progress are retried while the tasks run, and while they are stopped.
const COPY_PATIENCE: Duration = Duration::from_secs(120);
const SWITCH_PATIENCE: Duration = Duration::from_secs(10);
/// How long a move gives a Stateful to prepare a member for a drain.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// The most passes that shrink the difference before the tasks stop.
const MAX_PASSES: usize = 5;
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(2);

pub(super) type Outcome<T = ()> = Result<T, StreamError>;
type Limits = Arc<Mutex<BTreeMap<AgentId, Weak<Semaphore>>>>;

pub(crate) async fn run_transfers(leader: LeaderTerm) -> LeaderLoopResult {
    let mut view = ThrottledWatch::new(leader.watch());
    let (mut drivers, mut running, limits) = (JoinSet::new(), HashMap::new(), Limits::default());
    loop {
        for id in Vec::from_iter(view.latest().active_transfers().map(|it| it.id)) {
            running.entry(id).or_insert_with(|| {
                let driver = Driver {
                    leader: leader.clone(),
                    id,
                    limits: Arc::clone(&limits),
                    status: watch::Sender::default(),
                };
                drivers.spawn(driver.run()).id()
            });
        }
        tokio::select! {
            changed = view.changed() => if changed.is_err() { return Ok(()); },
            Some(ended) = drivers.join_next_with_id() => {
                let task = ended.map_or_else(|it| it.id(), |it| it.0);
                running.retain(|_, it| *it != task);
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

#[derive(Default)]
struct Status {
    /// The bytes done and their total.
    parts: BTreeMap<VolumeId, (Bytes, Bytes)>,
    message: String,
    /// The first failure since data was last copied.
    failing_since: Option<Instant>,
}

pub(super) struct Driver {
    pub(super) leader: LeaderTerm,
    id: Index,
    limits: Limits,
    status: watch::Sender<Status>,
}

impl Driver {
    async fn run(self) {
        if self.is_in(TransferPhase::Reverting) {
            return self.revert().await;
        }
        let reverting = self.wait_for(|_, it| (it.phase == TransferPhase::Reverting).then_some(()));
        let obstacle = self.wait_for(|state, it| state.transfer_obstacle(it));
        let failure = tokio::select! {
            outcome = self.retry() => outcome.err().map(|it| it.message),
            obstacle = obstacle => obstacle.ok(),
            _ = reverting => None,
            () = self.keep_reporting() => None,
        };
        if let Some(why) = failure.filter(|_| self.transfer().is_ok())
            && let Err(error) = self.propose(AdvanceVolumes::Fail(self.id, why)).await
        {
            tracing::warn!(transfer = self.id.0, %error, "cannot record the failure of a transfer");
        }
    }

    /// Returns to the old volumes once the tasks have exited. Until then, a new driver repeats it.
    async fn revert(&self) {
        let exited =
            self.wait_for(|state, it| state.tasks_of_slots(&it.slots).is_empty().then_some(()));
        // The agent of a stopping task may have become unreachable, so a timeout counts too.
        if !matches!(timeout(SWITCH_PATIENCE, exited).await, Ok(Err(_)))
            && let Err(error) = self
                .propose(AdvanceVolumes::Fail(self.id, String::new()))
                .await
        {
            tracing::warn!(transfer = self.id.0, %error, "cannot undo a failed restore; will retry");
        }
    }

    fn transfer(&self) -> Outcome<Arc<Transfer>> {
        self.leader
            .state()
            .active_transfer(self.id)
            .cloned()
            .ok_or_else(ended)
    }

    fn is_in(&self, phase: TransferPhase) -> bool {
        self.transfer().is_ok_and(|it| it.phase == phase)
    }

    fn is_switching(&self) -> bool {
        self.is_in(TransferPhase::Switching)
    }

    pub(super) async fn wait_for<T>(
        &self,
        find: impl Fn(&State, &Transfer) -> Option<T>,
    ) -> Outcome<T> {
        let mut view = ThrottledWatch::new(self.leader.watch());
        loop {
            let state = view.latest();
            if let Some(found) = find(&state, state.active_transfer(self.id).ok_or_else(ended)?) {
                return Ok(found);
            }
            drop(state);
            view.changed().await.map_err(StreamError::unavailable)?;
        }
    }

    async fn propose(&self, step: AdvanceVolumes) -> Outcome {
        let proposed = self.leader.propose(Command::AdvanceVolumes(step)).await;
        proposed.map(drop).map_err(StreamError::unavailable)
    }

    async fn retry(&self) -> Outcome {
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
        let mut interrupted_switch = None;
        loop {
            let error = match self.attempt().await {
                Err(error) if error.fault == StreamFault::Unavailable => error,
                outcome => return outcome,
            };
            tracing::warn!(transfer = self.id.0, %error, "a transfer was interrupted");
            let since = self
                .status
                .borrow()
                .failing_since
                .unwrap_or_else(Instant::now);
            let is_overdue = match self.is_switching() {
                true => {
                    interrupted_switch
                        .get_or_insert_with(Instant::now)
                        .elapsed()
                        >= SWITCH_PATIENCE
                }
                false => since.elapsed() >= COPY_PATIENCE,
            };
            if is_overdue {
                return Err(error);
            }
            self.status.send_modify(|it| {
                (it.failing_since, it.message) = (Some(since), format!("retrying: {error}"))
            });
            sleep(backoff.next_delay()).await;
        }
    }

    async fn attempt(&self) -> Outcome {
        if !self.transfer()?.phase.is_provisional() {
            self.copy_and_switch().await?;
        }
        let transfer = self.transfer().ok();
        let Some(transfer) = transfer.filter(|it| it.phase == TransferPhase::Loading) else {
            return Ok(());
        };
        // A mask may concern the data of several volumes, so loads come first.
        let mut parts = Vec::from_iter(&transfer.parts);
        parts.sort_by_key(|it| !it.is_loaded());
        for part in parts {
            run_commands(self, part).await?;
        }
        self.propose(AdvanceVolumes::Loaded(self.id)).await
    }

    async fn copy_and_switch(&self) -> Outcome {
        let transfer = self.transfer()?;
        let filled = try_join_all(Vec::from_iter(
            transfer.parts.iter().map(|it| fill(self, it)),
        ))
        .await?;
        let connections: Vec<Connection> = filled.into_iter().flatten().collect();
        let pass = |is_final| {
            try_join_all(Vec::from_iter(
                connections.iter().map(|it| it.pass(self, is_final)),
            ))
        };
        while !self.is_switching() {
            let handover = self.wait_for(|state, it| (!is_handing_over(state, it)).then_some(()));
            timeout(HANDOVER_TIMEOUT, handover)
                .await
                .unwrap_or(Ok(()))?;
            self.wait_for(|state, it| {
                let wait = disruption(state, it);
                self.status.send_modify(|it| {
                    (it.failing_since, it.message) = (
                        it.failing_since.filter(|_| wait.is_none()),
                        wait.clone().unwrap_or_default(),
                    )
                });
                wait.is_none().then_some(())
            })
            .await?;
            shrink(|| pass(false)).await?;
            self.report().await?;
            self.propose(AdvanceVolumes::Stop(self.id)).await?;
        }
        let exited =
            || self.wait_for(|state, it| state.tasks_of_slots(&it.slots).is_empty().then_some(()));
        loop {
            match timeout(SWITCH_PATIENCE, exited()).await {
                Ok(outcome) => break outcome?,
                // The agent of a stopping task may have become unreachable.
                Err(_) => self.propose(AdvanceVolumes::Stop(self.id)).await?,
            }
        }
        pass(true).await?;
        self.propose(AdvanceVolumes::Switch(self.id)).await
    }

    /// Waits for an agent's turn to copy, unless tasks are stopped meanwhile.
    pub(super) async fn permit(&self, agent: AgentId) -> Option<OwnedSemaphorePermit> {
        if self.is_switching() {
            return None;
        }
        let limit = {
            let mut limits = self.limits.lock();
            let limit = limits
                .get(&agent)
                .and_then(Weak::upgrade)
                .unwrap_or_else(|| Arc::new(Semaphore::new(COPIES_PER_AGENT)));
            limits.insert(agent, Arc::downgrade(&limit));
            limit
        };
        if limit.available_permits() == 0 {
            self.status
                .send_modify(|it| it.message = format!("queued behind other copies of {agent}"));
        }
        limit.acquire_owned().await.ok()
    }

    pub(super) fn set_message(&self, message: String) {
        self.status.send_modify(|it| it.message = message);
    }

    /// Writes the progress to the log if it has changed.
    async fn report(&self) -> Outcome {
        let (progress, message) = {
            let status = self.status.borrow();
            let sum = |of: fn(&(Bytes, Bytes)) -> u64| {
                Bytes(status.parts.values().map(of).fold(0, u64::saturating_add))
            };
            (
                (sum(|it| it.0.0), sum(|it| it.1.0)),
                kelson_model::text::message(&status.message),
            )
        };
        let known = self.transfer()?;
        if (known.progress, &known.message) == (progress, &message) {
            return Ok(());
        }
        self.propose(AdvanceVolumes::Report(self.id, progress, message))
            .await
    }

    async fn keep_reporting(&self) {
        loop {
            sleep(REPORT_INTERVAL).await;
            if let Err(error) = self.report().await {
                tracing::debug!(transfer = self.id.0, %error, "cannot record the progress of a transfer");
            }
        }
    }
}

impl Copier for Driver {
    fn leader(&self) -> &LeaderTerm {
        &self.leader
    }

    fn record_progress(&self, volume: VolumeId, done: Bytes, total: Bytes) {
        self.status.send_modify(|status| {
            let known = status.parts.entry(volume).or_insert((Bytes(0), total));
            if done > known.0 {
                (*known, status.failing_since) = ((done, total), None);
            }
            status.message.clear();
        });
    }
}

/// Repeats a pass as long as that makes it much shorter.
pub(super) async fn shrink<T, F: Future<Output = Outcome<T>>>(pass: impl Fn() -> F) -> Outcome {
    let mut previous = Duration::MAX;
    for _ in 0..MAX_PASSES {
        let started = Instant::now();
        pass().await?;
        if started.elapsed() > previous / 4 * 3 {
            break;
        }
        previous = started.elapsed();
    }
    Ok(())
}

/// Whether a moving member of a draining node is still the primary of others, or runs a step such
/// as `beforeStop`. A small volume is copied sooner than those end.
fn is_handing_over(state: &State, transfer: &Transfer) -> bool {
    let mut sources = transfer
        .moved()
        .filter_map(|it| state.agents.get(&state.volumes.get(&it)?.agent));
    sources.any(|it| it.drain.is_some())
        && state
            .tasks_of_slots(&transfer.slots)
            .into_iter()
            .any(|task| {
                let mut groups = state.slot_groups(task.object()).into_iter().flatten();
                let goal = state
                    .objects
                    .get(task.object())
                    .and_then(|it| it.spec.pointer(&format!("/tasks/{}/goal", task.template())));
                goal.is_some_and(|it| it == "finish")
                    || state.has_role(task, "primary")
                        && groups.any(|it| it.contains(&task.slot()) && it.len() > 1)
            })
}

pub(super) fn ended() -> StreamError {
    StreamError::failed("the transfer has ended")
}
