//! Calls to other members outside Raft, chiefly the forwarding of proposals to the leader in one
//! hop. `api/relay_service.rs` serves them.

pub(crate) mod blob_transfers;
pub(crate) mod channels;
pub(crate) mod key_push;
pub(crate) mod relay_client;
