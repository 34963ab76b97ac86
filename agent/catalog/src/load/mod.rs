//! Counts the requests of autoscaled services, and queues those that wait for an endpoint.
//!
//! *Guarantees*: a request is counted by a guard, so no path can leak one. An idle service costs
//! no timer and no report.

mod hold;
mod meter;
mod pacer;
mod queue;
mod reports;

pub use hold::{Held, HoldLimits};
pub use meter::{InFlight, ServiceMeter};
pub use queue::{HoldQueue, Ticket, Unreleased};
pub use reports::LoadMeters;
