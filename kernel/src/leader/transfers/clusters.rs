//! Copies the volumes of an Environment that moves between clusters, on either side.
//!
//! *Flow*: the target opens its receivers and publishes them as an attempt. The source answers with
//! its senders, copies in passes, stops the tasks and sends the final pass. The target then records
//! that it is prepared. The loop in `leader/clusters.rs` takes all other steps.
//!
//! *Guarantees*: while the tasks run, an interruption begins a new attempt, which resumes from what
//! the target has. Once they are stopped, any failure of the source aborts the move.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use kelson_backoff::Backoff;
use kelson_model::cluster_move::{Arrival, Departure, DeparturePhase, Link, LinkEnd};
use kelson_model::id::{Index, VolumeId};
use kelson_model::quantity::Bytes;
use kelson_model::volume_transfer::{TransferOrder, TransferReport};
use kelson_proto::StreamError;
use kelson_proto::v1::StreamFault;
use kelson_state::State;
use kelson_state::clusters::{Readings, arriving_stores, departure_of, ready_revision, target_of};
use kelson_state::command::{Command, MoveStep, UpdateOwnership};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use super::driver::{Outcome, REPORT_INTERVAL, ended, shrink};
use super::fill::{Copier, Side, receive_order, unexpected};
use crate::handle::leader_term::LeaderTerm;
use crate::handle::throttled_watch::ThrottledWatch;
use crate::network::ingress::import_certificates;

/// How many attempts in a row may fail, which takes about two minutes.
const MAX_FAILURES: u32 = 32;
/// The same while nothing has been copied, so that a closed port is reported soon.
const MAX_FIRST_FAILURES: u32 = 5;
/// How long stopped tasks wait for the target to report that it is prepared.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(10);

/// This cluster's part in a move, with the log entry that began it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Source(Index),
    Target(Index),
}

/// The copies that this leader drives.
#[derive(Default)]
pub(crate) struct ClusterCopies {
    running: BTreeMap<(String, Part), AbortHandle>,
    tasks: JoinSet<()>,
}

impl ClusterCopies {
    /// Starts the copies that the state asks for, and ends all others.
    pub(crate) fn follow(
        &mut self,
        leader: &LeaderTerm,
        state: &State,
        readings: &watch::Sender<Readings>,
    ) {
        while let Some(outcome) = self.tasks.try_join_next() {
            if outcome.is_err_and(|it| it.is_panic()) {
                tracing::error!("the copy of a move between clusters has panicked; will retry");
            }
        }
        self.running.retain(|(source, part), task| {
            if part_in(state, source) != Some(*part) {
                task.abort();
                return false;
            }
            !task.is_finished()
        });
        for source in state.sources.keys() {
            let Some(part) = part_in(state, source) else {
                continue;
            };
            let entry = self.running.entry((source.clone(), part));
            entry.or_insert_with(|| {
                let mover = Mover {
                    leader: leader.clone(),
                    source: source.clone(),
                    readings: readings.subscribe(),
                    progress: Mutex::default(),
                    failures: AtomicU32::new(0),
                };
                self.tasks.spawn(mover.run(part))
            });
        }
    }
}

fn part_in(state: &State, source: &str) -> Option<Part> {
    let ownership = state.ownership(source)?;
    let departure = ownership.departure.as_ref();
    let departure = departure.filter(|it| it.is_active() && it.phase != DeparturePhase::Offered);
    let arrival = ownership.arrival.as_ref().filter(|it| !it.is_prepared);
    (departure.map(|it| Part::Source(it.id))).or(arrival.map(|it| Part::Target(it.since)))
}

struct Mover {
    leader: LeaderTerm,
    source: String,
    readings: watch::Receiver<Readings>,
    /// The bytes done and their total.
    progress: Mutex<BTreeMap<VolumeId, (Bytes, Bytes)>>,
    /// The attempts that have failed since the last progress.
    failures: AtomicU32,
}

impl Copier for Mover {
    fn leader(&self) -> &LeaderTerm {
        &self.leader
    }

    fn record_progress(&self, volume: VolumeId, done: Bytes, total: Bytes) {
        let mut progress = self.progress.lock();
        let known = progress.entry(volume).or_insert((Bytes(0), total));
        if done > known.0 {
            *known = (done, total);
            self.failures.store(0, Ordering::Relaxed);
        }
    }
}

impl Mover {
    async fn run(self, part: Part) {
        let step = match (part, self.retry(part).await) {
            (Part::Source(_), Ok(())) => return,
            (Part::Source(id), Err(error)) => MoveStep::Abort(id, error.message),
            (Part::Target(since), Ok(())) => MoveStep::Prepare(since),
            (Part::Target(since), Err(error)) => MoveStep::Reject(since, error.message),
        };
        if let Err(error) = self.propose(step).await {
            tracing::warn!(source = self.source, %error, "cannot record the end of a copy");
        }
    }

