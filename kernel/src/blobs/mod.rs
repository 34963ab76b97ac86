//! Blobs: components and files by sha256, beside the log, on every member.
//!
//! *Flow:* whoever is given a blob keeps it, lets the other members fetch it, and records it in the
//! state once a quorum has it (`put.rs`); from then on commands may name it. Each member fetches
//! what the state records and it lacks, and drops what is recorded no more (`keep.rs`). `fetch.rs`
//! gets one from whoever has it, `store.rs` is the folder on disk, and `hand.rs` gives all of them
//! to members before the voters change. *Guarantees:* what a command names survives the loss of a
//! minority; nothing is given out that is not what its digest says.

mod fetch;
mod hand;
mod keep;
mod put;
mod store;

pub(crate) use fetch::Fetching;
pub(crate) use hand::Handed;
pub use keep::run_blobs;
pub(crate) use keep::run_records;
pub use put::PutError;
pub use store::{BlobError, Blobs, MAX_BLOB};
