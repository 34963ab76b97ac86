//! The pull side of the OCI distribution protocol.

pub(crate) mod cluster;
mod credentials;
pub(crate) mod endpoints;
pub(crate) mod layout;
pub(crate) mod manifest;
pub(crate) mod session;
pub(crate) mod settings;
mod signatures;
mod tags;
