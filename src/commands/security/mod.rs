//! Commands for authentication, access control, certificates, secrets and the audit log.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod ca;
pub(crate) mod contexts;
pub(crate) mod login;
pub(crate) mod secret;
pub(crate) mod token;
pub(crate) mod workload_ca;
