//! Restores a backup into the data directory of a new cluster.

use std::path::Path;

use kelson_model::backup::BackupHeader;
use kelson_model::id::Digest;
use kelson_model::time::WallTime;

use super::read::BackupError;
use super::recover::RecoveryPoint;
use crate::storage::codec;
use kelson_kernel_raft::{ClusterId, bootstrap_from_snapshot};

/// Indexes and IDs that are always skipped, since the old cluster may have allocated them
/// unnoticed.
const ID_MARGIN: u64 = 1_000_000;
/// An upper bound on the indexes or IDs that a cluster allocates per second.
const MAX_IDS_PER_SECOND: u64 = 100_000;

/// The result of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredCluster {
    /// The new cluster.
    pub cluster: ClusterId,
    /// The backup's header.
    pub head: BackupHeader,
    /// How many indexes and IDs were skipped.
    pub skipped: u64,
    /// Blobs that the state references but the backup lacks. Those from git are uploaded again.
    pub missing: Vec<Digest>,
}

/// Creates the data directory of a new cluster's first member from a backup. The member then starts
/// normally.
///
/// The old cluster may have kept running after the backup, so its agents may have tasks with higher
/// IDs. Indexes and IDs therefore resume above any that it could have allocated. Runs and new
/// singletons wait for `kelson snapshot finish`, as they may run on agents that the backup lacks.
///
/// # Errors
/// The backup is unusable, or the directory cannot be written.
pub fn restore_cluster(
    backup: &Path,
    data_dir: &Path,
    address: &str,
    now: WallTime,
) -> Result<RestoredCluster, BackupError> {
    let RecoveryPoint {
        state,
        head,
        missing,
    } = RecoveryPoint::of_backup(backup, data_dir)?;
    let skipped = ids_to_skip(&head, now)?;
    let cluster = ClusterId::random().map_err(|source| BackupError::io(data_dir, source))?;
    let mut state = state.restored_as(&cluster.to_string(), skipped, &missing);
    state.hold_until_finished();
    let index = state.index.0;
    bootstrap_from_snapshot(
        &data_dir.join("raft"),
        cluster,
        address,
        index,
        Box::new(move |to| codec::write_snapshot(&state, to)),
    )?;
    Ok(RestoredCluster {
        cluster,
        head,
        skipped,
        missing,
    })
}

/// An upper bound on the indexes and IDs that were allocated after a backup.
pub(super) fn ids_to_skip(head: &BackupHeader, now: WallTime) -> Result<u64, BackupError> {
    let Some(since) = now.0.checked_sub(head.taken_at.0) else {
        return Err(BackupError::Clock {
            taken: head.taken_at.to_string(),
            now: now.to_string(),
        });
    };
    Ok(ID_MARGIN.saturating_add((since / 1000).saturating_mul(MAX_IDS_PER_SECOND)))
}
