//! Keeps a member out of elections while it could not make progress as the leader.
//!
//! *Flow*: a member with a full disk transfers leadership, and campaigns again once it has space. A
//! leader that reached a quorum but committed nothing abstains for a while, because its longer log
//! would win every election. *Guarantees*: a past condition never causes permanent abstention.
//! *Caveats*: the member of a single-member cluster remains the leader.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Raft, ServerState};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use super::disk_reserve::DiskReserve;
use super::replica::Replica;
use super::types::TypeConfig;

/// How often a full disk is checked for free space.
const DISK_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How many election timeouts a stuck leader abstains for. It exceeds the [heartbeat
/// pause](super::heartbeat_pause), during which the others hold an election.
const ABSTAIN_TIMEOUTS: u32 = 10;

/// Decides whether this member campaigns.
pub(crate) struct Candidacy {
    /// The member's openraft.
    pub(crate) raft: Raft<TypeConfig, Replica>,
    /// Reports a full disk.
    pub(crate) reserve: Arc<DiskReserve>,
    /// Notified when this member, as the leader, could not commit.
    pub(crate) was_stuck: Arc<Notify>,
    /// The maximum election timeout.
    pub(crate) election: Duration,
}

impl Candidacy {
    /// Enables and disables elections until the member stops.
    pub(crate) async fn run(self, mut stopping: watch::Receiver<bool>) {
        let work = async {
            loop {
                let is_full = tokio::select! {
                    () = self.reserve.lost() => true,
                    () = self.was_stuck.notified() => false,
                };
                self.raft.runtime_config().elect(false);
                if is_full {
                    tracing::warn!("the disk is full: this member will not run for election");
                    self.wait_for_disk_space().await;
                } else {
                    tracing::warn!(
                        "nothing was committed while this member was leader; deferring to other candidates"
                    );
                    sleep(self.election * ABSTAIN_TIMEOUTS).await;
                }
                self.raft.runtime_config().elect(true);
            }
        };
        tokio::select! {
            () = work => {}
            _ = stopping.wait_for(|stop| *stop) => {}
        }
    }

    async fn wait_for_disk_space(&self) {
        loop {
            sleep(DISK_POLL_INTERVAL).await;
            if self.reserve.ensure() {
                return;
            }
            if let Some(successor) = self.successor()
                && let Err(error) = self.raft.trigger().transfer_leader(successor).await
            {
                // The member has stopped, which is reported elsewhere.
                tracing::debug!(%error, heir = successor, "leadership transfer failed");
            }
        }
    }

    /// The most up-to-date other voter, if this member is the leader.
    fn successor(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        if now.state != ServerState::Leader {
            return None;
        }
        let matched = now.replication.as_ref()?;
        let others = now.membership_config.voter_ids().filter(|id| *id != now.id);
        others.max_by_key(|id| matched.get(id).copied().flatten().map(|at| at.index))
    }
}
