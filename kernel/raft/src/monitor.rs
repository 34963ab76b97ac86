//! Monitors a member for leadership changes, fatal errors and its removal from the cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kelson_backoff::Backoff;
use kelson_proto::v1;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::SerdeInstant;
use openraft::{Raft, RaftMetrics, ServerState};
use tokio::sync::{Notify, watch};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::ClusterId;
use super::dialer::Lane;
use super::error::RaftError;
use super::heartbeat_pause::{LeaderProgress, QuorumCheck};
use super::log::LogWatch;
use super::member::Leadership;
use super::replica::Replica;
use super::service::ServiceState;
use super::types::TypeConfig;
use kelson_kernel_runtime::faults::{Bug, has_bug};
use kelson_kernel_runtime::watchdog::WatchdogHandle;

/// How long a member goes without a leader before it asks its peers whether it was removed.
const PROBE_AFTER: Duration = Duration::from_secs(2);
/// Maximum interval between those probes.
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(15);
/// How long an answer may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a member stopped permanently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MemberExit {
    /// A fatal error occurred.
    Failed(String),
    /// The cluster has removed it.
    Removed,
    /// Its directory lacks entries that it acknowledged.
    DataLost,
}

impl fmt::Display for MemberExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(reason) => f.write_str(reason),
            Self::Removed => f.write_str("it was removed from the cluster"),
            Self::DataLost => f.write_str("its data directory has lost entries"),
        }
    }
}

impl MemberExit {
    /// Converts to the public error.
    pub(crate) fn to_error(&self, member: u64, cluster: ClusterId) -> RaftError {
        match self {
            Self::Failed(reason) => RaftError::Fatal(reason.clone()),
            Self::Removed => RaftError::Removed { member, cluster },
            Self::DataLost => RaftError::DataLost { member, cluster },
        }
    }
}

/// The monitor loop's inputs and outputs.
pub(crate) struct Monitor {
    /// The member's openraft.
    pub(crate) raft: Raft<TypeConfig, Replica>,
    /// Its log.
    pub(crate) log: LogWatch,
    /// The state of the Raft service.
    pub(crate) receiver: Arc<ServiceState>,
    /// Publishes the leadership.
    pub(crate) leadership: watch::Sender<Leadership>,
    /// Notified when this member, as the leader, cannot commit.
    pub(crate) was_stuck: Arc<Notify>,
    /// Publishes why the member stopped.
    pub(crate) exit: watch::Sender<Option<MemberExit>>,
    /// The heartbeat interval and the maximum election timeout.
    pub(crate) timers: [Duration; 2],
    /// The loop's watchdog handle.
    pub(crate) watchdog: WatchdogHandle,
}

impl Monitor {
    /// Waits for the member to stop and publishes the reason.
    pub(crate) async fn run(self, mut stopping: watch::Receiver<bool>) {
        self.watchdog
            .waiting("for news of its term, its leader or its end", None);
        let exit = tokio::select! {
            // A graceful shutdown, or all handles were dropped.
            _ = stopping.wait_for(|stop| *stop) => return,
            cause = self.log.failed() => MemberExit::Failed(cause.to_string()),
            symptom = self.track_leadership() => MemberExit::Failed(self.log.failure().map_or(symptom, |cause| cause.to_string())),
            () = self.removed() => MemberExit::Removed,
            () = is_true(self.receiver.is_lost.subscribe()) => MemberExit::DataLost,
            () = self.forget_departed() => return,
        };
        if *stopping.borrow() {
            return;
        }
        tracing::error!(reason = %exit, "the member has stopped");
        drop(self.watchdog);
        let is_running = !matches!(exit, MemberExit::Failed(_));
        self.exit.send_replace(Some(exit));
        if is_running && let Err(error) = self.raft.shutdown().await {
            tracing::error!(%error, "the member did not shut down cleanly");
        }
        // Keeps the reason readable for as long as the member is held.
        let _ = stopping.wait_for(|stop| *stop).await;
    }

