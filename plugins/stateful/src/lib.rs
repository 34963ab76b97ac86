//! The scheduler of `kind: Stateful`, whose members have stable names and their own data. Plans
//! order the starts and updates of their tasks.
//!
//! It decides what each member runs, which step is next and which member is a group's primary. It
//! never creates or deletes a volume, and never treats a task that may still run as terminated.
//!
//! Read next: `spec.rs` (the manifest), `ledger.rs` (the stored state) and `reconcile.rs` (the
//! order of everything else).

mod commands;
mod election;
mod failover;
mod immutable_fields;
mod launches;
mod ledger;
mod members;
mod node_fit;
mod observe;
mod once;
mod outage;
mod placement;
mod planned_stops;
mod plans;
mod queries;
mod reconcile;
mod removal;
mod restore;
mod restored_volumes;
mod spec;
mod status;
mod steps;
mod subsets;
mod successor_fit;
mod switchover;
mod tasks;
mod validate;
mod volume_notes;

use kelson_sdk::Framework;

kelson_sdk::export_framework!(
    Statefuls = Framework::new("stateful", env!("CARGO_PKG_VERSION")).kind::<spec::Stateful>()
);
