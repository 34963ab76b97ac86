//! Principals, roles, tokens, CAs, enrolment, secrets and the audit log.

pub mod access;
pub mod audit;
pub mod ca;
pub mod enrol;
pub mod grant;
pub mod grants;
pub mod principal;
pub mod secret;
pub mod task_security;
pub mod token;
pub mod workload_ca;
