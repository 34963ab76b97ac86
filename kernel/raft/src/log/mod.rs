//! The write-ahead log: one ordered, segmented stream of votes, entries, truncations, purges and
//! commit marks.
//!
//! *Flow*: openraft calls `store.rs`, which updates `index.rs` and queues frames in `shared.rs`
//! under one short lock. The thread in `writer.rs` drains the queue with one write and one
//! fdatasync, then completes the callbacks in order. Votes and entries are therefore never
//! reordered, and group commit needs no timer.
//!
//! *On disk*: see `segment.rs` (a header, then frames), `frame.rs` (length, sequence number,
//! CRC-32C) and `record.rs` (a frame's body). Each segment starts with the vote, the purge mark and
//! the commit mark, so an older segment without live entries can simply be unlinked.
//!
//! *Guarantees*: acknowledged records survive `kill -9`, and a power failure if the disk honors
//! fsync. Only an unacknowledged record is ever truncated, and that is logged. Other corruption
//! prevents startup, with an error that names the file and offset (`recovery.rs`).
//!
//! *Caveats*: if a file system persists the end of an append before its start, a power failure can
//! make an unacknowledged batch look like corruption. The member then refuses to start rather than
//! guess. After a failed write or fdatasync, the process never writes the log again.

mod error;
mod frame;
mod index;
mod record;
mod recovery;
mod segment;
mod shared;
mod store;
mod writer;

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod suite_tests;

pub use error::LogError;
pub(crate) use index::EntryLookup;
pub(crate) use recovery::{TornTail, recover};
pub(crate) use shared::LogOptions;
pub(crate) use store::{LogStore, LogWatch};
