//! Opens a member's data directory and starts its tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use openraft::Raft;
use tokio::sync::{Mutex, Notify, mpsc, watch};

use super::applier::{Applier, ApplyObservers};
use super::candidacy::Candidacy;
use super::compaction::{Compaction, Compactor, run_compactor};
use super::config::{BootstrapMode, MemberConfig};
use super::disk_reserve::DiskReserve;
use super::error::{RaftError, ReadError};
use super::identity::{Identity, ensure_identity, sync_directory};
use super::idle_time::IdleTime;
use super::lock::DirectoryLock;
use super::log::{LogOptions, LogStore};
use super::member::{Inner, Leadership, Member, close};
use super::membership::finish_joint_changes;
use super::monitor::{Monitor, run_probes};
use super::network::Network;
use super::peers::Peers;
use super::read_index::{Reads, run_reads};
use super::replica::Replica;
use super::roster::Roster;
use super::service::ServiceState;
use super::snapshot::SnapshotDirectory;
use super::snapshot_receiver::SnapshotReceiver;
use super::snapshot_sender::RateLimit;
use super::state_machine::{Position, StateMachine};
use super::types::{LogId, Peer};
use kelson_kernel_runtime::blocking::blocking;
use kelson_kernel_runtime::executor::DedicatedRuntime;

/// A member without leader contact for this long is not ready.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The opened parts of the data directory.
struct Opened {
    identity: Identity,
    log: LogStore,
    snapshots: Arc<SnapshotDirectory>,
    reserve: Arc<DiskReserve>,
}

impl Member {
    /// Starts a member. An empty directory bootstraps a cluster or waits to be added to one; any
    /// other resumes.
    ///
    /// A sole member returns once it is elected and has applied all committed entries. Other
    /// members are reachable only once [`service`](Member::service) is served.
    ///
    /// # Errors
    /// The directory is in use, belongs to another member or cluster, is corrupt, or cannot be read
    /// or written.
    pub async fn start(
        config: MemberConfig,
        machine: impl StateMachine,
    ) -> Result<Self, RaftError> {
        let runtime = DedicatedRuntime::start("kelson-raft")
            .map_err(|source| RaftError::io("starting threads for", &config.directory, source))?;
        let handle = runtime.handle().clone();
        handle
            .spawn(start(config, Box::new(machine), runtime))
            .await
            .map_err(|error| RaftError::Fatal(error.to_string()))?
    }

    /// Bootstraps the cluster if needed. A sole voter then becomes the leader.
    async fn bootstrap_or_elect(&self, bootstrap_mode: BootstrapMode) -> Result<(), RaftError> {
        let fatal = |error: String| RaftError::Fatal(self.inner.reason(error));
        let raft = &self.inner.raft;
        let member = self.inner.config.member;
        let is_new = !raft
            .is_initialized()
            .await
            .map_err(|error| fatal(error.to_string()))?;
        if is_new && bootstrap_mode == BootstrapMode::Join {
            return Ok(());
        }
        if is_new {
            let peer = Peer {
                address: self.inner.config.address.clone(),
            };
            raft.initialize(BTreeMap::from([(member, peer)]))
                .await
                .map_err(|error| fatal(error.to_string()))?;
            self.inner.receiver.note_stored();
        }
        // Ask the Raft core, because its metrics lag.
        let is_alone = raft.with_raft_state(move |state| {
            state.membership_state.effective().voter_ids().eq([member])
        });
        if !is_alone.await.map_err(|error| fatal(error.to_string()))? {
            return Ok(());
        }
        if !is_new {
            // A sole voter need not wait for the election timeout. Bootstrapping has already
            // started an election.
            raft.trigger()
                .elect(false)
                .await
                .map_err(|error| fatal(error.to_string()))?;
        }
        loop {
            match self.read_barrier().await {
                Ok(()) => break,
                Err(ReadError::Stopped { reason }) => return Err(RaftError::Fatal(reason)),
                // A long log takes its time to be applied; only a failure ends the wait.
                Err(ReadError::NotLeader { .. } | ReadError::NoQuorumInTime) => {}
            }
        }
        // The leadership watch derives from the metrics, which lag behind the barrier.
        let (mut leadership, mut end) = (self.watch_leadership(), self.inner.stop_reason.clone());
        let leads = tokio::select! {
            elected = leadership.wait_for(|it| it.is_leader) => elected.is_ok(),
            _ = end.wait_for(Option::is_some) => false,
        };
        leads
            .then_some(())
            .ok_or_else(|| fatal("it stopped before it became the leader".to_owned()))
    }
}

