//! The kernel server: the replicated log, the leader's loops and the API.
//!
//! This crate decides when things happen: when an entry is proposed, a round runs or a session
//! expires. `kernel/state` validates commands, and `kernel/scheduling` computes offers. It depends
//! on neither wasmtime (the caller supplies a `SchedulerHost`) nor git. Read `kernel.rs` first (the
//! handle), then `leader/rounds.rs`, `api/mod.rs`, `sessions/mod.rs`, and `kernel/raft` for the
//! log.

// Lets unit tests share the test cluster of the integration tests.
#[cfg(test)]
extern crate self as kelson_kernel;

pub mod api;
pub mod backup;
pub mod blobs;
mod ca_rotation;
mod cluster_clock;
pub mod codec;
mod component_loader;
mod denial_log;
mod discovery;
mod divergence;
mod doctor;
mod heartbeats;
mod images;
mod ingress;
mod kernel;
pub mod leader;
mod member_changes;
mod metrics;
mod oidc_keys;
mod proposals;
mod relay;
mod removal;
mod secrets;
mod sessions;
#[cfg(test)]
mod simulation;
mod state_machine;
mod status_batching;
#[cfg(test)]
#[path = "../tests/support/mod.rs"]
mod support;
mod tenant_limit;
mod throttled_watch;
mod trust_store;
mod version;
mod volume_owner;

pub use blobs::run_blob_sync;
pub use ca_rotation::run_ca_rotation;
pub use component_loader::run_component_loader;
pub use divergence::{DivergenceError, run_divergence_check};
pub use doctor::examine_directory;
pub use heartbeats::run_heartbeats;
pub use kelson_kernel_raft as raft;
pub use kelson_kernel_runtime::wall_clock::WallClock;
pub use kelson_kernel_runtime::watchdog::{Watchdog, WatchdogHandle};
pub use kernel::{BuiltIn, Kernel, KernelConfig, KernelError, MemberIdentity};
pub use member_changes::{AdmitError, MembersError, SUPPORTED_VERSIONS, run_self_registration};
pub use metrics::Metrics;
pub use proposals::SubmitError;
pub use secrets::{OpenSecretError, run_key_sync};
pub use trust_store::{MemberTrust, SecureDialer, TrustedCas};
pub use version::version;
