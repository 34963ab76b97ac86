//! The agent's lease as shims read it, and the boot clock that it is measured on.

use std::path::Path;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::proc::boot_id;
use crate::record::read_record;

/// The lease file in the data directory.
pub const LEASE: &str = "lease.json";

/// `lease.json`. Shims of older releases read it too, and ignore unknown fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LeaseRecord {
    /// The format version.
    pub version: u32,
    /// The boot that the timestamps belong to.
    pub boot_id: String,
    /// The start of the lease on the boot clock; older agents omit it.
    #[serde(default)]
    pub since_ms: u64,
    /// The expiry on the boot clock.
    pub ends_at_ms: u64,
}

impl LeaseRecord {
    /// Reads the lease in a data directory, unless it is unreadable or from an earlier boot.
    pub fn read(root: &Path) -> Option<Self> {
        let record = read_record::<Self>(root, LEASE).ok()??;
        (record.boot_id == boot_id()).then_some(record)
    }
}

/// Milliseconds since boot, including suspend.
pub fn boot_ms() -> u64 {
    let time = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    seconds
        .saturating_mul(1000)
        .saturating_add(nanos / 1_000_000)
}
