//! The reconciler's I/O: git sources, the sync loop, dry runs and notifications.
//!
//! Git holds the desired state and the kernel the observed state. This crate decides when to
//! fetch, which revision to track, and in which requests it reaches the kernel. The meaning of
//! manifests, plans and drift belongs to `kelson-reconciler-core`. The reconciler is a client of
//! the kernel and never imports it.
//!
//! *Flow* of one pass (`sync/pass.rs`), which a newer revision cancels:
//!
//! 1. [`remote`] fetches a remote repository into a mirror, at its interval or on a webhook.
//! 2. `revision/` selects the revision from suspensions, pins, promotions and the branch tip, and
//!    has its signature verified.
//! 3. [`source`] reads it from git's objects, never from the working tree. `load/` validates only
//!    the files that changed and those that they affect.
//! 4. `images/` pins tags to digests, and `planning.rs` compares the result with the kernel's rows
//!    in `observed/`.
//! 5. `apply/` stores blobs on a quorum and stages the objects in parts. One small command then
//!    switches objects, inventory and revision atomically.
//! 6. [`notify`] reports the outcome.
//!
//! `fleet/` replaces step 3 for an Environment with `each`, whose objects are its instances.
//! `dry_run/` runs steps 3 and 4 for `kelson validate` and `kelson plan`. [`browse`] reads
//! commits, diffs and plans for the HTTP API. [`image_updates`] commits new image versions.

mod apply;
mod baseline;
pub mod browse;
/// The kernel client.
pub mod client;
mod config;
mod credential_store;
mod dry_run;
mod fleet;
pub mod image_updates;
mod images;
mod load;
mod move_detection;
pub mod notify;
mod observed;
mod packages;
mod planning;
/// Remote repositories: fetching, signature verification and webhooks.
pub mod remote;
mod revision;
/// Reads manifests from git commits and directories, and watches for changes.
pub mod source;
mod sync;

#[cfg(test)]
mod tests;

pub use apply::size_limits::may_omit_kept;
pub use config::{
    HadContent, HasApplied, ImageWarnings, OnHeartbeat, ReconcilerConfig, ReconcilerHooks,
};
pub use credential_store::{ClusterConfig, CredentialStore};
pub use dry_run::checker::ManifestChecker;
pub use dry_run::error::PlanError;
pub use dry_run::framework_changes::{Components, PredictedSource, check_source};
pub use dry_run::images::{Lookup, Resolutions};
pub use dry_run::namespace_scope::NamespaceScope;
pub use dry_run::offline::{plan_source, validation};
pub use dry_run::overlays::{
    OverlayLookupError, check_tree, environment_options, extension_warnings,
};
pub use dry_run::planner::{Draft, PlanOptions, Planner};
pub use dry_run::report::PlanReport;
pub use dry_run::source_name::{SourceNameError, resolve_source, resolve_source_in};
pub use images::port::{ImagePort, OnProgress};
pub use load::desired::{DesiredState, LoadOptions, Loader};
pub use load::framework_validation::MAX_OBJECT_BYTES;
pub use load::kinds::compile_kinds;
pub use load::validator::{Problem, SchemaOnly, UnusableSecret, Validator, change_baseline};
pub use observed::mirror::{Changes, MIRRORED, Mirror};
pub use observed::rows::RowError;
pub use packages::{CompareOptions, ImmutableOption, InstancePath};
pub use planning::{Lineage, PlanInputs, plan_revision};
pub use sync::event_loop::run_reconciler;
pub use sync::fetcher::FetchEnd;
pub use sync::supervisor::access_identities;
pub use sync::supervisor::{
    Declaration, Declarations, SupervisorContext, read_rows, report_blocked, run_sources,
};
