//! Replicated, content-addressed storage for components and files, outside the log.
//!
//! *Flow:* the receiving member stores a blob, has the others fetch it, and records it in the state
//! once a quorum holds it (`put.rs`). Commands may then reference it. Each member fetches recorded
//! blobs that it lacks and deletes unrecorded ones (`sync.rs`). `fetch.rs` downloads from a peer,
//! and `handoff.rs` replicates all blobs before the voters change.
//! *Guarantees:* a referenced blob survives the loss of a minority, and content is verified against
//! its digest before it is served.

pub(crate) mod fetch;
pub(crate) mod handoff;
pub(crate) mod put;
pub(crate) mod sync;
