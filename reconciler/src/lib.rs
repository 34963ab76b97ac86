//! The reconciler's shell: git sources, the sync loop, applying, reports.
//!
//! This room decides when to look, which revision is the newest, and in which steps what git asks
//! reaches the kernel. What a manifest means, what a plan holds and what counts as drift is
//! `kelson-reconciler-core`'s to say; what is and what runs is the kernel's. It never imports the
//! kernel: it is its client.
//!
//! Read `sync.rs` first (the loop), then `reconciler.rs` (one pass of it). A pass is put together
//! from `tip.rs` (what the branch shows), `revisions.rs` (a revision loaded), `observed.rs` (the
//! kernel's rows), `planning.rs` (the plan), `apply.rs` and `submit.rs` (carrying out),
//! `drifting.rs` (what was changed by hand) and `verdict.rs` (what is said). `client/` is the way
//! to the kernel; `offline.rs` and `foretold.rs` are what the command line uses for `validate` and
//! `plan`. `sources.rs` runs one such loop for each declared source, on the mirror that
//! `fetching.rs` keeps current by `remote/`; `aim.rs` says which revision a pass follows, and
//! `notify/` tells others what has come of it.

mod aim;
mod apply;
mod authors;
mod bases;
mod bound;
/// The way to the kernel.
pub mod client;
mod config;
mod desired;
mod drifting;
mod dry_run;
mod fate;
mod fetching;
mod foretold;
mod hold;
mod judging;
mod kinds;
mod mirroring;
mod notes;
pub mod notify;
mod observed;
mod offline;
mod others;
mod overlays;
mod planning;
mod reconciler;
/// Repositories elsewhere: fetching them, their signatures, their webhooks.
pub mod remote;
mod renames;
mod reverts;
mod revisions;
mod rows;
mod secrets;
mod side_by_side;
/// Where manifests come from: git branches and folders, and when to look again.
pub mod source;
mod sources;
mod stage;
mod submit;
mod sync;
mod tip;
mod trouble;
mod validator;
mod verdict;

#[cfg(test)]
mod tests;

pub use config::{Config, HasApplied, Hooks, OnBeat};
pub use desired::{Desired, Loader, Reading};
pub use dry_run::checker::ManifestChecker;
pub use dry_run::error::PlanError;
pub use dry_run::namespace_scope::NamespaceScope;
pub use dry_run::planner::{Draft, PlanOptions, Planner};
pub use dry_run::report::PlanReport;
pub use dry_run::source_name::{SourceNameError, resolve_source};
pub use fetching::FetchEnd;
pub use foretold::{Components, Foretold, check_source};
pub use judging::MAX_OBJECT_BYTES;
pub use kinds::of_rows;
pub use observed::{Changes, MIRRORED, Mirror};
pub use offline::{plan_source, validation};
pub use overlays::{NoOverlay, check_tree, overlay_of};
pub use planning::{Circumstances, Lineage, plan_revision};
pub use rows::RowError;
pub use sources::{Declaration, Declarations, Means, run_sources};
pub use sync::run_reconciler;
pub use validator::{Problem, SchemaOnly, Unusable, Validator, before};