    /// Publishes leadership changes and runs the quorum check until openraft exits.
    async fn track_leadership(&self) -> String {
        let mut metrics = self.raft.metrics();
        let [beat, election] = self.timers;
        let mut ticks = interval(beat);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut check = (0, QuorumCheck::new(beat, election));
        let mut is_tick = false;
        loop {
            let needs_others = {
                let now = metrics.borrow_watched();
                if let Err(error) = &now.running_state {
                    return error.to_string();
                }
                let is_leader = now.state.is_leader();
                let needs_others = is_leader && !is_alone(&now);
                if check.0 != now.current_term {
                    check = (now.current_term, QuorumCheck::new(beat, election));
                }
                let mut may_send = true;
                if needs_others && is_tick {
                    may_send = check.1.tick(progress_of(&now));
                    if check.1.is_stuck() {
                        self.was_stuck.notify_one();
                    }
                }
                if is_tick || !needs_others {
                    let peers = &self.receiver.peers;
                    peers.set_replicating(may_send || has_bug(Bug::NeverSilent));
                }
                let has_lost_quorum = needs_others && check.1.has_lost_quorum();
                if is_leader && !has_lost_quorum {
                    self.receiver.idle.note_leader();
                }
                let found = Leadership {
                    term: now.current_term,
                    leader: now.current_leader.filter(|_| !has_lost_quorum),
                    is_leader: is_leader && !has_lost_quorum,
                };
                self.leadership.send_if_modified(|known| {
                    let has_changed = *known != found;
                    *known = found;
                    has_changed
                });
                needs_others
            };
            tokio::select! {
                changed = metrics.changed() => {
                    if changed.is_err() {
                        return "its Raft core exited".to_owned();
                    }
                    is_tick = false;
                }
                _ = ticks.tick(), if needs_others => is_tick = true,
            }
        }
    }

    /// Drops the connections to removed members.
    async fn forget_departed(&self) {
        let mut roster = self.receiver.roster.clone();
        while roster.changed().await.is_ok() {
            let roster = roster.borrow_and_update();
            self.receiver
                .peers
                .retain(|member| !roster.has_departed(member));
        }
        // The state machine is gone. The log or openraft reports why.
        std::future::pending().await
    }

    /// Completes when the log or a peer shows that this member was removed. A leader first steps
    /// down.
    async fn removed(&self) {
        let member = self.receiver.member;
        let mut roster = self.receiver.roster.clone();
        let by_log = async {
            // The sender lives as long as the machine.
            if roster
                .wait_for(|roster| roster.has_departed(member))
                .await
                .is_err()
            {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = by_log => {}
            () = is_true(self.receiver.peers.watch_removed()) => {}
        }
        let mut server = self.raft.server_metrics();
        loop {
            if server.borrow_watched().state != ServerState::Leader {
                return;
            }
            if server.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Whether this member is the only voter and so needs no acknowledgements.
fn is_alone(now: &RaftMetrics<TypeConfig>) -> bool {
    now.membership_config.voter_ids().eq([now.id])
}

fn progress_of(now: &RaftMetrics<TypeConfig>) -> LeaderProgress {
    LeaderProgress {
        answered: now.last_quorum_acked.map(SerdeInstant::into_inner),
        last: now.last_log_index,
        committed: now.cluster_committed.map(|at| at.index),
    }
}

async fn is_true(mut signal: watch::Receiver<bool>) {
    if signal.wait_for(|is_set| *is_set).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Without a leader, asks the peers whether this member was removed and announces its address. No
/// peer contacts a member that was removed while offline or has moved.
pub(crate) async fn run_probes(receiver: Arc<ServiceState>, mut stopping: watch::Receiver<bool>) {
    let work = async {
        let mut backoff = Backoff::new(PROBE_AFTER * 2, MAX_PROBE_INTERVAL);
        loop {
            let is_leader =
                receiver.raft.server_metrics().borrow_watched().state == ServerState::Leader;
            let pause = if is_leader || receiver.idle.since_leader_contact() < PROBE_AFTER {
                backoff.reset();
                PROBE_AFTER
            } else {
                probe_peers(&receiver).await;
                backoff.next_delay()
            };
            sleep(pause).await;
        }
    };
    tokio::select! {
        () = work => {}
        _ = stopping.wait_for(|stop| *stop) => {}
    }
}

/// Probes all peers. Their links record the responses.
async fn probe_peers(receiver: &ServiceState) {
    let mut others: BTreeMap<u64, String> = {
        let roster = receiver.roster.borrow();
        let nodes = roster.membership().nodes();
        nodes
            .map(|(id, peer)| (*id, peer.address.clone()))
            .collect()
    };
    // Announce only a changed address, so that a stale copy of a moved member cannot attract its
    // traffic.
    let in_log = others.remove(&receiver.member);
    let has_moved = in_log.is_some_and(|in_log| in_log != receiver.address);
    let own = has_moved.then(|| receiver.address.clone());
    let own = &own.unwrap_or_default();
    let probes = others.into_iter().map(|(member, address)| async move {
        let link = receiver.peers.link(member, &address);
        let Ok(mut client) = link.client(Lane::Urgent) else {
            return;
        };
        let request = v1::GreetRequest {
            envelope: Some(receiver.peers.envelope(member)),
            address: own.clone(),
        };
        let attempt = link.attempt(Lane::Urgent);
        if let Ok(reply) = timeout(PROBE_TIMEOUT, client.greet(request)).await {
            let _ = attempt.finish(reply);
        }
    });
    join_all(probes).await;
}
