//! The on-disk encoding of log entries and snapshots.
//!
//! `kelson_state::codec` defines the encodings. This module frames snapshots as checksummed chunks
//! and reads storage format 1 (`format_v1.rs`). An unknown encoding, command, table, version or
//! byte is an error that stops the member. Old golden files must keep decoding.

mod entry;
mod error;
mod format_v1;
pub(crate) mod group;
mod snapshot;

#[cfg(test)]
mod snapshot_tests;
#[cfg(test)]
mod tests;

pub use entry::{decode_entry, decode_reply, encode_entry, encode_reply};
pub use error::CodecError;
pub use snapshot::{read_snapshot, write_snapshot};
