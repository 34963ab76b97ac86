//! Inspects and replays a stopped member's data directory without modifying it.
//!
//! *Guarantees*: it writes only its PID to the lock file, which keeps the member from starting. It
//! reads the log and snapshots in full and replays them up to the requested limit.

use std::ops::Bound;
use std::path::Path;

use openraft::EntryPayload;

use super::error::RaftError;
use super::identity::{ClusterId, read_identity};
use super::lock::DirectoryLock;
use super::log::{EntryLookup, TornTail, recover};
use super::snapshot::{SnapshotDirectory, body_of};
use super::state_machine::{Position, StateMachine};
use super::types::{Payload, log_id, position};

/// How far the log is replayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplayLimit {
    /// Up to the last entry known to be committed.
    Committed,
    /// To the end of the log, as if this member were the next leader.
    EndOfLog,
}

/// The contents of a member's data directory.
#[derive(Debug)]
pub struct Inspection {
    /// The cluster that it belongs to.
    pub cluster: ClusterId,
    /// The member's number.
    pub member: u64,
    /// The term of its last vote.
    pub term: u64,
    /// The first entry of the log, where it has one.
    pub first: Option<u64>,
    /// The last entry that it knows of, in log or snapshot.
    pub last: Option<Position>,
    /// The last entry known to be committed.
    pub committed: Option<Position>,
    /// The last replayed entry.
    pub applied: Position,
    /// Segments of the log.
    pub segments: usize,
    /// Snapshots that can be used: their last entry and their bytes, the oldest first.
    pub snapshots: Vec<(Position, u64)>,
    /// Findings that are normal after a crash.
    pub notes: Vec<String>,
    /// Corrupt or missing data that would prevent a start or be lost in one.
    pub errors: Vec<String>,
}

/// Inspects a data directory and replays it into an empty state machine. Blocks on I/O.
///
/// # Errors
/// The directory is in use or does not belong to a member.
pub fn inspect_directory(
    directory: &Path,
    machine: &mut dyn StateMachine,
    limit: ReplayLimit,
) -> Result<Inspection, RaftError> {
    let identity = read_identity(directory)?;
    let _lock = DirectoryLock::acquire(directory)?;
    let mut found = Inspection {
        cluster: identity.cluster,
        member: identity.member,
        term: 0,
        first: None,
        last: None,
        committed: None,
        applied: Position::default(),
        segments: 0,
        snapshots: Vec::new(),
        notes: Vec::new(),
        errors: Vec::new(),
    };
    found.restore(&directory.join("snapshots"), machine);
    found.replay(&directory.join("log"), machine, limit);
    Ok(found)
}

impl Inspection {
    /// Verifies all snapshots and restores the newest usable one.
    fn restore(&mut self, directory: &Path, machine: &mut dyn StateMachine) {
        let listed = match SnapshotDirectory::examine(directory, self.cluster) {
            Ok(listed) => listed,
            Err(error) => return self.errors.push(error.to_string()),
        };
        let mut usable = Vec::new();
        for (path, verdict) in listed {
            match verdict {
                Ok((meta, bytes)) => {
                    let at = meta.last_log_id.as_ref().map(position).unwrap_or_default();
                    self.snapshots.push((at, bytes));
                    usable.push((path, at));
                }
                Err(error) => self.errors.push(error.to_string()),
            }
        }
        for (path, at) in usable.into_iter().rev() {
            let restored = body_of(&path, self.cluster)
                .map_err(|error| error.to_string())
                .and_then(|mut body| {
                    machine
                        .restore(&mut body)
                        .map_err(|error| format!("{}: {error}", path.display()))
                });
            match restored {
                Ok(()) => {
                    self.applied = at;
                    self.last = Some(at);
                    return;
                }
                Err(fault) => self.errors.push(fault),
            }
        }
    }

    /// Reads the whole log and applies it up to `limit`.
    fn replay(&mut self, directory: &Path, machine: &mut dyn StateMachine, limit: ReplayLimit) {
        let log = match recover(directory, self.cluster, usize::MAX, TornTail::Leave) {
            Ok(log) => log,
            Err(error) => return self.errors.push(error.to_string()),
        };
        self.notes.extend(log.torn);
        self.segments = log.files.len();
        let index = &log.index;
        self.term = index.vote.map_or(0, |vote| vote.leader_id.term);
        self.first = index.first_index();
        // A snapshot's entries are committed, regardless of the stored commit index.
        self.committed = self.last;
        if let Some(last) = self.last
            && !index.continues_from(log_id(last.term, last.index))
        {
            self.notes.push(format!(
                "the log does not continue from the snapshot at {}: the member discards it at startup",
                last.index
            ));
            return machine.publish(self.applied);
        }
        self.committed = self.committed.max(index.committed.as_ref().map(position));
        self.last = self.last.max(index.last().as_ref().map(position));
        let purged = index.purged.map_or(0, |purged| purged.index);
        if purged > self.applied.index {
            return self.errors.push(format!(
                "entries up to {purged} are no longer in the log, and the newest usable snapshot ends at {}",
                self.applied.index
            ));
        }
        let upto = match limit {
            ReplayLimit::Committed => self.committed,
            ReplayLimit::EndOfLog => self.last,
        };
        let Some(upto) = upto else {
            return machine.publish(self.applied);
        };
        // An empty machine begins with the very first entry, whose index is 0.
        let start = match self.snapshots.is_empty() {
            true => Bound::Unbounded,
            false => Bound::Excluded(self.applied.index),
        };
        for entry in index.find((start, Bound::Included(upto.index)), usize::MAX) {
            let EntryLookup::Cached(entry) = entry else {
                continue;
            };
            let at = position(&entry.log_id);
            if let EntryPayload::Normal(Payload(payload)) = &entry.payload
                && let Err(error) = machine.apply(at, payload)
            {
                return self.errors.push(error.to_string());
            }
            self.applied = at;
        }
        machine.publish(self.applied);
        let unsure = self.last.map_or(0, |last| last.index) - self.applied.index;
        if unsure > 0 {
            self.notes.push(format!(
                "{unsure} entries after {} are not known to be committed: the member resolves them at startup",
                self.applied.index
            ));
        }
    }
}
