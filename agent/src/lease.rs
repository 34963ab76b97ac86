//! Renews the agent's lease with heartbeats and stores its expiry for the shims.
//!
//! *Flow*: heartbeats are numbered. Once the kernel acknowledges one, the lease lasts for the
//! duration that the kernel set, counted from when that heartbeat was **sent**. The expiry is
//! stored in `lease.json` in the data directory, which shims read (`shim/src/fence.rs`).
//!
//! *Guarantees*: before the stored expiry, no leader considers the agent unreachable. So a task
//! that must not overlap with a replacement may run until then and must stop afterwards, even if
//! the agent is dead. The file is replaced atomically, even on a full disk, and never shows a lease
//! that was not granted: a late write only makes it expire early. No file means no lease. After a
//! gap, the next lease records its start, because tasks ordered before it may run elsewhere by
//! then.
//!
//! *Assumes*: the clock rates of nodes differ by at most a tenth.
//!
//! *Caveats*: times are on the boot clock (`CLOCK_BOOTTIME`), which advances during suspend and is
//! meaningless after a reboot (`bootId`). A virtual machine that is paused from outside does not
//! notice the pause.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use kelson_agent_core::BootTime;
use kelson_model::quantity::Millis;
use kelson_shim::lease::{LEASE, LeaseRecord};
use tokio::sync::watch;

use crate::clock;
use crate::record::{RECORD_VERSION, RecordError, replace_record};
use kelson_shim::proc::boot_id;

/// The number of heartbeats per lease duration.
const HEARTBEATS_PER_LEASE: u64 = 4;
/// Maximum number of unacknowledged heartbeats to track; older ones are dropped.
const MAX_UNACKNOWLEDGED: usize = 16;

/// A lease, on the boot clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Lease {
    /// It has been renewed without a gap since then.
    pub(crate) since: BootTime,
    /// When it expires.
    pub(crate) expires_at: BootTime,
}

impl Lease {
    /// Extends the lease to `end`. If it has expired by `now`, it restarts from `session`, the
    /// start of the renewing session.
    fn renew(&mut self, session: BootTime, end: BootTime, now: BootTime) {
        if self.expires_at < now {
            self.since = session;
        }
        self.expires_at = end;
    }
}

/// The heartbeats of one session.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    lease: Millis,
    number: u64,
    unacknowledged: VecDeque<(u64, BootTime)>,
    /// The send time of the newest acknowledged heartbeat; initially the start of the session.
    confirmed: BootTime,
}

impl Heartbeats {
    pub(crate) fn new(lease: Millis, now: BootTime) -> Self {
        Self {
            lease,
            number: 0,
            unacknowledged: VecDeque::new(),
            confirmed: now,
        }
    }

    /// The heartbeat interval.
    pub(crate) fn interval(&self) -> Millis {
        Millis(self.lease.0 / HEARTBEATS_PER_LEASE)
    }

    /// Records a heartbeat as sent now, and returns its number.
    pub(crate) fn send(&mut self, now: BootTime) -> u64 {
        if self.unacknowledged.len() >= MAX_UNACKNOWLEDGED {
            self.unacknowledged.pop_front();
        }
        self.number += 1;
        self.unacknowledged.push_back((self.number, now));
        self.number
    }

    /// Records an acknowledgement and returns the new lease expiry.
    pub(crate) fn acknowledge(&mut self, number: u64) -> Option<BootTime> {
        let index = self
            .unacknowledged
            .iter()
            .position(|(open, _)| *open == number)?;
        let (_, sent) = self.unacknowledged.drain(..=index).next_back()?;
        self.confirmed = sent;
        Some(sent.after(self.lease))
    }

    /// The time until the agent tries another member, unless an acknowledgement arrives. The lease
    /// that is left after one interval is split evenly: half for the member to answer, which
    /// outlasts an election, and half to renew elsewhere.
    pub(crate) fn until_failover(&self, now: BootTime) -> Millis {
        let limit = self.lease.0.midpoint(self.interval().0);
        Millis(limit.saturating_sub(now.since(self.confirmed).0))
    }

    /// The rest of the first half of the lease, which a move to another member may use; `None` if
    /// that is less than one heartbeat interval.
    pub(crate) fn migration_budget(&self, now: BootTime) -> Option<Millis> {
        let left = (self.lease.0 / 2).saturating_sub(now.since(self.confirmed).0);
        Some(Millis(left)).filter(|left| *left >= self.interval())
    }
}

/// When the lease of the agent with this data directory expires. It advances only while the agent
/// has a session with the kernel.
pub fn lease_expiry(data_dir: &Path) -> Option<BootTime> {
    read_lease(data_dir).map(|it| it.expires_at)
}

/// Writes the lease to its file.
#[derive(Debug)]
pub(crate) struct LeaseWriter {
    lease: watch::Sender<Lease>,
}

impl LeaseWriter {
    /// Spawns the writer, which runs until this is dropped. A hung disk does not block callers.
    pub(crate) fn spawn(root: PathBuf) -> Self {
        // The previous agent's lease may still be valid.
        let (lease, leases) = watch::channel(read_lease(&root).unwrap_or_default());
        tokio::spawn(run_writer(root, leases));
        Self { lease }
    }

