//! The kernel's shell from outside: real listeners, real logs, several members in one process.
//!
//! One program, so that it is linked once. A file that is not named here is not tested, which
//! `cargo xtask layers` refuses.

mod access;
mod archive;
mod assignments;
mod audit;
mod before;
mod blobs;
mod discovery;
mod doctor;
mod fail_over;
mod frameworks;
mod lists;
mod members;
mod metrics;
mod narrowed;
mod openapi;
mod previews;
mod provider;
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
