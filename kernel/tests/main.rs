//! The kernel's shell from outside: real listeners, real logs, several members in one process.
//!
//! One program, so that it is linked once. A file that is not named here is not tested, which
//! `cargo xtask layers` refuses.

mod access;
mod assignments;
mod audit;
mod backup;
mod backup_planner;
mod blobs;
mod connection_limit;
mod discovery;
mod doctor;
mod fail_over;
mod format_v1;
mod frameworks;
mod lists;
mod member_changes;
mod metrics;
mod multiplexing;
mod namespace_scope;
mod oidc_keys;
mod openapi;
mod previews;
mod readyz;
mod removal;
mod restart;
mod sessions;
mod streams;
mod support;
mod versions;
mod watch;