    async fn retry(&self, part: Part) -> Outcome {
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
        loop {
            let outcome = match part {
                Part::Source(id) => self.send(id).await,
                Part::Target(since) => self.receive(since).await,
            };
            let error = match outcome {
                Err(error) if error.fault == StreamFault::Unavailable => error,
                outcome => return outcome,
            };
            tracing::warn!(source = self.source, %error, "a copy between clusters was interrupted");
            let limit = match self.departure() {
                Ok(it) if it.phase == DeparturePhase::Stopping => 0,
                Ok(it) if it.progress.1 == 0 => MAX_FIRST_FAILURES,
                Ok(_) | Err(_) => MAX_FAILURES,
            };
            if self.failures.fetch_add(1, Ordering::Relaxed) >= limit {
                return Err(error);
            }
            sleep(backoff.next_delay()).await;
        }
    }

    async fn propose(&self, step: MoveStep) -> Outcome {
        let steps = vec![(self.source.clone(), step.into())];
        let command = Command::UpdateOwnership(UpdateOwnership { steps });
        let proposed = self.leader.propose(command).await;
        proposed.map(drop).map_err(StreamError::unavailable)
    }

    async fn wait_for<T>(&self, find: impl Fn(&State, &Readings) -> Option<T>) -> Outcome<T> {
        let mut view = ThrottledWatch::new(self.leader.watch());
        let mut readings = self.readings.clone();
        loop {
            let found = find(&view.latest(), &readings.borrow_and_update());
            if let Some(found) = found {
                return Ok(found);
            }
            let changed = tokio::select! {
                changed = view.changed() => changed,
                changed = readings.changed() => changed,
            };
            changed.map_err(StreamError::unavailable)?;
        }
    }

    fn departure(&self) -> Outcome<Departure> {
        let state = self.leader.state();
        let ownership = state.ownership(&self.source).ok_or_else(ended)?;
        ownership.departure.clone().ok_or_else(ended)
    }

    /// One attempt of the source. It succeeds when the move has ended, in either way.
    async fn send(&self, id: Index) -> Outcome {
        let source = self.source.as_str();
        // An earlier leader's final pass may have been complete. Its connections are gone.
        if self.departure()?.phase == DeparturePhase::Copying {
            let link_in = |state: &State, readings: &Readings| {
                target_of(state, readings, source)?.1.link.clone()
            };
            let link = self.wait_for(link_in).await?;
            let replaced = self.wait_for(|state, readings| {
                link_in(state, readings).filter(|it| it.attempt != link.attempt)
            });
            let senders = tokio::select! {
                senders = self.copy_and_stop(id, &link) => senders?,
                _ = replaced => return Err(StreamError::unavailable("the target has reconnected")),
                never = self.keep_reporting(id) => match never {},
            };
            self.wait_for(|state, _| {
                let mut live = state.live_tasks_of_source(source);
                live.next().is_none().then_some(())
            })
            .await?;
            self.pass(&senders, true).await?;
        }
        let end = self.wait_for(|state, _| part_in(state, source).is_none().then_some(()));
        let late = |_| StreamError::failed("the target has not confirmed the final copy in time");
        tokio::time::timeout(PREPARE_TIMEOUT, end)
            .await
            .map_err(late)?
    }

    /// Copies until the target is ready and the difference is small, and then stops the tasks.
    async fn copy_and_stop(&self, id: Index, link: &Link) -> Outcome<Vec<Side>> {
        let volumes = self.departure()?.volumes;
        let opening = volumes.iter().map(|it| self.open_sender(it.id));
        let opened = try_join_all(Vec::from_iter(opening)).await?;
        let (senders, ends): (Vec<Side>, Vec<LinkEnd>) = opened.into_iter().unzip();
        let attempt = link.attempt;
        self.propose(MoveStep::Connect(id, Link { attempt, ends }))
            .await?;
        pair(&senders, link).await?;
        self.pass(&senders, false).await?;
        self.failures.store(0, Ordering::Relaxed);
        let ready =
            |state: &State, readings: &Readings| ready_revision(state, readings, &self.source);
        while self.departure()?.phase == DeparturePhase::Copying {
            // The Environment's status names the run that this waits for.
            let must_pause = |state: &State, readings: &Readings| {
                ready(state, readings)?;
                let is_running = state.running_cron_job(&self.source).is_some();
                let is_paused = state.ownership(&self.source)?.is_paused();
                (!is_running || !is_paused).then_some(is_running)
            };
            if self.wait_for(must_pause).await? {
                self.propose(MoveStep::Pause(id, true)).await?;
                continue;
            }
            shrink(|| self.pass(&senders, false)).await?;
            let revision = ready(&self.leader.state(), &self.readings.borrow());
            if let Some(revision) = revision {
                self.propose(MoveStep::Stop(id, revision)).await?;
            }
        }
        Ok(senders)
    }

    async fn open_sender(&self, id: VolumeId) -> Outcome<(Side, LinkEnd)> {
        let volume = self.leader.state().volumes.get(&id).cloned();
        let volume = volume.ok_or_else(ended)?;
        let side = Side::open(self, volume.agent, id, TransferOrder::Send(volume.label())).await?;
        let TransferReport::Ready { certificate, .. } = side.next(self).await? else {
            return Err(unexpected());
        };
        let end = LinkEnd {
            address: (String::new(), 0),
            certificate,
        };
        Ok((side, end))
    }

