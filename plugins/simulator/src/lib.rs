//! A cluster on virtual time: the kernel's state machine and scheduling, real schedulers, and
//! simulated agents.
//!
//! The caller supplies the scheduler host. The simulator does no I/O and advances time only on
//! request, so runs are reproducible and a failure can be injected at an exact step. Framework
//! scenarios, tests and benchmarks use it. Read `cluster.rs`.

mod cluster;
mod restarts;

pub use cluster::status;
pub use cluster::{Cluster, Fault, framework_key, object, service};
