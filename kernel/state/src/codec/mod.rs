//! The binary encoding of entries, replies and rows.
//!
//! *Format:* one strict, compact, positional encoding for everything that outlives the process that
//! wrote it. Integers are varints, lists and strings are length-prefixed, and a short string that
//! repeats within a buffer becomes a back-reference. Nothing is skipped: unknown tags, versions or
//! bytes and trailing bytes are errors.
//!
//! *Declaration:* `form!` declares an encoding separately from its type, field by field. It
//! destructures the type exhaustively, so a new field does not compile until it is listed. Messages
//! that `apply` generates are declared `as Unhashed`, which excludes them from the state hash.
//!
//! *Evolution:* a released encoding never changes. Each addition has a *level*, the cluster version
//! that introduced it. Commands (`command.rs`), entry headers (`entry.rs`), replies (`reply.rs`)
//! and tables (`table.rs`) have versions, each with a level. A later field is declared with `since`
//! and is present only from that level on.
//!
//! Read `schema.rs` first, then `entry.rs` and `table.rs`. The caller handles files and streams.

#[macro_use]
mod schema;

mod access;
mod autoscale;
mod backup;
mod blob;
mod columns;
mod command;
mod config;
mod entry;
mod error;
mod hash;
mod journal;
mod node;
mod object;
mod primitives;
mod probation;
mod reader;
mod recorded_turn;
pub mod recording;
mod reply;
mod route;
mod service;
#[cfg(test)]
mod size_tests;
mod snapshot_decoder;
mod snapshot_encoder;
mod source;
mod spec_versions;
mod table;
mod task;
mod template_fields;
mod transfer;
mod turn;
mod upgrade;
mod version;
mod volume;
mod workload_ca;
mod workload_record;
mod writer;

pub(crate) use self::command::min_cluster_version;
pub use self::command::{COMMANDS, CommandEncoding, check_cluster_version, command_form};
pub use self::entry::{DecodedEntry, MAX_ENTRY_BYTES, decode_entry, encode_entry};
pub use self::error::CodecError;
pub use self::hash::{HASH_VERSION, StateHash, TableHashes};
pub use self::reply::{decode_reply, encode_reply};
pub use self::snapshot_decoder::SnapshotDecoder;
pub use self::snapshot_encoder::chunks;
pub use self::table::{CHUNK_BYTES, Chunk, MAX_ROW_BYTES, TABLES, Table, TableEncoding};
pub use self::version::FORMAT_BYTE;
