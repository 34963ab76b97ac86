//! What nodes record about usage and requests, and how their answers are merged.
//!
//! The agent and the proxy append to files in the agent's data directory ([`history`] and
//! [`access_log`]), so neither needs the other or the kernel to record. The kernel sends a
//! [`NodeQuery`] to each agent and adds up the answers. Nothing here enters the Raft log.
//!
//! Read `figures.rs` first.

pub mod access_log;
pub mod canary;
mod figures;
mod files;
pub mod history;
mod query;
pub mod recommendation;
pub mod report;
pub mod timeline;

pub use figures::{LATENCY_BOUNDS_MICROS, Outcome, Requests, Usage, latency_bucket};
pub use files::unix_time;
pub use query::{NodeQuery, Scope, Window};
