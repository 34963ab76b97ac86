//! An agent's copy of services, endpoints and routes.
//!
//! The kernel's changes go into a [`Catalog`]. DNS reads it for each query, while virtual IPs and
//! the ingress follow a [`Watch`]. The catalog also records which services local clients have
//! looked up, because a large cluster sends an agent only those, and which ports fail their
//! probes ([`Ejections`]). [`LoadMeters`] counts the requests of autoscaled services. This crate
//! does no I/O.

mod catalog;
mod contents;
mod ejections;
mod entry;
mod hold_policy;
mod load;
mod policy;
mod roles;
mod subscriptions;
mod task_network;
mod watch;

pub use catalog::{Catalog, Lookup, Snapshot};
pub use ejections::{Ejection, Ejections, is_overloaded, retain_best};
pub use entry::Entry;
pub use hold_policy::Caller;
pub use load::{
    Held, HoldLimits, HoldQueue, InFlight, LoadMeters, ServiceMeter, Ticket, Unreleased,
};
pub use policy::PolicyKey;
pub use roles::{KnownClaim, KnownClaims};
pub use task_network::{TaskNetwork, TunnelState};
pub use watch::{Changed, Watch};
