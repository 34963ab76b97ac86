//! The binary encoding of entries, replies and rows. The encoding of one type is its *form*.
//!
//! *What it decides:* one strict, positional, little binary form for everything that outlives the
//! program that wrote it. Numbers are varints, lists and texts say their length, and a short text
//! that came before in the same piece is told by its number. Nothing is skipped: an unknown number,
//! version or byte, and bytes behind the end, are errors.
//!
//! *How a form is stated:* apart from the type, field by field (`form!`), and taking the type apart
//! completely, so that a new field does not compile until somebody has decided about it. A sentence
//! that `apply` makes is stated `as Words`, which keeps it out of the hash of the state.
//!
//! *How a form changes:* it does not, once a version of the program was released. What is new has
//! a level, the cluster version since which members know it. Commands (`command.rs`), heads of
//! entries (`entry.rs`), replies (`reply.rs`) and tables (`table.rs`) have versions, each with its
//! level; a field that came later is stated with `since` and stands only where the level has it.
//!
//! Read `schema.rs` first, then `entry.rs` and `table.rs`. Files and streams around the bytes
//! are the shell's.

#[macro_use]
mod schema;

mod access;
mod blob;
mod columns;
mod command;
mod entry;
mod error;
mod hash;
mod ids;
mod journal;
mod machine;
mod object;
mod probation;
mod reader;
mod rebuild;
mod recorded_turn;
pub mod recording;
mod reply;
mod route;
mod service;
#[cfg(test)]
mod size_tests;
mod source;
mod table;
mod task;
mod template_fields;
mod templates;
mod turn;
mod upgrade;
mod version;
mod volume;
mod writer;

pub(crate) use self::command::first_since;
pub use self::command::{COMMANDS, CommandForm, allow, command_form};
pub use self::entry::{Decoded, MAX_ENTRY_BYTES, decode_entry, encode_entry};
pub use self::error::FormError;
pub use self::hash::{HASHING, Hashed, StateHash};
pub use self::rebuild::Rebuild;
pub use self::reply::{decode_reply, encode_reply};
pub use self::table::{CHUNK_BYTES, Chunk, MAX_ROW_BYTES, TABLES, Table, TableForm, chunks};
pub use self::version::FORM;
