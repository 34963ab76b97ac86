//! The kernel's shell: the replicated log, the leader's work, the API.
//!
//! This room decides when things happen: when an entry is proposed, when a round runs, when a
//! session has ended. `kernel/state` validates commands, and `kernel/scheduling` computes offers.
//! It never sees wasmtime (a `SchedulerHost` is handed in) and never sees git. Read `kernel.rs`
//! first (the handle), then `leader/rounds.rs`, `api/mod.rs`, `sessions/mod.rs`, and
//! `kernel/raft` for the log.

// Tests of this crate share the members that other tests raise.
#[cfg(test)]
extern crate self as kelson_kernel;

pub mod api;
pub mod archive;
mod attendance;
mod authorities;
pub mod blobs;
mod calm;
mod clock;
pub mod codec;
mod comparison;
mod components;
mod discovery;
mod doctor;
mod gathering;
mod images;
mod ingress;
mod kernel;
pub mod leader;
mod machine;
mod members;
mod metrics;
mod proposing;
mod provider;
mod refusals;
mod relay;
mod removal;
mod secrets;
mod sessions;
#[cfg(test)]
mod simulation;
#[cfg(test)]
#[path = "../tests/support/mod.rs"]
mod support;
mod tenant_limit;
mod trust;
mod version;
mod volume_owner;

pub use attendance::run_attendance;
pub use authorities::run_authorities;
pub use blobs::run_blobs;
pub use comparison::{Difference, run_comparison};
pub use components::run_components;
pub use doctor::examine_directory;
pub use kelson_kernel_raft as raft;
pub use kelson_kernel_runtime::wall_clock::WallClock;
pub use kelson_kernel_runtime::watchdog::{Heart, Hearts};
pub use kernel::{BuiltIn, Kernel, KernelConfig, KernelError, Place};
pub use members::{AdmitError, MembersError, SUPPORTS, run_record};
pub use metrics::Metrics;
pub use proposing::SubmitError;
pub use secrets::{Unopened, run_keys};
pub use trust::{Believed, SecureDialer, Trust};
pub use version::version;