    /// Extends the lease to `end`, for a session that began at `session`.
    pub(crate) fn renew(&self, session: BootTime, end: BootTime) {
        let now = clock::now();
        self.lease
            .send_modify(|lease| lease.renew(session, end, now));
    }
}

async fn run_writer(root: PathBuf, mut leases: watch::Receiver<Lease>) {
    while leases.changed().await.is_ok() {
        let (lease, root) = (*leases.borrow_and_update(), root.clone());
        match tokio::task::spawn_blocking(move || write_lease(&root, lease)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot save the lease"),
            // The runtime is shutting down.
            Err(_) => return,
        }
    }
}

fn write_lease(root: &Path, lease: Lease) -> Result<(), RecordError> {
    let record = LeaseRecord {
        version: RECORD_VERSION,
        boot_id: boot_id(),
        since_ms: lease.since.0,
        ends_at_ms: lease.expires_at.0,
    };
    replace_record(root, LEASE, &record)
}

/// The lease stored in a data directory, even if expired; `None` if it is missing, unreadable or
/// from an earlier boot.
pub(crate) fn read_lease(root: &Path) -> Option<Lease> {
    LeaseRecord::read(root).map(|record| Lease {
        since: BootTime(record.since_ms),
        expires_at: BootTime(record.ends_at_ms),
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_session_move_must_fit_into_the_first_half_of_the_lease() {
        let mut beats = Heartbeats::new(Millis(10_000), BootTime(0));
        let number = beats.send(BootTime(1_000));
        beats.acknowledge(number);
        assert_eq!(beats.migration_budget(BootTime(1_100)), Some(Millis(4_900)));
        assert_eq!(beats.migration_budget(BootTime(3_501)), None);
    }

    #[test]
    fn a_lease_counts_from_the_send_time_of_the_acknowledged_heartbeat() {
        let mut beats = Heartbeats::new(Millis(1000), BootTime(0));
        assert_eq!(beats.interval(), Millis(250));
        let first = beats.send(BootTime(10));
        let second = beats.send(BootTime(260));
        let third = beats.send(BootTime(510));
        assert_eq!(beats.acknowledge(second), Some(BootTime(1260)));
        assert_eq!(beats.acknowledge(first), None, "an answer that is late");
        assert_eq!(
            beats.acknowledge(second),
            None,
            "an answer that comes twice"
        );
        assert_eq!(beats.acknowledge(99), None, "an answer to nothing");
        assert_eq!(beats.until_failover(BootTime(760)), Millis(125));
        assert_eq!(beats.until_failover(BootTime(900)), Millis(0));
        assert_eq!(beats.acknowledge(third), Some(BootTime(1510)));
    }

    #[test]
    fn unacknowledged_heartbeats_are_bounded() {
        let mut beats = Heartbeats::new(Millis(1000), BootTime(0));
        let first = beats.send(BootTime(1));
        let last = (0..2 * MAX_UNACKNOWLEDGED)
            .map(|_| beats.send(BootTime(1)))
            .last();
        assert_eq!(beats.unacknowledged.len(), MAX_UNACKNOWLEDGED);
        assert_eq!(beats.acknowledge(first), None);
        assert!(beats.acknowledge(last.unwrap()).is_some());
    }

    #[test]
    fn after_a_gap_a_lease_starts_with_the_renewing_session() {
        let mut lease = Lease::default();
        let mut renew = |session, end, now| {
            lease.renew(BootTime(session), BootTime(end), BootTime(now));
            lease.since
        };
        assert_eq!(renew(100, 1100, 110), BootTime(100));
        assert_eq!(renew(100, 1600, 610), BootTime(100));
        // Another member renews it in time.
        assert_eq!(renew(1500, 2500, 1510), BootTime(100));
        assert_eq!(renew(2400, 3600, 2610), BootTime(2400));
    }

    #[test]
    fn the_lease_is_persisted() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        assert_eq!(read_lease(root), None);
        for end in [5_000, 17, 123_456_789].map(BootTime) {
            let since = BootTime(7);
            write_lease(
                root,
                Lease {
                    since,
                    expires_at: end,
                },
            )
            .unwrap();
            assert_eq!(
                read_lease(root),
                Some(Lease {
                    since,
                    expires_at: end
                })
            );
        }
        let earlier = serde_json::json!({"version": 1, "bootId": boot_id(), "endsAtMs": 9});
        replace_record(root, LEASE, &earlier).unwrap();
        let (since, end) = (BootTime(0), BootTime(9));
        assert_eq!(
            read_lease(root),
            Some(Lease {
                since,
                expires_at: end
            })
        );
        let before = LeaseRecord {
            version: RECORD_VERSION,
            boot_id: "another start of the machine".to_owned(),
            since_ms: 0,
            ends_at_ms: u64::MAX,
        };
        replace_record(root, LEASE, &before).unwrap();
        assert_eq!(read_lease(root), None);
    }
}