/// Starts everything; runs on the member's own runtime.
async fn start(
    config: MemberConfig,
    machine: Box<dyn StateMachine>,
    runtime: DedicatedRuntime,
) -> Result<Member, RaftError> {
    let mut openraft_config = config.to_openraft()?;
    let settings = config.clone();
    let opened = blocking(move || open(&settings))
        .await
        .map_err(|error| RaftError::Fatal(error.to_string()))??;
    let Opened {
        identity:
            Identity {
                cluster,
                bootstrap_mode,
                ..
            },
        log,
        snapshots,
        reserve,
    } = opened;
    openraft_config.cluster_name = cluster.to_string();
    let watch_log = log.watch();
    let is_empty = watch_log.is_empty() && snapshots.newest().is_none();
    let compaction = Arc::new(Compaction::new(
        config.snapshot_after_bytes,
        config.snapshot_after_applying,
    ));
    compaction.note_size(snapshots.newest_bytes());
    let (progress_sender, progress) = watch::channel(Position::default());
    let (roster_sender, roster) = watch::channel(Roster::default());
    let idle = Arc::new(IdleTime::new());
    let observers = ApplyObservers {
        idle: Arc::clone(&idle),
        progress: progress_sender,
        roster: roster_sender,
        log: watch_log.clone(),
        compaction: Arc::clone(&compaction),
    };
    let applier = Applier::start(machine, observers)
        .map_err(|source| RaftError::io("starting a thread for", &config.directory, source))?;
    let replica = Replica::new(
        applier,
        Arc::clone(&snapshots),
        Arc::clone(&reserve),
        Arc::clone(&compaction),
    );
    let peers = Peers::new(
        config.election_max,
        cluster,
        config.member,
        Arc::clone(&config.dialer),
        roster.clone(),
    );
    let network = Network::new(peers.clone(), RateLimit(config.transfer_bytes_per_second));
    let started = Raft::new(
        config.member,
        Arc::new(openraft_config),
        network,
        log,
        replica,
    )
    .await;
    let raft = match started {
        Ok(raft) => raft,
        Err(error) => {
            close(watch_log.clone()).await;
            return Err(RaftError::Fatal(
                watch_log
                    .failure()
                    .map_or_else(|| error.to_string(), |failure| failure.to_string()),
            ));
        }
    };

    // The replay time does not count as time without a leader.
    idle.note_leader();
    let (stop, stopping) = watch::channel(false);
    let (end_sender, end) = watch::channel(None);
    let (leadership_sender, leadership) = watch::channel(Leadership::default());
    let (snapshot_sender, snapshot_requests) = mpsc::channel(16);
    let (reads, read_requests) = Reads::new();
    let changing = Arc::new(Mutex::new(()));
    let receiver = Arc::new(ServiceState {
        raft: raft.clone(),
        runtime: runtime.handle().clone(),
        cluster,
        member: config.member,
        address: config.address.clone(),
        peers: peers.clone(),
        roster: roster.clone(),
        reads: reads.clone(),
        snapshot_receiver: SnapshotReceiver::new(Arc::clone(&snapshots), Arc::clone(&reserve)),
        is_empty: AtomicBool::new(is_empty),
        wall: config.wall.clone(),
        is_lost: watch::Sender::new(false),
        idle: Arc::clone(&idle),
    });
    let was_stuck = Arc::new(Notify::new());
    let monitor = Monitor {
        raft: raft.clone(),
        log: watch_log.clone(),
        receiver: Arc::clone(&receiver),
        leadership: leadership_sender,
        was_stuck: Arc::clone(&was_stuck),
        exit: end_sender,
        timers: [config.heartbeat, config.election_max],
        watchdog: config.watchdog.register("member"),
    };
    tokio::spawn(monitor.run(stopping.clone()));
    tokio::spawn(run_probes(Arc::clone(&receiver), stopping.clone()));
    tokio::spawn(run_reads(
        read_requests,
        raft.clone(),
        peers.clone(),
        config.member,
        config.request_timeout,
        config.watchdog.register("reads"),
        stopping.clone(),
    ));
    tokio::spawn(finish_joint_changes(
        raft.clone(),
        Arc::clone(&changing),
        roster.clone(),
        config.request_timeout,
        config.watchdog.register("membership"),
        stopping.clone(),
    ));
    let checked = Arc::clone(&reserve);
    config.watchdog.set_check("log", move || checked.problem());
    let who_leads = leadership.clone();
    config.watchdog.set_check("member", move || {
        let is_leaderless =
            !who_leads.borrow().is_leader && idle.since_leader_contact() > LEADERLESS_TIMEOUT;
        is_leaderless
            .then(|| "it has no contact with a leader, so its state may be stale".to_owned())
    });
    let candidacy = Candidacy {
        raft: raft.clone(),
        reserve: Arc::clone(&reserve),
        was_stuck,
        election: config.election_max,
    };
    tokio::spawn(candidacy.run(stopping.clone()));
    let compactor = Compactor {
        raft: raft.clone(),
        snapshots,
        reserve: Arc::clone(&reserve),
        log: watch_log.clone(),
        compaction,
        progress: progress.clone(),
        kept_entries: config.kept_entries,
        kept_bytes: config.kept_bytes,
        watchdog: config.watchdog.register("compaction"),
    };
    tokio::spawn(run_compactor(compactor, snapshot_requests, stopping));
    let inner = Inner {
        raft,
        config,
        cluster,
        log: watch_log,
        reserve,
        peers,
        roster,
        reads,
        receiver,
        changing,
        progress,
        leadership,
        stop_reason: end,
        snapshots: snapshot_sender,
        stop,
        runtime,
    };
    let member = Member {
        inner: Arc::new(inner),
    };
    if let Err(error) = member.bootstrap_or_elect(bootstrap_mode).await {
        member.shutdown().await;
        return Err(error);
    }
    tracing::info!(member = member.inner.config.member, %cluster, term = member.term(), applied = member.applied().index, "the member is up");
    Ok(member)
}

