//! A harness for real processes: `kelson dev` on a repository of its own, asked only through its
//! command line, as a user or a script would.
//!
//! Used by `tests/` and by the demo. It decides nothing about Kelson and imports nothing of it: it
//! knows only the documented interface (commands, JSON, exit codes), so it fails when that changes.
//! Every wait has a deadline and reports what it last saw; whatever a [`Dev`] started is dead when
//! it is dropped.
//!
//! Read next: [`Dev`] (a running single-node cluster), [`Members`] (a multi-node one), [`TestRepo`]
//! (a git repository to commit to), [`Cli`] (the commands), [`Visitor`] (a client that sends
//! requests continuously), [`chaos`] (random faults), [`registers`] (a linearizability check).

pub mod autoscaled;
pub mod bounds;
pub mod chaos;
mod cli;
pub mod compiled;
pub mod containers;
mod deadline;
pub mod debian;
mod dev;
mod guardian;
pub mod http;
pub mod keys;
pub mod latency;
mod local_nodes;
pub mod manifest;
mod members;
mod ports;
mod prerequisites;
pub mod processes;
pub mod programs;
pub mod provider;
pub mod registers;
mod repo;
mod rsyslog;
mod s3_store;
mod secure;
mod signals;
pub mod status;
pub mod traffic;
pub mod two_tier;
mod visitor;
pub mod vm;

pub use cli::{Cli, Outcome};
pub use deadline::{Look, wait_for};
pub use dev::{Dev, DevBuilder};
pub use local_nodes::LocalNodes;
pub use members::Members;
pub use ports::PortRange;
pub use prerequisites::{SKIP_LOG, is_ci, skip};
pub use repo::TestRepo;
pub use rsyslog::Rsyslog;
pub use s3_store::S3Store;
pub use signals::command;
pub use visitor::{Visitor, Visits, url};
