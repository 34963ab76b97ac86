//! Beginning behind a snapshot: the data directory of a new cluster that holds something already.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::config::Beginning;
use super::error::RaftError;
use super::identity::{ClusterId, ensure_identity};
use super::lock::DirectoryLock;
use super::machine::Encode;
use super::snapshot::{SnapshotDirectory, SnapshotMeta};
use super::types::{Membership, Peer, StoredMembership, log_id};

/// The member that founds a cluster.
const FOUNDER: u64 = 1;

/// Makes a data directory whose only member, with the id 1, has a snapshot that ends at `index`;
/// the first entry of its log comes behind that. Blocks on I/O.
///
/// # Errors
/// The directory is in use, belongs to somebody already, or cannot be written.
pub fn begin_behind(
    directory: &Path,
    cluster: ClusterId,
    address: &str,
    index: u64,
    encode: Encode,
) -> Result<(), RaftError> {
    let _lock = DirectoryLock::acquire(directory)?;
    ensure_identity(directory, FOUNDER, Some(cluster), Beginning::Found)?;
    let peer = Peer {
        address: address.to_owned(),
    };
    let voters = vec![BTreeSet::from([FOUNDER])];
    let membership = Membership::new(voters, BTreeMap::from([(FOUNDER, peer)]))
        .map_err(|error| RaftError::Fatal(error.to_string()))?;
    // Before any term that somebody can be elected in.
    let last = Some(log_id(0, index));
    let meta = SnapshotMeta {
        last_log_id: last,
        last_membership: StoredMembership::new(last, membership),
    };
    let snapshots = SnapshotDirectory::open(directory.join("snapshots"), cluster)?;
    snapshots.write(&meta, BTreeSet::new(), encode, u64::MAX)?;
    Ok(())
}
