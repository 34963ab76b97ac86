//! The kernel's shell from outside: real listeners, real logs, several members in one process.
//!
//! One program, so that it is linked once. A file that is not named here is not tested, which
//! `cargo xtask layers` refuses.

mod access;
mod assignments;
mod audit;
mod backup;
mod before;
mod blobs;
mod discovery;
mod doctor;
mod fail_over;
mod frameworks;
mod lists;
mod member_changes;
mod metrics;
mod narrowed;
mod oidc_keys;
mod openapi;
mod previews;
mod racks;
mod readyz;
mod removal;
mod restart;
mod sessions;
mod strangers;
mod streams;
mod support;
mod versions;
mod watch;
