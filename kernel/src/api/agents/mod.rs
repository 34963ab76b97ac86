//! The gRPC service that agents attach to: assignments go down, and status updates come up.

pub(crate) mod agent_service;
pub(crate) mod attach;
pub(crate) mod certificate_service;
pub(crate) mod config_service;
pub(crate) mod multiplexing;
pub(crate) mod status_updates;
pub(crate) mod task_messages;