    async fn pass(&self, senders: &[Side], is_final: bool) -> Outcome {
        let passes = senders.iter().map(|it| it.pass(self, is_final));
        try_join_all(Vec::from_iter(passes)).await.map(drop)
    }

    async fn keep_reporting(&self, id: Index) -> Infallible {
        loop {
            sleep(REPORT_INTERVAL).await;
            let add = |sum: (u64, u64), it: &(Bytes, Bytes)| {
                (sum.0.saturating_add(it.0.0), sum.1.saturating_add(it.1.0))
            };
            let bytes = self.progress.lock().values().fold((0, 0), add);
            if self.departure().is_ok_and(|it| it.progress < bytes)
                && let Err(error) = self.propose(MoveStep::Report(id, bytes)).await
            {
                tracing::debug!(source = self.source, %error, "cannot record a copy's progress");
            }
        }
    }

    /// One attempt of the target. It succeeds when all volumes have their final content.
    async fn receive(&self, since: Index) -> Outcome {
        let source = self.source.as_str();
        let has_phase = |phases: &'static [DeparturePhase]| {
            self.wait_for(move |state, readings| {
                let departure = departure_of(state, readings, source)?;
                phases.contains(&departure.phase).then_some(())
            })
        };
        has_phase(&[DeparturePhase::Copying, DeparturePhase::Stopping]).await?;
        let arrival = || self.leader.state().ownership(source)?.arrival.clone();
        let Arrival { from, volumes, .. } = arrival().ok_or_else(ended)?;
        self.probe_stores().await?;
        let imported = import_certificates(&self.leader, source, &from).await;
        imported.map_err(|why| {
            StreamError::unavailable(format!("cannot copy its certificates: {why}"))
        })?;
        let opening = volumes.iter().map(|it| self.open_receiver(it.1));
        let opened = try_join_all(Vec::from_iter(opening)).await?;
        let (receivers, ends): (Vec<Side>, Vec<LinkEnd>) = opened.into_iter().flatten().unzip();
        if receivers.len() == volumes.len() {
            self.propose(MoveStep::Listen(since, ends)).await?;
            self.failures.store(0, Ordering::Relaxed);
            let own = arrival().and_then(|it| it.link).ok_or_else(ended)?;
            self.fill(&receivers, own.attempt).await?;
        } else if !receivers.is_empty() {
            return Err(StreamError::failed("the final copy was interrupted"));
        }
        has_phase(&[DeparturePhase::Stopping]).await
    }

    /// It precedes the receivers, without which the source never stops its tasks.
    async fn probe_stores(&self) -> Outcome {
        let source = self.source.as_str();
        let find = |state: &State, readings: &Readings| arriving_stores(state, readings, source);
        for (store, agents) in self.wait_for(find).await? {
            for agent in agents {
                let probed = self
                    .leader
                    .probe_arriving_store(source, &store, agent)
                    .await;
                probed.map_err(|why| {
                    StreamError::failed(format!("it cannot back up to {}: {why}", store.key))
                })?;
            }
        }
        Ok(())
    }

    /// Returns nothing for a volume that has received its final pass in an earlier attempt.
    async fn open_receiver(&self, id: VolumeId) -> Outcome<Option<(Side, LinkEnd)>> {
        let found = receive_order(&self.leader.state(), id);
        let (agent, host, order) = found.ok_or_else(ended)?;
        let side = Side::open(self, agent, id, order).await?;
        match side.next(self).await? {
            TransferReport::Ready { certificate, port } => {
                let end = LinkEnd {
                    address: (host, port),
                    certificate,
                };
                Ok(Some((side, end)))
            }
            TransferReport::Filled => Ok(None),
            TransferReport::Progress(..) | TransferReport::Passed => Err(unexpected()),
        }
    }

    async fn fill(&self, receivers: &[Side], attempt: Index) -> Outcome {
        let link_in = |state: &State, readings: &Readings| {
            let departure = departure_of(state, readings, &self.source)?;
            departure.link.clone().filter(|it| it.attempt == attempt)
        };
        let link = self.wait_for(link_in).await?;
        pair(receivers, &link).await?;
        let filled = receivers
            .iter()
            .map(|it| it.expect(self, TransferReport::Filled));
        let filled = try_join_all(Vec::from_iter(filled));
        // A receiver accepts only the sender that it was paired with.
        let replaced =
            self.wait_for(|state, readings| link_in(state, readings).filter(|it| *it != link));
        tokio::select! {
            filled = filled => filled.map(drop),
            _ = replaced => Err(StreamError::unavailable("the source has reconnected")),
        }
    }
}

async fn pair(sides: &[Side], theirs: &Link) -> Outcome {
    if sides.len() != theirs.ends.len() {
        return Err(StreamError::failed("the clusters disagree on the volumes"));
    }
    for (side, end) in sides.iter().zip(&theirs.ends) {
        side.send(TransferOrder::Pair {
            address: end.address.clone(),
            certificate: end.certificate.clone(),
        })
        .await?;
    }
    Ok(())
}
