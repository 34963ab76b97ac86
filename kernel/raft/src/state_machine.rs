//! The state machine trait, which the kernel implements and this crate drives.

use std::io::{self, Read, Write};

/// An entry's term and index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Position {
    /// The term of the leader that proposed it; at most one leader per term, so this fences one.
    pub term: u64,
    /// Its index. Not every index reaches the machine: elections and changes of membership take
    /// some.
    pub index: u64,
}

/// Encodes a captured state. It runs on another thread while entries continue to be applied.
pub type Encode = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// A fatal state machine error. The member stops, because skipping an entry would make members
/// diverge.
#[derive(Debug, thiserror::Error)]
pub enum StateMachineError {
    /// This version cannot decode the payload or must not apply it.
    #[error("the payload of entry {} cannot be applied: {reason}", at.index)]
    Payload {
        /// The entry.
        at: Position,
        /// What is wrong with it.
        reason: String,
    },
    /// This version cannot restore the snapshot.
    #[error("the snapshot cannot be restored: {reason}")]
    Snapshot {
        /// What is wrong with it.
        reason: String,
    },
}

/// A deterministic state machine: the same payloads in the same order produce the same state and
/// replies on every member.
///
/// *Flow*: [`restore`](Self::restore) runs at startup if there is a snapshot.
/// [`apply`](Self::apply) then runs for each committed payload in log order,
/// [`publish`](Self::publish) after each batch, and [`snapshot`](Self::snapshot) periodically.
/// *Guarantees*: calls are serialized, and each instance applies an entry once. Replies are sent
/// after their batch is published, so proposers read their own writes. *Assumes*: `apply` uses no
/// clock, randomness or external state, and `snapshot` is fast.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies one committed payload and returns the proposer's reply.
    ///
    /// A refusal is a reply, not an error.
    ///
    /// # Errors
    /// The payload cannot be understood. The member then stops permanently and reports the entry's
    /// index.
    fn apply(&mut self, at: Position, payload: &[u8]) -> Result<Vec<u8>, StateMachineError>;

    /// Publishes the state as of `applied`. Called after each batch and after a restore.
    fn publish(&mut self, applied: Position);

    /// Captures the current state for later encoding. It must not block, so it should clone a
    /// persistent structure.
    fn snapshot(&self) -> Encode;

    /// Replaces the whole state by what [`snapshot`](Machine::snapshot) wrote; the checksum was
    /// already verified.
    ///
    /// # Errors
    /// When the bytes are not a state that this version knows: the member does not start.
    fn restore(&mut self, snapshot: &mut dyn Read) -> Result<(), StateMachineError>;
}