/// Opens everything in the data directory. Blocks on I/O.
fn open(config: &MemberConfig) -> Result<Opened, RaftError> {
    let lock = DirectoryLock::acquire(&config.directory)?;
    let identity = ensure_identity(
        &config.directory,
        config.member,
        config.cluster,
        config.bootstrap_mode,
    )?;
    let reserve = Arc::new(DiskReserve::open(&config.directory, config.reserve_bytes));
    let snapshots = Arc::new(SnapshotDirectory::open(
        config.directory.join("snapshots"),
        identity.cluster,
    )?);
    let options = LogOptions {
        directory: config.directory.join("log"),
        cluster: identity.cluster,
        segment_bytes: config.segment_bytes,
        cache_bytes: config.cache_bytes,
        reserve: Arc::clone(&reserve),
        watchdog: config.watchdog.clone(),
        on_write: config.on_write.clone(),
    };
    let log = LogStore::open(options, Some(lock))?;
    let last = snapshots.newest().and_then(|it| it.meta.last_log_id);
    // Make the entries of the two subdirectories durable, since they may be new.
    let synced = sync_directory(&config.directory)
        .map_err(|source| RaftError::io("syncing", &config.directory, source));
    if let Err(error) = synced.and_then(|()| align_log_with_snapshot(&log, last, config)) {
        log.watch().close_and_wait();
        return Err(error);
    }
    Ok(Opened {
        identity,
        log,
        snapshots,
        reserve,
    })
}

/// Ensures that the log continues from the latest snapshot.
fn align_log_with_snapshot(
    log: &LogStore,
    last: Option<LogId>,
    config: &MemberConfig,
) -> Result<(), RaftError> {
    let snapshot = last.map(|last| last.index);
    if let Some(purged) = log.watch().purged().map(|purged| purged.index)
        && snapshot < Some(purged)
    {
        return Err(RaftError::SnapshotBehindLog { purged, snapshot });
    }
    let aligned = last.map_or(Ok(()), |last| log.continue_from(last));
    aligned.map_err(|source| RaftError::io("dropping the log of", &config.directory, source))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use kelson_kernel_runtime::simulation::disk::synced_by;

    /// A killed process leaves data that is readable but would not survive a power failure.
    #[tokio::test]
    async fn recovered_data_is_synced_before_it_is_acknowledged() {
        let directory = tempfile::tempdir().unwrap();
        let open_and_close = || {
            let opened = open(&MemberConfig::new(1, directory.path(), crate::Timers::LAN)).unwrap();
            opened.log.watch().close_and_wait();
        };
        open_and_close();
        let synced = synced_by(open_and_close);
        for part in ["snapshots", "log/0000000000000001.wal", "log", ""] {
            let path = directory.path().join(part);
            assert!(synced.contains(&path), "{part:?} is not in {synced:?}");
        }
    }
}
