//! Authentication, authorization and the audit log.

mod audit;
mod authorities;
mod authorization;
mod tokens;
pub(crate) mod workload_ca;
