//! Records the parent cgroups used with this data directory. An agent that restarts in another
//! cgroup creates its own elsewhere, and must still find the old ones.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::record::{RECORD_VERSION, read_record, write_record};
use kelson_shim::cgroup::Cgroup;

const FILE: &str = "cgroups.json";
/// Maximum number of recorded parents; the oldest are dropped.
const MAX_PARENTS: usize = 64;

/// `cgroups.json`: the parents of all groups of this agent's tasks.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct CgroupRecord {
    version: u32,
    parents: Vec<Cgroup>,
}

/// The recorded parents that still exist; empty if the record is unreadable.
pub(super) fn read_parents(root: &Path) -> Vec<Cgroup> {
    let known = read_record::<CgroupRecord>(root, FILE);
    let parents = known.ok().flatten().map(|known| known.parents);
    let mut parents = parents.unwrap_or_default();
    parents.retain(|parent| parent.path.is_dir());
    parents
}

/// Records these parents durably. Call it before placing a task below one.
pub(super) fn save_parents(root: &Path, mut parents: Vec<Cgroup>) {
    parents.truncate(MAX_PARENTS);
    let known = CgroupRecord {
        version: RECORD_VERSION,
        parents,
    };
    if let Err(error) = write_record(root, FILE, &known) {
        tracing::warn!(%error, "cannot record this agent's cgroups");
    }
}
