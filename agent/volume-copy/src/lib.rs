//! Copies a directory tree that a workload keeps changing, in passes over one connection.
//!
//! *Flow*: the receiver lists what it has, with a hash of each block. The sender keeps that
//! manifest current, so a pass needs no round trip: it skips files whose metadata proves them
//! unchanged, hashes the others on all cores, and sends the blocks that differ.
//!
//! *Guarantees*: after a pass over a tree that nothing changes, the receiver has a durable, equal
//! tree, whatever happened in earlier passes or connections. Neither side follows a symbolic link.
//!
//! *Caveats*: sockets are skipped. The sender's memory grows with the number of files. This crate
//! neither encrypts nor decides when to copy. Read `sender.rs` first.

mod attributes;
mod blocks;
mod error;
mod receiver;
mod sender;
mod tree;
mod wire;

pub use error::CopyError;
pub use receiver::receive;
pub use sender::{Progress, Sender};
