//! Reads the other clusters, and takes the steps that their reports allow.
//!
//! *Flow*: each cluster is read on its own, one request at a time, so one that is down delays no
//! other. `kelson_state::clusters` derives the steps, and `apply` checks them. The volumes of a
//! move are copied by `transfers/clusters.rs`.
//!
//! *Guarantees*: nothing is read, and no entry written, while no Environment names a cluster. A new
//! leader needs nothing from this loop's memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::config::ConfigKind;
use kelson_model::id::Index;
use kelson_state::State;
use kelson_state::clusters::{Reading, Readings, next_steps, placed_environments, read_interval};
use kelson_state::command::{Command, UpdateOwnership};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::transfers::ClusterCopies;
use crate::configuration::clusters::ClusterClient;
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::handle::throttled_watch::ThrottledWatch;

/// The least time after a read that has failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two evaluations.
const TICK: Duration = Duration::from_millis(100);
/// Maximum number of steps in one entry.
const MAX_STEPS: usize = 64;

/// Another cluster, as of one version of its entry.
struct Peer {
    version: Index,
    client: Option<Arc<ClusterClient>>,
    request: Option<AbortHandle>,
    answered: Option<Instant>,
}

#[derive(Default)]
struct Reader {
    peers: BTreeMap<String, Peer>,
    requests: JoinSet<(String, Index, Reading)>,
    readings: watch::Sender<Readings>,
    copies: ClusterCopies,
}

pub(crate) async fn run_clusters(leader: LeaderTerm) -> LeaderLoopResult {
    let mut view = ThrottledWatch::new(leader.watch());
    let (mut reader, mut evaluated, mut is_in_use) = (Reader::default(), None, false);
    while !view.has_stopped() {
        let state = view.latest();
        let is_new = evaluated.replace(state.index) != Some(state.index);
        if is_new {
            is_in_use = placed_environments(&state).next().is_some();
        }
        if !is_in_use {
            drop(state);
            reader = Reader::default();
            if view.changed().await.is_err() {
                break;
            }
            sleep(TICK).await;
            continue;
        }
        reader.start_requests(&leader, &state);
        reader.copies.follow(&leader, &state, &reader.readings);
        let steps = match is_new {
            true => next_steps(&state, &reader.readings.borrow(), leader.wall()),
            false => Vec::new(),
        };
        drop(state);
        for steps in steps.chunks(MAX_STEPS) {
            let steps = steps.to_vec();
            let command = Command::UpdateOwnership(UpdateOwnership { steps });
            if let Err(error) = leader.propose(command).await {
                tracing::warn!(%error, "cannot record where Environments run; will retry");
                evaluated = None;
            }
        }
        if reader.receive().await {
            evaluated = None;
        }
    }
    Ok(())
}

impl Reader {
    /// Follows the configuration, and asks the clusters whose turn it is.
    fn start_requests(&mut self, leader: &LeaderTerm, state: &State) {
        let version = |name: &str| Some(state.config.get(&ConfigKind::Cluster.key(name))?.version);
        self.peers.retain(|name, peer| {
            let is_current = version(name) == Some(peer.version);
            if !is_current {
                peer.request.iter().for_each(AbortHandle::abort);
                self.readings.send_modify(|it| drop(it.remove(name)));
            }
            is_current
        });
        let interval = Duration::from_millis(read_interval(state).0);
        for name in state.other_clusters() {
            let interval = match self.has_failed(name) {
                true => interval.max(RETRY_INTERVAL),
                false => interval,
            };
            let peer = self.peers.entry(name.to_owned()).or_insert_with(|| Peer {
                version: version(name).unwrap_or_default(),
                client: None,
                request: None,
                answered: None,
            });
            if peer.request.is_some() || peer.answered.is_some_and(|it| it.elapsed() < interval) {
                continue;
            }
            let create = || ClusterClient::of(leader, name).map(Arc::new);
            let client = peer.client.clone().map_or_else(create, Ok);
            peer.client = client.clone().ok();
            let (name, version) = (name.to_owned(), peer.version);
            let (began, own) = (state.index, state.cluster.clone());
            peer.request = Some(self.requests.spawn(async move {
                let answer = match client {
                    Ok(client) => client.report(&own).await,
                    Err(why) => Err(why),
                };
                (name, version, Reading { began, answer })
            }));
        }
    }

    fn has_failed(&self, name: &str) -> bool {
        let readings = self.readings.borrow();
        readings.get(name).is_some_and(|it| it.answer.is_err())
    }

    /// Waits one tick for an answer. Returns whether there was one.
    async fn receive(&mut self) -> bool {
        if self.requests.is_empty() {
            sleep(TICK).await;
        }
        let Ok(Some(ended)) = timeout(TICK, self.requests.join_next_with_id()).await else {
            return false;
        };
        let task = ended.as_ref().map_or_else(|it| it.id(), |it| it.0);
        for peer in self.peers.values_mut() {
            if peer.request.take_if(|it| it.id() == task).is_some() {
                peer.answered = Some(Instant::now());
            }
        }
        let Ok((_, (name, version, reading))) = ended else {
            return false;
        };
        let had_failed = self.has_failed(&name);
        let Some(peer) = self.peers.get_mut(&name).filter(|it| it.version == version) else {
            return false;
        };
        match (had_failed, &reading.answer) {
            (false, Err(error)) => tracing::warn!(cluster = name, error, "cannot read a cluster"),
            (true, Ok(_)) => tracing::info!(cluster = name, "a cluster answers again"),
            (false, Ok(_)) | (true, Err(_)) => {}
        }
        // A member that has lost its quorum keeps the connection open.
        if reading.answer.is_err() {
            peer.client = peer.client.take().map(|it| Arc::new(it.at_next_member()));
        }
        self.readings
            .send_modify(|it| drop(it.insert(name, reading)));
        true
    }
}
