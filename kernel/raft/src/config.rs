//! The configuration of a Raft member.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::dialer::{Dialer, PlainDialer};
use super::error::RaftError;
use super::identity::ClusterId;
use kelson_kernel_runtime::faults::small_log;
use kelson_kernel_runtime::wall_clock::WallClock;
use kelson_kernel_runtime::watchdog::Watchdog;

/// Receives how long each batch of log records took to write and sync.
#[derive(Clone, Default)]
pub struct WriteObserver(Option<Arc<dyn Fn(Duration) + Send + Sync>>);

impl WriteObserver {
    /// Calls `observe` on the writer's thread, so it must not block.
    pub fn new(observe: impl Fn(Duration) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(observe)))
    }

    pub(crate) fn observe(&self, took: Duration) {
        if let Some(observe) = &self.0 {
            observe(took);
        }
    }
}

impl std::fmt::Debug for WriteObserver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteObserver").finish_non_exhaustive()
    }
}

/// How an empty data directory is initialized. An initialized one ignores this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BootstrapMode {
    /// The first member of a new cluster.
    #[default]
    Bootstrap,
    /// A member of an existing cluster, which waits for the leader to add it.
    Join,
}

/// A member's settings. [`MemberConfig::new`] has defaults for a disk and a small cluster.
#[derive(Debug, Clone)]
pub struct MemberConfig {
    /// The member ID, which is never reused.
    pub member: u64,
    /// The data directory; made if it is missing.
    pub directory: PathBuf,
    /// How to initialize an empty directory.
    pub bootstrap_mode: BootstrapMode,
    /// The expected cluster ID, required when joining. `None` uses the stored ID or generates one.
    pub cluster: Option<ClusterId>,
    /// The advertised API address as `host:port`, or empty if none is needed yet.
    pub address: String,
    /// Connects to other members.
    pub dialer: Arc<dyn Dialer>,
    /// The size in bytes at which a log segment is rotated.
    pub segment_bytes: u64,
    /// How many bytes of durable entries stay in memory for readers.
    pub cache_bytes: usize,
    /// A snapshot is made when this many bytes were logged since the last one.
    pub snapshot_after_bytes: u64,
    /// A snapshot is also made after this much apply time, which bounds the replay at startup.
    pub snapshot_after_applying: Duration,
    /// How many entries a purge retains for lagging members.
    pub kept_entries: u64,
    /// Their maximum total size.
    pub kept_bytes: u64,
    /// The rate limit of a snapshot transfer to one member.
    pub transfer_bytes_per_second: u64,
    /// Disk space reserved for restarting on a full disk, in bytes. 0 disables the reserve.
    pub reserve_bytes: u64,
    /// The heartbeat interval.
    pub heartbeat: Duration,
    /// The minimum election timeout.
    pub election_min: Duration,
    /// The maximum election timeout. A leader without a quorum for this long refuses proposals.
    pub election_max: Duration,
    /// How long a proposal or a read barrier waits for its answer.
    pub request_timeout: Duration,
    /// The node's wall clock, which the leader compares with its own.
    pub wall: WallClock,
    /// The watchdog of the member's loops.
    pub watchdog: Watchdog,
    /// Receives log write latencies.
    pub on_write: WriteObserver,
}

impl MemberConfig {
    /// The default settings for a member.
    #[must_use]
    pub fn new(member: u64, directory: impl Into<PathBuf>, timers: crate::Timers) -> Self {
        let (after_bytes, kept_entries) = small_log().unwrap_or((64 << 20, 100_000));
        Self {
            member,
            directory: directory.into(),
            bootstrap_mode: BootstrapMode::Bootstrap,
            cluster: None,
            address: String::new(),
            dialer: Arc::new(PlainDialer),
            segment_bytes: 16 << 20,
            cache_bytes: 16 << 20,
            snapshot_after_bytes: after_bytes,
            snapshot_after_applying: Duration::from_secs(10),
            kept_entries,
            kept_bytes: 256 << 20,
            transfer_bytes_per_second: 64 << 20,
            reserve_bytes: 1 << 20,
            heartbeat: timers.heartbeat(),
            election_min: timers.election() / 2,
            election_max: timers.election(),
            request_timeout: Duration::from_secs(10),
            wall: WallClock::default(),
            watchdog: Watchdog::default(),
            on_write: WriteObserver::default(),
        }
    }

    /// Translates to openraft's settings.
    pub(crate) fn to_openraft(&self) -> Result<openraft::Config, RaftError> {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        if self.segment_bytes == 0 || self.segment_bytes > 1 << 30 {
            return Err(RaftError::Setting {
                setting: "segment_bytes",
                reason: "must be from 1 byte to 1 GiB".to_owned(),
            });
        }
        let config = openraft::Config {
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            enable_pre_vote: Some(true),
            // The state machine is in memory and the commit index is not synced, so a restarted
            // leader must be re-elected.
            enable_leader_restore: Some(false),
            snapshot_policy: openraft::SnapshotPolicy::Never,
            // This crate also controls purging, to retain what the older snapshot needs.
            max_in_snapshot_log_to_keep: u64::MAX / 2,
            replication_lag_threshold: self.kept_entries.saturating_mul(2).max(200_000),
            install_snapshot_timeout: 600_000,
            max_payload_entries: 1_000,
            ..openraft::Config::default()
        };
        config.validate().map_err(|error| RaftError::Setting {
            setting: "heartbeat, election_min, election_max",
            reason: error.to_string(),
        })
    }
}
