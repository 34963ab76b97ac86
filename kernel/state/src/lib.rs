//! The kernel's replicated state machine: records, the commands that change them, and their codec.
//!
//! [`apply()`] alone decides whether a change is valid. Schedulers and the leader propose; every
//! launch, preemption and eviction is checked again when its log entry is applied. Other crates can
//! read a [`State`] but change it only through an entry. It is built from persistent maps, so a
//! clone is cheap: snapshots, previews and the rollback of a rejected command all use one.
//!
//! # Determinism
//!
//! The same entries must produce the same state on every member. The crate therefore uses no I/O,
//! clock, randomness, unordered map or float: the proposer puts the time, client ID and principal
//! into the [`Entry`]. Members run different releases during an upgrade, so a new stored field or a
//! change in what `apply` does needs a new cluster [`version`], and a row in
//! [`kelson_model::feature`].
//!
//! # Layers
//!
//! A module imports only those listed before it. `cargo xtask layers` rejects cycles.
//!
//! | Modules | Contents |
//! |---|---|
//! | `encoding` | the primitives and macros of the binary encoding |
//! | `compat` | what older cluster versions do instead |
//! | `reply`, `context`, [`object`], [`record`], `port_allocation`, `tasks` | stored values |
//! | `state`, [`version`] | tables, derived indexes, the change journal |
//! | [`placement`] | capacity, constraints, preemption victims, quotas |
//! | [`lifecycle`], [`upgrade`] | transitions that commands share |
//! | `access_scope`, [`command`], `entry` | the table of commands, and one file for each |
//! | [`codec`] | entries, snapshots, state hashes, recordings |
//! | [`authz`], `audit`, `apply` | authorization, the audit log, deduplication of requests |
//! | [`assignment`], [`endpoints`], [`policy`], [`certificate_names`], [`report`] | views |
//! | `invariant` | checks |
//!
//! Decisions that only the leader makes, such as offers, are in `kelson-scheduling`. Read
//! `state.rs` first, then `apply.rs`.

#[macro_use]
mod encoding;

mod access_scope;
mod apply;
pub mod assignment;
mod audit;
pub mod authz;
pub mod certificate_names;
pub mod clusters;
pub mod codec;
pub mod command;
mod compat;
mod context;
pub mod endpoints;
mod entry;
mod ingress_nodes;
mod invariant;
pub mod lifecycle;
pub mod network_faults;
pub mod object;
pub mod placement;
pub mod policy;
mod port_allocation;
mod pull_secrets;
pub mod record;
mod reply;
pub mod report;
mod state;
#[doc(hidden)]
pub mod steps;
mod tasks;
pub mod upgrade;
pub mod version;

pub use self::apply::{apply, apply_versioned};
pub use self::context::Context;
pub use self::entry::{Entry, RequestOrigin};
pub use self::invariant::broken_invariants;
pub use self::reply::Reply;
pub use self::state::{
    AuditLog, BackupTarget, BudgetUsage, Counts, EVICTION_NOTICE, LEASE, Losses, QuotaExceeded,
    Records, RestartPolicies, RowKey, SeatTombstone, StartHold, State, desired_count,
};
pub use self::tasks::{TaskRef, Tasks};
