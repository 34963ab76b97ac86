//! The kernel server: the replicated log, the leader's loops and the API.
//!
//! This crate decides when things happen: when an entry is proposed, a round runs or a session
//! expires. `kernel/state` validates commands, and `kernel/scheduling` computes offers. It depends
//! on neither wasmtime (the caller supplies a `SchedulerHost`) nor git.
//!
//! The modules form layers, which ARCHITECTURE.md lists. Read `handle/kernel.rs` first, then
//! `leader/rounds.rs`, `api/mod.rs` and `sessions/mod.rs`.

// Lets unit tests share the test cluster of the integration tests.
#[cfg(test)]
extern crate self as kelson_kernel;

pub mod api;
mod backups;
mod configuration;
mod handle;
mod images;
pub mod leader;
mod membership;
mod metrics;
mod network;
mod peers;
mod replication;
mod security;
mod sessions;
#[cfg(test)]
mod simulation;
mod startup;
mod storage;
#[cfg(test)]
#[path = "../tests/support/mod.rs"]
mod support;
mod version;

pub use backups::{
    BackupJob, BackupPlanner, BackupWork, RestoredSeries, TestJob, TestPart, TestPlan,
};
pub use configuration::apply::run_configuration;
pub use handle::admission::PolicyEvaluator;
pub use handle::config::{BuiltIn, KernelConfig, MemberIdentity};
pub use handle::kernel::{Kernel, KernelError};
pub use handle::proposals::SubmitError;
pub use kelson_kernel_raft as raft;
pub use kelson_kernel_runtime::wall_clock::WallClock;
pub use kelson_kernel_runtime::watchdog::{Watchdog, WatchdogHandle};
pub use membership::heartbeats::report::run_heartbeats;
pub use membership::member_changes::{
    AdmitError, MembersError, SUPPORTED_VERSIONS, run_self_registration,
};
pub use metrics::Metrics;
pub use replication::blobs::put::PutError;
pub use replication::blobs::sync::run_blob_sync;
pub use replication::ca_rotation::run_ca_rotation;
pub use replication::component_loader::run_component_loader;
pub use replication::divergence::compare::run_divergence_check;
pub use replication::secret_keys::run_key_sync;
pub use security::secret_error::OpenSecretError;
pub use security::trust_store::{MemberTrust, SecureDialer, TrustedCas};
pub use storage::blob_store::{BlobError, BlobStore, MAX_BLOB};
pub use storage::divergence_marker::DivergenceError;
pub use storage::doctor::{examine_directory, kernel_dir};
pub use storage::{backup, codec};
pub use version::version;
