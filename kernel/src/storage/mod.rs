//! A member's data directory: the state machine behind the log, its encoding, blobs, backup and
//! restore. Everything here also works while the member is stopped.

pub mod backup;
pub(crate) mod blob_store;
pub(crate) mod checkpoints;
pub mod codec;
pub(crate) mod divergence_marker;
pub(crate) mod doctor;
pub(crate) mod state_machine;
