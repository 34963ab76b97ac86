//! Injects faults and performs operations while a package's client writes.
//!
//! `player.rs` plays and judges the episodes, which are in `security.rs`, `faults.rs` and
//! `operations.rs`. `writer.rs` records what the client's servers acknowledge in `writes.rs`.

mod faults;
mod operations;
mod outside;
mod player;
mod security;
mod writer;
mod writes;

pub(crate) use player::Player;
pub use writes::Writes;
