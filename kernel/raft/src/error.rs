//! The errors of startup, proposals, membership changes and reads.

use std::io;
use std::path::{Path, PathBuf};

use super::log::LogError;
use super::snapshot::SnapshotError;
use super::{ClusterId, MAX_PAYLOAD_BYTES};

/// Why a member does not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum RaftError {
    /// The operating system refused an operation on the data directory.
    #[error("{action} {}: {source}", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Another process uses the data directory.
    #[error("{} is in use by {}", directory.display(), holder.map_or_else(|| "another process".to_owned(), |pid| format!("process {pid}")))]
    InUse {
        /// The data directory.
        directory: PathBuf,
        /// The process id of the other one, when it could be read.
        holder: Option<u32>,
    },
    /// The identity file does not match its checksum.
    #[error("{} is damaged; replace the member, or restore a backup if it is the only one", path.display())]
    DamagedIdentity {
        /// The identity file.
        path: PathBuf,
    },
    /// A log or snapshot exists without an identity file.
    #[error("{} is missing, but {} exists: the data directory is incomplete", path.display(), found.display())]
    MissingIdentity {
        /// The identity file.
        path: PathBuf,
        /// A file of a log or snapshot.
        found: PathBuf,
    },
    /// The data directory belongs to another member.
    #[error("{} belongs to member {found}, not to member {expected}", path.display())]
    WrongMember {
        /// The identity file.
        path: PathBuf,
        /// The member that the directory belongs to.
        found: u64,
        /// The member that was started.
        expected: u64,
    },
    /// The data directory belongs to another cluster.
    #[error("{} belongs to cluster {found}, not to cluster {expected}", path.display())]
    WrongCluster {
        /// The identity file.
        path: PathBuf,
        /// The cluster that the directory belongs to.
        found: ClusterId,
        /// The cluster that was asked for.
        expected: ClusterId,
    },
    /// A newer Kelson wrote this file.
    #[error("{} has format version {found}; this binary supports up to version {supported}", path.display())]
    UnknownVersion {
        /// The file.
        path: PathBuf,
        /// The version in it.
        found: u32,
        /// The newest version known here.
        supported: u32,
    },
    /// A setting is out of its range.
    #[error("setting {setting}: {reason}")]
    Setting {
        /// The setting's name.
        setting: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// Joining requires a cluster ID.
    #[error("member {member} cannot join without a cluster ID")]
    NoCluster {
        /// The member that was started.
        member: u64,
    },
    /// The cluster has removed this member, and its ID is never reused. The process must exit. The
    /// node can rejoin with an empty directory.
    #[error(
        "member {member} was removed from cluster {cluster}; to rejoin as a new member, use an empty data directory"
    )]
    Removed {
        /// This member.
        member: u64,
        /// The cluster.
        cluster: ClusterId,
    },
    /// The directory lacks entries that this member acknowledged. Letting it vote could lose them.
    #[error(
        "the data directory of member {member} is empty or an older copy, and lacks entries that it acknowledged in cluster {cluster}: remove member {member} from the cluster, and add this node as a new member"
    )]
    DataLost {
        /// This member.
        member: u64,
        /// The cluster.
        cluster: ClusterId,
    },
    /// The log cannot be used.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The snapshots cannot be used.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The log starts after the newest usable snapshot ends.
    #[error("entries up to {purged} were removed from the log, but the newest usable snapshot ends at {}", snapshot.map_or_else(|| "nothing".to_owned(), |index| index.to_string()))]
    SnapshotBehindLog {
        /// The last entry removed from the log.
        purged: u64,
        /// The last entry in the newest usable snapshot.
        snapshot: Option<u64>,
    },
    /// The log, the snapshots or the state machine failed. The process must be restarted.
    #[error("the member stopped: {0}")]
    Fatal(String),
}

impl RaftError {
    /// Names the operation and the file of a system error.
    pub(crate) fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Io {
            action,
            path: path.to_owned(),
            source,
        }
    }
}

