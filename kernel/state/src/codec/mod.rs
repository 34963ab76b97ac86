//! The binary encoding of entries, replies and rows.
//!
//! It builds on the primitives and macros in `encoding`. A command declares its fields in its own
//! file; rows, shared types and the two columnar commands are declared here.
//!
//! *Evolution:* a released encoding never changes. Each addition has a *level*, the cluster version
//! that introduced it. Commands (`command/registry.rs`), entry headers (`entry.rs`), replies
//! (`reply.rs`) and tables (`table.rs`) have versions, each with a level. A later field is declared
//! with `since` and is present only from that level on.
//!
//! Read `entry.rs` first, then `table.rs`. The caller handles files and streams.

mod access;
mod autoscale;
mod backup;
mod blob;
mod columns;
mod command;
mod config;
mod entry;
mod hash;
mod journal;
mod node;
mod object;
mod ownership;
mod primitives;
mod probation;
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

pub use self::command::check_cluster_version;
pub(crate) use self::command::min_cluster_version;
pub use self::entry::{DecodedEntry, MAX_ENTRY_BYTES, decode_entry, encode_entry};
pub use self::hash::{HASH_VERSION, StateHash, TableHashes};
pub use self::reply::{decode_reply, encode_reply};
pub use self::snapshot_decoder::SnapshotDecoder;
pub use self::snapshot_encoder::chunks;
pub use self::table::{CHUNK_BYTES, Chunk, MAX_ROW_BYTES, TABLES, Table, TableEncoding};
pub use self::version::FORMAT_BYTE;
pub use crate::command::{COMMANDS, CommandEncoding, command_form};
pub use crate::encoding::CodecError;
