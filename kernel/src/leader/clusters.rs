//! Reads the other clusters, and takes the steps that their reports allow.
//!
//! *Flow*: each cluster is read on its own, one request at a time, so one that is down delays no
//! other. `kelson_state::clusters` derives the steps, and `apply` checks them.
//!
//! *Guarantees*: nothing is read, and no entry written, while no Environment names a cluster. A new
//! leader needs nothing from this loop's memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::config::ConfigKind;
use kelson_model::id::Index;
use kelson_state::State;
use kelson_state::clusters::{Reading, Readings, is_urgent, next_steps, placed_environments};
use kelson_state::command::{Command, UpdateOwnership};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use crate::configuration::clusters::ClusterClient;
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::handle::throttled_watch::ThrottledWatch;

/// The time between two reads of a cluster, unless something waits for its answer.
const INTERVAL: Duration = Duration::from_secs(2);
/// The time between two evaluations, and between two reads that something waits for.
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
    readings: Readings,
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
        let steps = match is_new {
            true => next_steps(&state, &reader.readings),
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
                self.readings.remove(name);
            }
            is_current
        });
        let interval = if is_urgent(state) { TICK } else { INTERVAL };
        for name in state.other_clusters() {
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
        let Some(peer) = self.peers.get_mut(&name).filter(|it| it.version == version) else {
            return false;
        };
        let before = self
            .readings
            .get(&name)
            .and_then(|it| it.answer.as_ref().err());
        match (before, &reading.answer) {
            (None, Err(error)) => tracing::warn!(cluster = name, error, "cannot read a cluster"),
            (Some(_), Ok(_)) => tracing::info!(cluster = name, "a cluster answers again"),
            (None, Ok(_)) | (Some(_), Err(_)) => {}
        }
        // A member that has lost its quorum keeps the connection open.
        if reading.answer.is_err() {
            peer.client = peer.client.take().map(|it| Arc::new(it.at_next_member()));
        }
        self.readings.insert(name, reading);
        true
    }
}
