//! Snapshot files, which hold the whole state so that the log before them can be purged.
//!
//! *Flow*: `directory.rs` writes a temporary file, syncs and renames it, syncs the directory, and
//! keeps one older snapshot. `format.rs` defines the file, and `incoming.rs` stores partial
//! transfers. *Guarantees*: a crash never leaves an incomplete file under its final name, and
//! checksums detect other corruption. A corrupt latest snapshot is set aside for the previous one,
//! after which the log still holds every entry.

mod directory;
mod error;
mod format;
mod incoming;

pub(crate) use directory::{Snapshot, SnapshotDirectory, SnapshotFile, SnapshotMeta, body_of};
pub use error::SnapshotError;
pub(crate) use incoming::{OfferedSnapshot, PartialSnapshot, tail_checksum};