/// Why a proposal failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This member is not the leader. The payload is not in the log.
    #[error("this member is not the leader{}", leader.map_or_else(String::new, |leader| format!("; the leader is member {leader}")))]
    NotLeader {
        /// The member that leads, when known.
        leader: Option<u64>,
        /// Its address, when known.
        address: Option<String>,
    },
    /// The term that the proposal was made for is over. The payload is not in the log.
    #[error("term {expected} is over")]
    TermOver {
        /// The term that was asked for.
        expected: u64,
    },
    /// The payload is longer than an entry may be. It is not in the log.
    #[error("the payload has {bytes} bytes; the limit for an entry is {MAX_PAYLOAD_BYTES}")]
    TooLarge {
        /// Its length, in bytes.
        bytes: usize,
    },
    /// The disk is too full to take more. The payload is not in the log.
    #[error("the disk of this member is full")]
    DiskFull,
    /// No leader was elected before the deadline. The payload is not in the log.
    #[error("no leader was found in time")]
    NoLeaderInTime,
    /// The answer did not come in time, or leadership was lost meanwhile: the payload may be
    /// committed, now or later.
    #[error("the outcome is unknown: {reason}")]
    Unknown {
        /// What happened.
        reason: String,
    },
    /// The member has stopped; see [`Member::stopped`](super::Member::stopped). If it did so
    /// meanwhile, the payload may be committed, now or later.
    #[error("the member stopped: {reason}")]
    Stopped {
        /// The cause.
        reason: String,
    },
}

/// Why a membership change failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This member is not the leader.
    #[error("this member is not the leader{}", leader.map_or_else(String::new, |leader| format!("; the leader is member {leader}")))]
    NotLeader {
        /// The member that leads, when known.
        leader: Option<u64>,
        /// Its address, when known.
        address: Option<String>,
    },
    /// The ID belonged to a removed member.
    #[error("member {member} was removed, and member IDs cannot be reused")]
    IdReused {
        /// The id.
        member: u64,
    },
    /// The id belongs to a member at another address.
    #[error("member {member} already exists at '{address}'")]
    Exists {
        /// The id.
        member: u64,
        /// The existing member's address.
        address: String,
    },
    /// No member has this id.
    #[error("there is no member {member}")]
    Unknown {
        /// The id.
        member: u64,
    },
    /// The member lags too far behind to vote.
    #[error("member {member} has not caught up in time: it has entries up to {}, the leader up to {last}", matched.map_or_else(|| "none".to_owned(), |matched| matched.to_string()))]
    Behind {
        /// The member.
        member: u64,
        /// Its last entry, when it has any.
        matched: Option<u64>,
        /// The leader's last entry.
        last: u64,
    },
    /// The last voter cannot be removed.
    #[error("member {member} is the only voter and cannot be removed")]
    LastVoter {
        /// The member.
        member: u64,
    },
    /// Only a voter can lead.
    #[error("member {member} is not a voter and cannot become the leader")]
    NoVoter {
        /// The member.
        member: u64,
    },
    /// Another change did not finish in time.
    #[error("another membership change is in progress")]
    InProgress,
    /// The change timed out or was interrupted. It may have been committed, or may still be.
    #[error("the outcome is unknown: {reason}")]
    OutcomeUnknown {
        /// What happened.
        reason: String,
    },
    /// The member has stopped.
    #[error("the member stopped: {reason}")]
    Stopped {
        /// The cause.
        reason: String,
    },
}

/// Why a read barrier failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This member is not the leader.
    #[error("this member is not the leader{}", leader.map_or_else(String::new, |leader| format!("; the leader is member {leader}")))]
    NotLeader {
        /// The member that leads, when known.
        leader: Option<u64>,
    },
    /// A majority did not confirm in time.
    #[error("a majority of members did not confirm in time")]
    NoQuorumInTime,
    /// The member has stopped.
    #[error("the member stopped: {reason}")]
    Stopped {
        /// The cause.
        reason: String,
    },
}
